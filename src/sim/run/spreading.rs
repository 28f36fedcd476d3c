//! The part of a run in which load makes a cluster spread its slots from one group to all.
//!
//! Simulated cores never saturate, so nodes report a made-up load. The reaction to it is production code.

use sunstar_base::Micros;
use sunstar_placement::{CoreLoad, FIRST_EPOCH, NodeLoad, ShardMap};
use sunstar_reactor::MasterRequest;

use super::Run;

const REPORT_INTERVAL: Micros = Micros::from_secs(2);

const REPORTED_CORE_COUNT: u16 = 8;

/// The mean pause between a client's pipelines. It is shorter during slot migrations, which last only milliseconds.
const STEADY_PAUSE_US: u64 = 25_000;
const MIGRATION_PAUSE_US: u64 = 1_000;

impl Run<'_, '_> {
    /// Returns the pause between pipelines in runs that spread slots over more groups; shorter during migrations.
    /// Evaluated at every event, since a migration may finish within one simulation round.
    pub(super) fn pipeline_pause_us(&self) -> Option<u64> {
        (self.options.spreading && self.is_load_on).then(|| {
            // Clients pause only briefly during migrations, and also before the first one, or they would sleep through it.
            let is_steady = self.world.env.newest_map.epoch > FIRST_EPOCH
                && self.world.invariants.migrating_groups().is_empty();
            if is_steady { STEADY_PAUSE_US } else { MIGRATION_PAUSE_US }
        })
    }

    pub(super) fn report_fake_load(&mut self) {
        let (now, map) = (self.world.now(), self.world.env.newest_map.clone());
        if map.layout.is_automatic() && self.is_load_on && self.next_load_report_at <= now {
            self.next_load_report_at = now + REPORT_INTERVAL;
            let load = || load_with_saturated_core(&map);
            self.world.send_reports(|it, _| MasterRequest::Report { node: it.node, load: load() });
        }
    }
}

/// Returns a fake load report in which single-key commands saturate the core of the first group that owns slots.
fn load_with_saturated_core(map: &ShardMap) -> NodeLoad {
    let mut cores = vec![CoreLoad::default(); REPORTED_CORE_COUNT.into()];
    let home = ShardMap::core_of_group(map.owning_groups()[0], REPORTED_CORE_COUNT);
    cores[usize::from(home.0)] =
        CoreLoad { cpu: 1_000_000, commands: 100_000, samples: 1_000, ..CoreLoad::default() };
    NodeLoad { cores, spare_cpu: u32::MAX, ..NodeLoad::default() }
}
