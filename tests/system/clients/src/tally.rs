//! What did not go as by Redis.

use std::fmt;

/// Something that a client got, and that Redis would have answered otherwise; it is printed when made.
#[derive(Debug)]
pub(crate) struct Deviation(String);

impl Deviation {
    pub(crate) fn of(who: &str, what: &str) -> Self {
        println!("  DEVIATION {who}: {what}");
        Self(format!("{who}: {what}"))
    }
}

/// All deviations; none: everything was right.
#[derive(Debug, Default)]
pub(crate) struct Tally(Vec<Deviation>);

impl Tally {
    pub(crate) fn is_clean(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn deviates(&mut self, who: &str, what: &str) {
        self.0.push(Deviation::of(who, what));
    }

    pub(crate) fn extend(&mut self, deviations: Vec<Deviation>) {
        self.0.extend(deviations);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} deviations from Redis", self.0.len())?;
        self.0.iter().try_for_each(|Deviation(what)| write!(f, "\n  {what}"))
    }
}
