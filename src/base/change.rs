//! Invalidation events for client-side caching.

use super::{GroupId, Index};

/// An event that may invalidate values cached by clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A key was modified or deleted.
    Key {
        /// The key that changed.
        key: Vec<u8>,
        /// The group, log index and position of the command that changed the key; `None` if it expired or the cause is
        /// unknown.
        by: Option<(GroupId, Index, u32)>,
    },
    /// Invalidates all keys, because any of them may have changed without an individual notification.
    Any,
    /// Reporting of a group's key changes has started or stopped.
    Group {
        /// The affected group.
        group: GroupId,
        /// True if caching clients get invalidations for the group's keys from now on, false if those stop.
        is_told: bool,
    },
}
