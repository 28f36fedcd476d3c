//! The Raft library: replicates a log, pure and deterministic, usable alone.
//!
//! # Problem
//! Several replicas must agree on one sequence of commands and keep it, while messages are lost,
//! reordered and repeated, and replicas stop and return with nothing but what their disks hold.
//!
//! # Model
//! [`Raft`] is one replica of one group: a state machine without clock, disk, network or
//! randomness of its own. The same inputs give the same outputs, byte for byte.
//!
//! ```text
//!               messages, ticks, completions
//!                           │
//!     propose ──▶ ┌─────────▼─────────┐ ──▶ messages
//!     read    ──▶ │  Raft  (term,     │ ──▶ hard state, entries: to be made durable
//!                 │  vote, log, role) │ ──▶ messages after that
//!    deadline ◀── └───────────────────┘ ──▶ committed entries, confirmed reads
//! ```
//!
//! - *Inputs*: [`Raft::step`] takes an [`Input`]; [`Raft::submit`], [`Raft::propose`],
//!   [`Raft::read`] and their like are inputs with an answer.
//! - *Outputs*: each appends to an [`Output`], which the host performs.
//! - *Queries*: [`Raft::deadline`] says when a tick is wanted; the others look without changing.
//!
//! # Embedding
//! The *host*, the program that embeds a replica, supplies these parts:
//!
//! | part | requirement |
//! |---|---|
//! | transport | may delay, duplicate, reorder or drop messages, but not alter them; reporting known losses with [`Input::PeerReset`] speeds up recovery |
//! | disk | what it reports durable survives a crash; writes complete in the order submitted |
//! | clock | monotonic for [`Time`], and with leases at nearly the same rate on all nodes; any clock for [`WallTime`], which only stamps entries |
//! | state machine | the same entries in the same order give the same state everywhere |
//! | failure detector | optional, and may be late or wrong; if a host's groups share one ([`Input::PeerUp`], [`Input::PeerDown`]), idle groups send nothing and failed nodes are noticed at once |
//! | randomness | optional: a number drawn for each start and passed to [`Raft::with_life`]; [`Raft::new`] needs none |
//!
//! After every input the host performs the [`Output`], in this order:
//!
//! 1. Send `messages`. They need not wait for the disk.
//! 2. Write `hard_state` and `entries`; entries may replace the log's tail.
//! 3. When these and all earlier writes are durable, send `messages_after_durable` and report the last
//!    entry with [`Input::Appended`]. These messages carry votes, terms and acknowledgements, which a
//!    replica must not forget in a crash. Pass those addressed to this replica to [`Raft::step`],
//!    whatever their kind.
//! 4. Apply `committed` entries, at any pace, and report progress with [`Input::Applied`].
//! 5. Answer each of `reads` once its index is applied. `reads_failed` were not confirmed and may be
//!    retried.
//! 6. Pass `forwarded` proposals to [`Raft::accept`], which stamps them with the host's clock.
//! 7. Deliver `outcomes` to the callers that submitted the commands.
//! 8. Send a snapshot to each follower in `snapshots`. The host takes, transfers and loads snapshots,
//!    and reports that with [`Input::Compacted`], [`Input::SnapshotInstalled`] and related inputs.
//! 9. Read `entries_wanted` from disk and return them with [`Input::EntriesRead`]. This is asked only
//!    of a host that dropped entries from memory with [`Input::Evicted`].
//!
//! The next input need not wait for any of this, but writes must stay in the order given, and entries
//! in index order. A leader sends entries while its own disk still writes them, and counts itself
//! towards the quorum only when they are durable.
//!
//! A snapshot must be durable before [`Input::Compacted`] or [`Input::SnapshotInstalled`], and hard
//! state no later than the entries of its term. After a crash, pass the disk's contents to
//! [`Raft::new`] and restore the state machine from the snapshot. If the disk is blank or has lost data, set
//! [`Stored::doubt`] at every start until `doubt_ended` is durable. A first start is no exception, since a replica
//! cannot tell a new disk from a wiped one: begin with [`Stored::blank`]. Node IDs begin at 1.
//!
//! # Bytes and threads
//! [`Message`], [`Entry`], [`HardState`] and [`SnapshotMeta`] have `encode` and `decode`. The host adds a length
//! and a checksum to each, and to a message its group.
//!
//! Payloads are reference-counted without atomics, so a [`Message`], an [`Entry`], an [`Output`] and a [`Raft`] are
//! not `Send`. Create a replica on the thread that drives it. To pass a message to another thread, send the
//! `Vec<u8>` that [`Message::encode`] fills, and call [`Message::decode`] there.
//!
//! # Example
//! Three replicas of a list of words, with everything around them in memory. A follower takes a
//! command, another one answers a linearizable read, the leader is lost and comes back, and a disk is wiped.
//!
#![doc = concat!("```\n", include_str!("../../docs/examples/raft_group.rs"), "```")]
//!
//! [`Time`]: sunstar_base::Time
//! [`WallTime`]: sunstar_base::WallTime
//!
//! # Assertions
//! Rules are checked on both sides of the network and of the disk. What a replica sends or hands out is
//! asserted, in constant time. A message that breaks the same rule is dropped on arrival, silently, so without
//! the sender's assertion the bug would show only as a follower that never catches up.
//!
//! # Sources
//! Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm* (extended version):
//! "Raft". Ongaro, *Consensus: Bridging Theory and Practice*: "thesis". Numbers such as etcd#7331
//! name public issues of implementations whose mistakes are avoided here; "raft#" is etcd-io/raft.
//!
//! # Deliberately absent
//! Frames and checksums. Threads, retries, connections. More than one group:
//! a host runs as many replicas as it likes and merges their outputs.

