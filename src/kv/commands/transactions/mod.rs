//! Calls that wrap other calls within one group: `EXEC` with its watched keys, and `ONCE`.

pub(super) mod exec;
pub(super) mod once;
pub(super) mod watch;
