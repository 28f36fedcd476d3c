//! The part of a run in which load makes a cluster spread its slots from one group to all.
//!
//! Simulated cores never saturate, so nodes report a made-up load. The reaction to it is production code.

use sunstar_base::Micros;
use sunstar_placement::{CoreLoad, FIRST_EPOCH, NodeLoad, ShardMap};
use sunstar_reactor::MasterRequest;

use super::Run;

const REPORT_INTERVAL: Micros = Micros::from_secs(2);

const REPORTED_CORES: u16 = 8;

/// The mean pauses of the pipeline clients while slots are stable, and during migrations, which take milliseconds.
const STEADY_PAUSE_US: u64 = 25_000;
const MIGRATION_PAUSE_US: u64 = 1_000;

impl Run<'_, '_> {
    /// Returns the pause between pipelines in runs that spread slots over more groups; shorter during migrations.
    /// Evaluated at every event, since a migration may finish within one simulation round.
    pub(super) fn pipeline_pause_us(&self) -> Option<u64> {
        (self.limits.spreading && self.is_load_on).then(|| {
            // Also use the short pause under the initial shard map, or clients would sleep through the first slot
            // migration.
            let is_steady = self.world.env.newest_map.epoch > FIRST_EPOCH
                && self.world.invariants.migrating_groups().is_empty();
            if is_steady { STEADY_PAUSE_US } else { MIGRATION_PAUSE_US }
        })
    }

    pub(super) fn report_fake_load(&mut self) {
        let (now, map) = (self.world.now(), self.world.env.newest_map.clone());
        if map.layout.is_automatic() && self.is_load_on && self.next_load_report_at <= now {
            self.next_load_report_at = now + REPORT_INTERVAL;
            let load = || saturated_load(&map);
            self.world.send_reports(|it, _| MasterRequest::Report { node: it.node, load: load() });
        }
    }
}

/// Returns a fake load report in which single-key commands saturate the core of the first group that owns slots.
fn saturated_load(map: &ShardMap) -> NodeLoad {
    let mut cores = vec![CoreLoad::default(); REPORTED_CORES.into()];
    let home = ShardMap::home_core(map.owning_groups()[0], REPORTED_CORES);
    cores[usize::from(home.0)] =
        CoreLoad { cpu: 1_000_000, commands: 100_000, samples: 1_000, ..CoreLoad::default() };
    NodeLoad { cores, spare_cpu: u32::MAX, ..NodeLoad::default() }
}
