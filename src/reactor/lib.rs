//! All server logic of one core, as a state machine without I/O.
//!
//! A [`Reactor`] hosts the replicas of one core: Raft, state machines, sessions, the log's
//! bookkeeping, routing. It sees no socket, file, clock, thread or runtime; the same type runs under
//! `io` and under a test or simulator in one thread.
//!
//! # How to drive it
//! - *Inputs*: [`Reactor::step`], any number of times: each call handles one [`Input`], cheaply.
//! - *Outputs*: [`Reactor::finish_turn`] ends an event-loop turn: requests are proposed, replicated, made durable,
//!   applied and answered together; the [`Effects`] are to be performed, in any order.
//! - *Queries*: [`Reactor::deadline`], [`Reactor::status`], [`Reactor::is_quiescent`].
//!
//! ```text
//!            step × n                         finish_turn
//! inputs ──────────────▶ queues, Raft ──────────────────────────▶ effects
//!                        reads gathered      one entry per group
//!                                            one log write for all groups
//!                                            one frame per peer core
//!                                            one buffer per connection
//! ```
//!
//! Each turn is one batch: the inputs that arrive while its effects are performed form the next turn. While the log has
//! as many writes in flight as it may, commands wait in their queues, so batches grow by themselves under load. On a
//! core that is short of CPU time, small requests also wait for a batching tick that all cores share
//! (`state/clients/batch_timer.rs`).
//!
//! # Determinism
//! Same configuration, same recovered state, same inputs at the same times: same effects, byte for byte. Nothing
//! iterates a hash map, nothing reads a clock; all randomness comes from the seed.
//!
//! # Layout
//! Imports point down:
//!
//! ```text
//!  turn                      the Reactor: it owns all below, and calls the topics in the order of a turn
//!  clients … time, recovery  the topics, one folder each, in the order of `tests/architecture/folders.rs`
//!  host                      the replicas of a core, in tables
//!  replica, core.rs          one replica; what all replicas share
//!  state, pubsub, peers      what those two hold, by topic
//!  messages, convert         messages to other cores and nodes
//! ```
//!
//! A topic's `mod.rs` explains it. Its state in a `Replica` or the `CoreState` is in `state`, under the topic's name. State
//! that only the topic needs is private to its folder, and the [`Reactor`] passes it in.

mod admin;
mod agreement;
mod backups;
mod clients;
mod config;
mod convert;
mod core;
mod effects;
mod host;
mod images;
mod input;
mod leadership;
mod master;
mod members;
mod memory;
mod merging;
mod messages;
mod movement;
mod peers;
mod pubsub;
mod recovery;
mod replica;
mod snapshots;
mod state;
mod status;
mod storage;
mod time;
mod turn;
mod users;

pub use config::{ReactorConfig, RecoverError};
/// Encoding and decoding of shard maps, and of the shard master's commands and answers.
pub use convert::map as map_bytes;
pub use effects::{
    AdminAnswer, AdminOutcome, CloseConnection, CoreMessage, CoreSend, CreateSegment, Effects,
    LogRead, LogWrite, PeerSend, RepliesForGateway, Reply, ShardMapWrite, SnapshotWrite,
};
pub use input::Input;
pub use messages::admin::{
    GroupAnswer, GroupError, GroupMembers, GroupOperation, GroupRefusal, MemberProgress,
};
pub use messages::lanes::{LaneMessage, LaneStatus};
pub use messages::location::GroupLocation;
pub use messages::master::{
    ChangePreview, GroupPlacement, GroupProgress, MapHistoryEntry, MasterRequest, NodePlacement,
    PlacementAnswer, PlacementOperation, PlacementView,
};
pub use messages::memory::MemoryMessage;
pub use messages::users::UsersUpdate;
pub use recovery::Recovered;
pub use recovery::lost_quorum::{OfflineCore, SurvivingReplica, VoterOverride};
pub use recovery::summaries::payload_memory_budget;
pub use state::catching_up::ReplayProgress;
pub use state::clients::locality::SlotLocalityStats;
pub use state::current_entry::EntryBeingApplied;
pub use state::memory::ram::{RamLevel, RamUsage};
#[doc(hidden)]
pub use state::movement::lone_group::{Decision, LoneGroup};
pub use state::skipping::{LoggedCommandId, ParseCommandIdError};
pub use state::snapshots::stream::{LoadedSnapshot, SnapshotLoader};
pub use status::readiness::readiness_replicas;
pub use status::usage::{CoreUsage, KeyUsage, SlotUsage};
pub use status::{CoreMemoryStats, CoreStatus, GroupStatus, HashMismatchStatus, ReplicaView};
pub use sunstar_kv::{BlockSelector, HeapBlock, Relocation};
pub use turn::Reactor;
pub use turn::relocating::DefragCursor;
