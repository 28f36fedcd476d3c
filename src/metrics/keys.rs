//! Where the keys are and why, and the load by which the shard master decides that.

use serde::Serialize;
use sunstar_base::GroupId;
use sunstar_placement::{CoreLoad, Forecast, NodeLoad, Outlook, ShardMap};

use crate::report::CoreReport;
use crate::rules::named;
use crate::sample::{Sample, Span};

/// Where the keys are, and why.
#[derive(Debug, Default, Serialize)]
pub struct KeysReport {
    /// The groups that own slots.
    pub(crate) groups: Vec<GroupId>,
    layout: &'static str,
    pub(crate) forecast: Option<Forecast>,
    /// All of that in words.
    text: String,
}

impl KeysReport {
    /// By this map, and the shard master's last answers to the reports of load and state.
    pub fn new(map: &ShardMap, forecast: Option<Forecast>, outlook: Option<&Outlook>) -> Self {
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
        let text = format!("Keys are in {}: {layout}.{memory}{load}", named(&groups));
        Self { groups, layout: layout.name(), forecast, text }
    }
}

/// What the shard master is told of this span.
pub(crate) fn load_of(span: &Span<'_>) -> NodeLoad {
    let rate = |count| u32::try_from(span.per_second(count)).unwrap_or(u32::MAX);
    let core = |core| {
        let of = |counter: fn(&CoreReport) -> u64| rate(span.core_growth(core, counter));
        CoreLoad {
            cpu: of(|it| it.meters.busy.0),
            queued: of(|it| it.meters.queued.0),
            commands: of(|it| it.status.commands + it.status.reads),
            multi_slot: of(|it| it.meters.locality.multi_slot),
            samples: of(|it| it.meters.locality.samples),
            repeats: of(|it| it.meters.locality.repeats),
            new_keys: of(|it| it.status.groups.iter().map(|group| group.keys).sum()),
            new_bytes: of(|it| it.status.state_bytes),
        }
    };
    let Sample { report, host, .. } = span.to;
    let allowed = host.cpu_quota.map_or(u64::MAX, |cpus| cpus as u64 * span.length.0);
    let unused = allowed.saturating_sub(span.growth(|it| it.host.cpu.0));
    let idle = span.growth(|it| it.host.idle.0).min(unused);
    NodeLoad {
        cores: report.cores.iter().map(core).collect(),
        machine: host.machine,
        spare_cpu: rate(idle + span.growth(|it| it.report.sum(|core| core.meters.polled.0))),
        pipelined: rate(span.growth(|it| it.report.sum(|core| core.meters.cross.pipelined))),
    }
}
