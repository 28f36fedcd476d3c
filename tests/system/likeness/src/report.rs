//! The report of the differences that a run has found.

use std::collections::BTreeMap;
use std::fmt;

use crate::exceptions::Exception;

/// Kinds of differences that are shown, at most.
const SHOWN_MAX: usize = 60;

#[derive(Debug, Default)]
pub(crate) struct Report {
    /// By kind: how many there were, and the first command that showed it with both replies.
    differences: BTreeMap<String, (usize, String)>,
    /// How many replies each exception has excused.
    excused: BTreeMap<Exception, usize>,
}

impl Report {
    pub(crate) fn add_difference(&mut self, kind: String, description: String) {
        self.differences.entry(kind).or_insert((0, description)).0 += 1;
    }

    pub(crate) fn add_exception(&mut self, exception: Exception) {
        *self.excused.entry(exception).or_default() += 1;
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.differences.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nreplies that differ as docs/redis.md says:")?;
        for (exception, count) in &self.excused {
            writeln!(f, "{count:7} {exception:?}")?;
        }
        for (kind, (count, first)) in self.differences.iter().take(SHOWN_MAX) {
            writeln!(f, "\n{kind}, {count} times\n{first}")?;
        }
        write!(f, "\n{} kinds of other differences", self.differences.len())
    }
}
