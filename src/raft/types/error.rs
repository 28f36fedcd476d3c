//! The errors of rejected requests. Each guarantees that the request had no effect and never will.

use sunstar_base::NodeId;

use super::ConfigurationError;

/// Why a proposal was refused. It is not in the log and never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica is not the leader, or is transferring its leadership.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known; during a leadership transfer, the target.
        leader: Option<NodeId>,
    },
    /// Too many uncommitted bytes wait for a quorum.
    #[error("too many uncommitted bytes")]
    Overloaded,
}

/// Why a submitted proposal was rejected. The proposal will never commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The replica is not the leader, is transferring its leadership, or lost it before the entry committed.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known; during a leadership transfer, the target.
        leader: Option<NodeId>,
    },
    /// Too many proposals or uncommitted bytes are pending.
    #[error("overloaded")]
    Overloaded,
    /// The leader has not committed an entry in its term yet. Retry shortly.
    #[error("the leader has not committed in its term yet")]
    NotReady,
    /// Another configuration change is in progress.
    #[error("another change is under way")]
    UnderWay,
    /// The group already has the requested configuration.
    #[error("the group is configured so already")]
    NoChange,
    /// The proposal is neither a command nor a valid configuration.
    #[error("not a proposal")]
    Invalid,
}

/// Why a read was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This replica knows of no leader to ask.
    #[error("no leader is known")]
    NoLeader,
    /// The leader has not committed an entry in its term yet (thesis, section 6.4). Retry shortly.
    #[error("the leader has not committed in its term yet")]
    NotReady,
}

/// Why a leadership transfer was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This replica is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The target is this node, is not a voter, or is recovering from data loss (`Doubt`).
    #[error("not another voter of the group")]
    NotAnotherVoter,
    /// Another leadership transfer is in progress.
    #[error("a transfer to {to} is under way")]
    UnderWay {
        /// The target of the transfer in progress.
        to: NodeId,
    },
}

/// Why a change of the configuration was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReconfigureError {
    /// This replica is not the leader, or is transferring its leadership.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known; during a leadership transfer, the target.
        leader: Option<NodeId>,
    },
    /// The leader has not committed an entry in its term yet. Retry shortly.
    #[error("the leader has not committed in its term yet")]
    NotReady,
    /// Another configuration change is in progress.
    #[error("another change is under way")]
    UnderWay,
    /// The group already has the requested configuration.
    #[error("the group is configured so already")]
    NoChange,
    /// The requested configuration is invalid.
    #[error(transparent)]
    Invalid(#[from] ConfigurationError),
}

impl From<ProposeError> for Refusal {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader { leader },
            ProposeError::Overloaded => Self::Overloaded,
        }
    }
}

impl From<ReconfigureError> for Refusal {
    fn from(error: ReconfigureError) -> Self {
        match error {
            ReconfigureError::NotLeader { leader } => Self::NotLeader { leader },
            ReconfigureError::NotReady => Self::NotReady,
            ReconfigureError::UnderWay => Self::UnderWay,
            ReconfigureError::NoChange => Self::NoChange,
            ReconfigureError::Invalid(_) => Self::Invalid,
        }
    }
}
