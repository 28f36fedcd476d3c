//! Problems as operators see them, and the lists in their messages.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use sunstar_base::NodeId;

/// The maximum number of problems or groups listed individually, as thousands may be alike.
pub(crate) const LISTED_ITEMS_MAX: usize = 8;

/// The rule name of a problem that no rule has found, such as an unready node or silent shard master.
pub const SYMPTOM_RULE: &str = "symptom";

/// A health rule violation that has outlasted the rule's grace period.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The name of the violated health rule.
    pub rule: String,
    /// The problem's urgency.
    pub severity: Severity,
    /// The affected object, such as a node or group. Rule and subject identify a problem across nodes.
    pub subject: String,
    /// A description of the problem.
    pub message: String,
    /// The suggested fix.
    pub remedy: String,
    /// How long the problem has lasted, in seconds.
    pub for_s: u64,
    /// The nodes that report the problem.
    pub nodes: Vec<NodeId>,
    /// The root-cause rule assigned by [`group_by_cause`](crate::causes::group_by_cause); empty before that runs.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { message, rule, remedy, nodes, .. } = self;
        write!(f, "{message} ({rule} on {}). {remedy}", join_truncated(nodes))
    }
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Informational: the condition is expected while an operator changes the cluster.
    #[default]
    Notice,
    /// Redundancy, speed or security is reduced, or a limit is near.
    Warning,
    /// Commands fail, or data is at risk.
    Critical,
}

impl Severity {
    /// The value of the label `severity`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// Joins the first few `items` with commas, as in command-line arguments, and counts the rest.
pub(crate) fn join_truncated(items: &[impl Display]) -> String {
    let names: Vec<String> = items.iter().take(LISTED_ITEMS_MAX).map(ToString::to_string).collect();
    match items.len() - names.len() {
        0 => names.join(","),
        others => format!("{} and {others} more", names.join(",")),
    }
}
