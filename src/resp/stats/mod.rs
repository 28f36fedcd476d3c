//! A core's statistics for `INFO`, `SLOWLOG`, `LATENCY` and metrics. No decision of the gateway depends on them.

mod counters;
mod defrag;
mod latency;
mod recorder;
mod report;
mod slow_log;

pub(crate) use counters::CommandCounters;
pub use counters::{CommandTotals, CrossGroupTotals, GatewayTotals};
pub use defrag::DefragStats;
pub(crate) use latency::{Latencies, LatencyEvent, Timing};
pub(crate) use recorder::Stats;
pub(crate) use report::{BlockingCounts, PubSubCounts, StatsReport, TrackingCounts};
pub(crate) use slow_log::SlowCommand;
