//! A run's options, its report and its failure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use sunstar_base::Micros;

use super::lasting_fault::LastingFaultKind;

/// Options that select the kind of run or restrict it, for example to minimize a failure.
///
/// A run with the same seed and the same limits is the same run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of `--limits`")]
pub struct RunOptions {
    /// The time after which no more faults are injected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faults_until: Option<Micros>,
    /// Kinds of faults that do not happen, by name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub without: BTreeSet<String>,
    /// The time after which clients start no more commands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands_until: Option<Micros>,
    /// Simulates at least seven nodes, where two nodes monitor each other only if they share a Raft group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sparse: bool,
    /// Starts with the slots in one group and spreads them under load, while Redis clients pipeline continuously.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spreading: bool,
    /// Simulates six nodes in three zones, with automatic repair and balancing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub supervised: bool,
    /// Overrides the simulated cluster's number of groups. Redis clients then use keys in every group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups: Option<u32>,
    /// Simulates years of operator actions on two clusters, instead of random faults.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lives: bool,
    /// Injects no faults, and fails at the first timeout, repeat or transient error.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub calm: bool,
    /// If set, the run lasts until this many shard map changes are done, and injects faults that disrupt such changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub map_changes: Option<u64>,
    /// Injects one lasting fault instead of random faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub siege: Option<LastingFaultKind>,
}

/// The results of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The run's random seed.
    pub seed: u64,
    /// A description of the configuration derived from the seed.
    pub shape: String,
    /// The total simulated time.
    pub simulated: Micros,
    /// The simulated time during which faults were injected.
    pub stormy: Micros,
    /// The number of faults of each kind, by name.
    pub faults: BTreeMap<String, u64>,
    /// The number of completed shard map changes.
    pub map_changes: u64,
    /// How many times a slot moved to another group.
    pub slots_moved: u64,
    /// The counts of the clients' commands by outcome.
    pub commands: CommandCounts,
    /// Counts of the events seen by Redis clients and limit tests, such as redirects, invalidations and commits.
    #[serde(default)]
    pub redis: BTreeMap<String, u64>,
    /// A hash of everything observable. It is equal for two runs of one seed.
    pub trace_hash: u64,
    /// The violation that ended the run, if any.
    pub failure: Option<Failure>,
}

/// Counts of commands by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandCounts {
    /// Commands that were executed.
    pub applied: u64,
    /// Commands that were certainly not executed.
    pub rejected: u64,
    /// Commands whose outcome is unknown.
    pub unknown: u64,
}

/// A violated guarantee.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// A short description of the violation, identical for failures of the same kind.
    pub what: String,
    /// The phase of the run or the source location that detected the failure.
    pub place: String,
    /// The simulated time of the failure.
    pub at: Micros,
    /// The full diagnostic details.
    pub detail: String,
}

impl RunOptions {
    /// Whether all of these simulation options have their default values.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, place, at, detail } = self;
        write!(f, "{what}\n  at {} ({place})", DisplayTime(*at))?;
        detail.lines().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

impl fmt::Display for RunOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        for (what, until) in [("fault", self.faults_until), ("command", self.commands_until)] {
            parts.extend(until.map(|until| format!("no {what} after {}", DisplayTime(until))));
        }
        let modes = [
            (self.sparse, "sparse"),
            (self.lives, "lives"),
            (self.calm, "calm"),
            (self.supervised, "supervised"),
            (self.spreading, "spreading"),
        ];
        parts.extend(modes.iter().filter(|(is_on, _)| *is_on).map(|&(_, name)| name.to_owned()));
        parts.extend(self.groups.map(|groups| format!("{groups} groups")));
        parts.extend(self.map_changes.map(|changes| format!("{changes} changes of the shard map")));
        parts.extend(self.siege.map(|siege| format!("siege: {siege:?}")));
        if !self.without.is_empty() {
            let kinds: Vec<&str> = self.without.iter().map(String::as_str).collect();
            parts.push(format!("without {}", kinds.join(", ")));
        }
        f.write_str(if parts.is_empty() { "all of it" } else { "" })?;
        f.write_str(&parts.join("; "))
    }
}

/// Displays a simulated time as seconds with six decimals.
pub(super) struct DisplayTime(pub(super) Micros);

impl fmt::Display for DisplayTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Micros(us) = self.0;
        write!(f, "{}.{:06} s", us / 1_000_000, us % 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_displayed_readably() {
        assert_eq!(RunOptions::default().to_string(), "all of it");
        let wide = RunOptions { spreading: true, groups: Some(12), ..RunOptions::default() };
        assert_eq!(wide.to_string(), "spreading; 12 groups");
        let faults_until = Some(Micros(1_500_000));
        let without = ["pause", "crash"].map(str::to_owned).into();
        let limits = RunOptions { faults_until, without, ..RunOptions::default() };
        assert_eq!(limits.to_string(), "no fault after 1.500000 s; without crash, pause");
        let text = serde_json::to_string(&limits).expect("plain");
        assert_eq!(text, r#"{"faults_until":1500000,"without":["crash","pause"]}"#);
        assert_eq!(serde_json::from_str::<RunOptions>(&text).expect("its own"), limits);
    }
}
