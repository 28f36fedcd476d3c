//! `activedefrag` and its settings, for the core's driver.

use sunstar_base::settings::ClusterSettings;

use super::config_table::effective_value;

/// When memory is defragmented, and with how much effort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DefragSettings {
    /// Whether memory is defragmented at all.
    pub is_enabled: bool,
    /// The waste below which a core does nothing.
    pub ignored_bytes: u64,
    /// The waste at which a core begins, and that at which it makes the most effort.
    pub waste_percent: (u64, u64),
    /// The share of a core's time at each of those two, from 1 to 99.
    pub effort_percent: (u64, u64),
}

impl DefragSettings {
    /// Reads the cluster's settings. One that is absent or invalid has its default.
    pub fn of(stored: &ClusterSettings) -> Self {
        let number = |name| number_of(stored, name);
        Self {
            is_enabled: effective_value(stored, "activedefrag") == "yes",
            ignored_bytes: number("active-defrag-ignore-bytes"),
            waste_percent: (
                number("active-defrag-threshold-lower"),
                number("active-defrag-threshold-upper"),
            ),
            effort_percent: (number("active-defrag-cycle-min"), number("active-defrag-cycle-max")),
        }
    }
}

fn number_of(stored: &ClusterSettings, name: &str) -> u64 {
    effective_value(stored, name).parse().expect("the setting's row allows only such numbers")
}
