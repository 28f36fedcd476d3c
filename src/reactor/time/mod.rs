//! A group's time: log time, the date, and the expiry of keys.

mod dates;
mod expiring;
pub(crate) mod log_clock;
mod stamps;

use sunstar_base::{Index, Time};

/// What a replica has to do with it.
#[derive(Debug, Default)]
pub(crate) struct Expiring {
    /// When its leader proposes an entry; nothing if it need not. In the core's table.
    at: Option<Time>,
    /// When it last did.
    proposed_at: Option<Time>,
    /// When it last could not.
    failed_at: Option<Time>,
    /// A read waits for it.
    pub(super) is_awaited: bool,
    /// The entry proposed last, while this replica leads. Until it is applied, there is none to propose.
    proposed: Index,
}
