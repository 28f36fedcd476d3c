//! The part of a run in which a gathered cluster outgrows its core.
//!
//! Virtual cores are never full, so nodes report a load that is made up. All that follows from it is the real thing.

use sunstar_base::{Micros, Time};
use sunstar_placement::{CoreLoad, FIRST_EPOCH, NodeLoad, ShardMap};
use sunstar_reactor::MasterRequest;

use super::Run;

const REPORT_EVERY: Micros = Micros::from_secs(2);

/// Cores that each node claims to have.
const CORES: u16 = 8;

/// The mean pauses of the relay's runners while slots are at rest, and while they move: a handover takes milliseconds.
const PAUSE_US: u64 = 25_000;
const MOVING_PAUSE_US: u64 = 1_000;

#[derive(Default)]
pub(super) struct Spreading {
    report_at: Time,
}

impl Run<'_, '_> {
    /// In the place of the usual pause. It is asked for at each event, because a spreading may be over within a round.
    pub(super) fn relay_pause_us(&self) -> Option<u64> {
        (self.limits.spreading && self.busy).then(|| {
            // Gathering follows the first map at once, and is over before a long pause would be.
            let rests =
                self.world.out.map.epoch > FIRST_EPOCH && self.world.invariants.moving().is_empty();
            if rests { PAUSE_US } else { MOVING_PAUSE_US }
        })
    }

    pub(super) fn look_after_spreading(&mut self) {
        let (now, map) = (self.world.now(), self.world.out.map.clone());
        if map.layout.is_automatic() && self.busy && self.spreading.report_at <= now {
            self.spreading.report_at = now + REPORT_EVERY;
            self.world
                .report(|it, _| MasterRequest::Report { node: it.node, load: full_core(&map) });
        }
    }
}

/// Commands on random single keys fill the core of the first owner.
fn full_core(map: &ShardMap) -> NodeLoad {
    let mut cores = vec![CoreLoad::default(); CORES.into()];
    let home = ShardMap::home_core(map.owning_groups()[0], CORES);
    cores[usize::from(home.0)] =
        CoreLoad { cpu: 1_000_000, commands: 100_000, samples: 1_000, ..CoreLoad::default() };
    NodeLoad { cores, spare_cpu: u32::MAX, ..NodeLoad::default() }
}
