//! Collects the deviations from Redis.

use std::fmt;

/// The deviations found so far. Each is printed when it is added.
#[derive(Debug, Default)]
pub(crate) struct Tally(Vec<String>);

impl Tally {
    pub(crate) fn is_clean(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn deviates(&mut self, who: &str, what: &str) {
        println!("  DEVIATION {who}: {what}");
        self.0.push(format!("{who}: {what}"));
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} deviations from Redis", self.0.len())?;
        self.0.iter().try_for_each(|what| write!(f, "\n  {what}"))
    }
}
