//! Notifications of changes in a group, as an alternative to polling its status.

use sunstar_base::NodeId;

use super::members::Members;
use super::status::Phase;

/// A change in one server's view of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A lane's leader has changed or become unknown. This is a hint, not a lock: a partitioned leader learns late that
    /// it was replaced.
    #[non_exhaustive]
    Leader {
        /// The lane: 0 in a group with one leader.
        lane: u16,
        /// The lane's new leader, if known.
        leader: Option<NodeId>,
        /// The term, which is higher for each later leader.
        term: u64,
    },
    /// A membership change was requested or has completed.
    #[non_exhaustive]
    Members {
        /// The most recently requested membership, as in [`Status::members`](crate::Status::members).
        members: Members,
        /// Whether the change is still in progress, as in [`Status::is_changing`](crate::Status::is_changing).
        is_changing: bool,
    },
    /// This server has entered a new lifecycle phase, such as serving or removed.
    Phase(Phase),
}
