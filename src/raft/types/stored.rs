//! A replica's persistent state.

use sunstar_base::{Index, NodeId, Term, WallTime};

use super::{Configuration, Entry};

/// The persistent state besides the log: `currentTerm` and `votedFor` in the paper. Store it atomically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that this replica has seen.
    pub term: Term,
    /// The candidate that this replica voted for in `term`. Store all 64 bits: [`Raft::new`](super::super::Raft::new)
    /// also counts restarts here, as reserved node IDs, so after a restart the value may change within a term.
    pub vote: Option<NodeId>,
}

/// The log position and configuration of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry the snapshot covers.
    pub index: Index,
    /// The term of the last entry that the snapshot covers.
    pub term: Term,
    /// The timestamp of the last covered entry. Timestamps never decrease along a log, even across a snapshot.
    pub timestamp: WallTime,
    /// The configuration as of the last covered entry.
    pub configuration: Configuration,
}

/// The persistent state from which a replica starts.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    /// The hard state; default on first start.
    pub hard_state: HardState,
    /// The snapshot that the state machine was restored from. At the first start: index 0 and the initial configuration.
    pub snapshot: SnapshotMeta,
    /// The entries after the snapshot, without gaps, up to the first damaged one. Leave this empty if the log's
    /// entry at the snapshot's index is missing or has another term: such a log is older than the snapshot, which
    /// may have been taken before the log's last writes were durable.
    pub entries: Vec<Entry>,
    /// Which data the disk may have lost. The host keeps this across restarts, until `Output::doubt_ended`.
    pub doubt: Option<Doubt>,
}

impl Stored {
    /// Returns the state of a new or wiped disk, with [`Doubt::Blank`]. Founding members pass the group's initial
    /// configuration; a replica that joins later passes an empty one. A new group elects its first leader once all
    /// its voters have reached each other.
    ///
    /// The sole voter of an initial configuration has no peer to ask, and would found the group again. So once such
    /// a group has other members, a wiped founder must start with an empty configuration.
    pub fn blank(configuration: Configuration) -> Self {
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        Self { snapshot, doubt: Some(Doubt::Blank), ..Self::default() }
    }
}

/// The persistent state that a starting replica may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// Acknowledged entries may be lost. The term and vote are intact.
    Entries,
    /// The replica's disk may have lost its term and vote, as well as log entries.
    Votes,
    /// The disk is empty: it is either new or has lost everything.
    Blank,
}
