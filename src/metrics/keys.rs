//! Reports how keys are distributed over groups, and measures the load that determines that distribution.

use serde::Serialize;
use sunstar_base::GroupId;
use sunstar_placement::{CoreLoad, LoadForecast, NodeLoad, PlanStatus, ShardMap};

use crate::report::CoreReport;
use crate::rules::join_truncated;
use crate::sample::{Sample, SampleInterval};

/// A report of which groups own slots, and the reason for that placement.
#[derive(Debug, Default, Serialize)]
pub struct KeyPlacementReport {
    /// The groups that own slots.
    pub(crate) groups: Vec<GroupId>,
    layout: &'static str,
    pub(crate) forecast: Option<LoadForecast>,
    /// A human-readable summary of which groups own slots, why, and the load forecast for spreading them.
    text: String,
}

impl KeyPlacementReport {
    /// Builds the report from `map` and the shard master's latest responses to this node's reports.
    pub fn new(
        map: &ShardMap,
        forecast: Option<LoadForecast>,
        outlook: Option<&PlanStatus>,
    ) -> Self {
        let (groups, layout) = (map.owning_groups(), map.layout);
        let forecast = forecast.filter(|_| layout.is_automatic());
        let memory = outlook.and_then(|it| it.spreading.as_ref()).filter(|_| layout.is_automatic());
        let memory = memory.map(|text| format!(" {text}")).unwrap_or_default();
        let load = match forecast {
            Some(forecast) => format!(" As for load, {forecast}."),
            None if layout.is_automatic() => {
                " Load does not spread them while slots move, or a node is down or has --auto-placement=false."
                    .to_owned()
            }
            None => String::new(),
        };
        let text = format!("Keys are in {}: {layout}.{memory}{load}", join_truncated(&groups));
        Self { groups, layout: layout.name(), forecast, text }
    }
}

/// Computes the node's load during `span`, for its report to the shard master.
pub(crate) fn node_load(span: &SampleInterval<'_>) -> NodeLoad {
    let rate = |count| u32::try_from(span.per_second(count)).unwrap_or(u32::MAX);
    let core = |core| {
        let rate_of =
            |counter: fn(&CoreReport) -> u64| rate(span.counter_increase_on_core(core, counter));
        CoreLoad {
            cpu: rate_of(|it| it.meters.busy_time.0),
            queued: rate_of(|it| it.meters.run_queue_time.0),
            commands: rate_of(|it| it.status.commands + it.status.reads),
            multi_slot: rate_of(|it| it.meters.slot_locality.multi_slot_calls),
            samples: rate_of(|it| it.meters.slot_locality.samples),
            repeats: rate_of(|it| it.meters.slot_locality.same_slot_samples),
            new_keys: rate_of(|it| it.status.groups.iter().map(|group| group.keys).sum()),
            new_bytes: rate_of(|it| it.status.state_bytes),
        }
    };
    let Sample { report, host, .. } = span.to;
    let allowed = host.cpu_quota.map_or(u64::MAX, |cpus| cpus as u64 * span.duration.0);
    let unused = allowed.saturating_sub(span.increase(|it| it.host.cpu_time.0));
    let idle = span.increase(|it| it.host.idle_time.0).min(unused);
    NodeLoad {
        cores: report.cores.iter().map(core).collect(),
        machine: host.machine_id,
        spare_cpu: rate(
            idle + span.increase(|it| it.report.sum(|core| core.meters.busy_poll_time.0)),
        ),
        pipelined: rate(span.increase(|it| {
            it.report.sum(|core| core.meters.txn_stats.cross_slot_ordered_commands)
        })),
    }
}
