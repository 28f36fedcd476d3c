//! The Raft library: replicates a log, pure and deterministic, usable alone.
//!
//! # Problem
//! Several replicas must agree on one sequence of commands and never lose it, although messages are lost, reordered
//! and duplicated, and replicas crash and restart with only the contents of their disks.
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
//! - *Inputs*: [`Raft::step`] takes an [`Input`]. Methods such as [`Raft::submit`], [`Raft::propose`] and
//!   [`Raft::read`] start a client's request.
//! - *Outputs*: each input appends to an [`Output`], which the host performs.
//! - *Queries*: [`Raft::deadline`] returns when the next tick is due. Queries change no state.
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
//!    and reports that with [`Input::Compacted`], [`Input::SnapshotInstalled`] and related inputs. Just
//!    before it loads one, it calls [`Raft::snapshot_offered`] and asks [`Raft::wants_snapshot`].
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
//! Three in-memory replicas of a list of words. One follower submits a command, another serves a linearizable read,
//! the leader crashes and restarts, and a disk is wiped.
//!
#![doc = concat!("```\n", include_str!("../../docs/examples/raft_group.rs"), "```")]
//!
//! [`Time`]: sunstar_base::Time
//! [`WallTime`]: sunstar_base::WallTime
//!
//! # Safety
//! The source marks each safety rule with "Rule:", and says what breaks without it.
//!
//! | property (Raft, figure 3) | enforced in |
//! |---|---|
//! | Election Safety: at most one leader per term | `elections/voting.rs`, `membership/reconfiguration.rs` |
//! | Leader Append-Only, and Log Matching | `replication/follower.rs` |
//! | Leader Completeness: a leader has every committed entry | `elections/voting.rs`, `replication/leader.rs` |
//! | State Machine Safety: all replicas apply the same entries | `state/log.rs` |
//!
//! A replica asserts, in constant time, that its own messages and writes obey the rules. It silently drops a peer's message
//! that breaks one, so without the sender's assertion a bug would show only as a follower that never catches up.
//!
//! # Source layout
//! `types` holds the public data types, and `state` a replica's data structures. `elections`, `replication`,
//! `membership`, `reads` and `recovery` each implement one part of the protocol as methods of [`Raft`]. Start
//! reading at `step.rs`, which dispatches every input to them.
//!
//! # Sources
//! Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm* (extended version):
//! "Raft". Ongaro, *Consensus: Bridging Theory and Practice*: "thesis". Numbers such as etcd#7331
//! name public issues of implementations whose mistakes are avoided here; "raft#" is etcd-io/raft.
//!
//! # Deliberately absent
//! Frames and checksums. Threads, retries, connections. More than one group:
//! a host runs as many replicas as it likes and merges their outputs.

mod elections;
#[doc(hidden)]
pub mod hosting;
mod membership;
mod reads;
mod recovery;
mod replication;
pub(crate) mod state;
mod step;
mod timers;
pub(crate) mod types;

pub use recovery::ForceError;
pub use state::Raft;
pub use types::{
    Configuration, ConfigurationError, DecodeError, Doubt, EntriesRequest, Entry, EntryKind,
    Forwarded, HardState, Input, Lease, Message, MessageBody, Outcome, Output, ProposeError,
    RaftConfig, ReadError, ReadState, ReconfigureError, Refusal, RoleKind, SnapshotMeta,
    SnapshotRequest, Standing, Stored, TransferError, WaitFor,
};

/// Runs the code of `docs/raft-core.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/raft-core.md")]
struct RaftGuideDoctests;
