//! What a core counts for `INFO`, `SLOWLOG`, `LATENCY` and metrics. No decision of the gateway depends on it.

mod counters;
mod latency;
mod recorder;
mod report;
mod slow_log;

pub(crate) use counters::Figures;
pub use counters::{CommandTotals, CrossTotals, Totals};
pub(crate) use latency::{Event, Latencies, Timing};
pub(crate) use recorder::Stats;
pub(crate) use report::{BlockingCounts, PubSubCounts, Report, TrackingCounts};
pub(crate) use slow_log::SlowCommand;
