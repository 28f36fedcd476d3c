//! The state machine's inputs and outputs: commands, answers and execution limits.

pub(crate) mod command;
pub(crate) mod limits;
pub(crate) mod lookups;
pub(crate) mod memory_budget;
pub(crate) mod reply_bytes;
