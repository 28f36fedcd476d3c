//! What the host gives a machine and gets back: commands, answers, and the limits under which they run.

pub(crate) mod allowance;
pub(crate) mod command;
pub(crate) mod limits;
pub(crate) mod lookups;
pub(crate) mod reply_bytes;
