//! News of a group, for those who do not want to poll its status.

use sunstar_base::NodeId;

use super::members::Members;
use super::status::Phase;

/// A change in one server's view of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A lane has another leader, or none that this server knows. It is a hint, not a lock: a leader that is cut off
    /// learns late that it was replaced.
    #[non_exhaustive]
    Leader {
        /// The lane: 0 in a group with one leader.
        lane: u16,
        /// The leader.
        leader: Option<NodeId>,
        /// The term, which is higher for each later leader.
        term: u64,
    },
    /// Other members were asked for, or the change to them is complete.
    #[non_exhaustive]
    Members {
        /// As [`Status::members`](crate::Status::members).
        members: Members,
        /// As [`Status::is_changing`](crate::Status::is_changing).
        is_changing: bool,
    },
    /// This server is in another phase.
    Phase(Phase),
}