mod append;
mod apply;
mod config;
mod configuration_bytes;
mod contacts;
mod counting;
mod doubt;
mod election;
mod encoding;
mod entry;
mod error;
mod forwarding;
#[doc(hidden)]
pub mod hosting;
mod io;
mod joining;
mod lease;
mod life;
mod liveness;
mod log;
mod lost_quorum;
mod membership;
mod message;
mod old_entries;
mod pace;
mod planted;
mod progress;
mod quiet;
mod quorum;
mod read_index;
mod receiving;
mod reconfiguration;
mod replacement;
mod replica;
mod replication;
mod role;
mod snapshot;
mod staging;
mod timers;
mod transfer;
mod unloaded;
mod waiters;
mod witnesses;

pub use config::{Configuration, RaftConfig};
pub use configuration_bytes::ConfigurationError;
pub use doubt::{Doubt, Standing};
pub use encoding::DecodeError;
pub use entry::{Entry, EntryKind};
pub use error::{ProposeError, ReadError, ReconfigureError, Refusal, TransferError};
pub use forwarding::Forwarded;
pub use io::{Input, Output, ReadState, SnapshotRequest};
pub use lease::Lease;
pub use lost_quorum::ForceError;
pub use message::{Message, MessageBody};
pub use old_entries::EntriesRequest;
#[cfg(feature = "planted-bugs")]
pub use planted::Bug;
pub use replica::Raft;
pub use waiters::{Outcome, WaitFor};

use sunstar_base::{Index, NodeId, Term, WallTime};

/// What must survive a crash besides the entries: one atomic record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// Who got this replica's vote in that term. After a restart it may change within the term to an ID that is no
    /// node's, by which [`Raft::new`] counts its starts: store all 64 bits, whatever they are.
    pub vote: Option<NodeId>,
}

/// Where a snapshot stands in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry the snapshot covers.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// That entry's time stamp: stamps never decrease along a log, across a snapshot too.
    pub timestamp: WallTime,
    /// The configuration at that entry.
    pub configuration: Configuration,
}

/// What a replica finds on its disk when it starts.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    /// The hard state; default on first start.
    pub hard_state: HardState,
    /// The snapshot the state machine was restored from; on first start index 0 and the initial configuration.
    pub snapshot: SnapshotMeta,
    /// The entries after the snapshot, without gaps. None if the log's own entry at the snapshot's
    /// index is missing or of another term: that log is older than the snapshot, which may have
    /// been taken before the log's last writes were durable. Nor is anything behind what is damaged.
    pub entries: Vec<Entry>,
    /// What else may have been here and is lost. Kept by the host over restarts, until
    /// `Output::doubt_ended`.
    pub doubt: Option<Doubt>,
}

impl Stored {
    /// An empty disk, new or wiped, in [`Doubt::Blank`]. The group's founders pass its first configuration; a replica
    /// that joins later passes an empty one. A new group elects its first leader once all its voters have met.
    ///
    /// The only voter of a first configuration has nobody to ask, and founds the group again. So once such a group has
    /// other members, a wiped founder must start as one that joins.
    pub fn blank(configuration: Configuration) -> Self {
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        Self { snapshot, doubt: Some(Doubt::Blank), ..Self::default() }
    }
}

/// What this replica is in its current term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleKind {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether an election could be won, without disturbing anyone.
    PreCandidate,
    /// Stands for election.
    Candidate,
    /// Leads the group.
    Leader,
}
