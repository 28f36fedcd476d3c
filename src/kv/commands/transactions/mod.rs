//! Calls that wrap other calls within one group: `EXEC` with its watched keys, and `ONCE`.

pub(super) mod exec;
pub(super) mod once;
pub(crate) mod reply_cache;
pub(super) mod watch;
