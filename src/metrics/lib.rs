//! Metrics, health rules and the status page, without I/O.
//!
//! ```text
//!   cores ─▶ NodeReport ─▶ Sample ─┬─▶ Scrape (families) ──────────────────▶ /metrics ─▶ alerts
//!                                  │                  ▲
//!                                  └─▶ Monitor (rules) ─▶ HealthDigest ────▶ /health
//!                                                           ▼
//!                              other nodes' digests ─▶ ClusterHealth ─▶ Overview ─▶ the page, ctl health
//! ```
//!
//! Only [`RequestTracker`], [`DialTracker`] and [`Histogram`] run on a core's thread. Tests generate `docs/metrics.md` and the alert rules
//! from the tables in `families` and `rules`.
//!
//! A node fetches the other nodes' figures over the peer connections, and only while the page is open or `ctl status`
//! asks. With 256 nodes they are about 15 seconds old. Each node keeps its own history and its last 50 events in memory.

pub mod causes;
mod core_use;
mod dial_tracker;
mod digest;
mod exposition;
mod families;
mod monitor;
mod overview;
mod problem;
mod report;
mod requests;
pub mod rules;
mod sample;
mod supervision;
#[cfg(test)]
mod tests;
mod unserved_slots;
mod usage;

pub use dial_tracker::DialTracker;
pub use digest::HealthDigest;
pub use exposition::Scrape;
pub use monitor::{HealthMonitor, SAMPLE_INTERVAL};
pub use overview::{ClusterHealth, Overview};
pub use problem::Problem;
pub use report::{
    CoreMetrics, CoreReport, KeyPlacementReport, NodeReport, PeerReport, REMOVED_MESSAGE,
    RedisListener, RejectedNode, SecurityReport,
};
pub use requests::{NativeCommandStats, RequestTracker};
pub use sample::{DiskSpace, HostStats, Sample};
pub use sunstar_base::histogram::Histogram;
pub use supervision::{SupervisionReport, zone_loss_summary};
pub use usage::{GroupSlotUsage, KeyspaceUsage, TopKey};

/// The status page: one HTML document that loads nothing but an [`Overview`].
pub const STATUS_PAGE_HTML: &str = concat!(
    include_str!("page/page.html"),
    "<style>\n",
    include_str!("page/page.css"),
    "</style>\n<script type=\"module\">\n",
    include_str!("page/page.js"),
    "</script>\n",
);
