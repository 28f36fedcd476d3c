//! One core's whole machine, without I/O.
//!
//! A [`Reactor`] hosts the replicas of one core: Raft, state machines, sessions, the log's
//! bookkeeping, routing. It sees no socket, file, clock, thread or runtime; the same type runs under
//! `io` and under a test or simulator in one thread.
//!
//! # How to drive it
//! - *Inputs*: [`Reactor::step`], any number of times: each takes one [`Input`] in, cheaply.
//! - *Outputs*: [`Reactor::finish_turn`] ends the turn: what came in is proposed, replicated, made
//!   durable, applied and answered together; the [`Effects`] are to be performed, in any order.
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
//! Batching is the turn: what arrives while the effects of one turn are performed forms the next.
//! While the log has as many writes in flight as it may, commands wait in their queues, so batches
//! grow by themselves under load.
//!
//! # Determinism
//! Same configuration, same recovered state, same inputs at the same times: same effects, byte for
//! byte. Nothing iterates a hash map, nothing reads a clock; what is random comes from the seed.
//!
//! # Layout
//! Each topic has a folder, whose `mod.rs` explains it. Its functions take the replicas' tables (`host`), their `core`
//! or the topic's own state. Only `turn` knows the [`Reactor`].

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
mod movement;
mod peers;
mod pubsub;
mod recovery;
mod replica;
mod snapshots;
mod status;
mod storage;
mod time;
mod turn;
mod users;

pub use admin::words::{
    GroupAnswer, GroupMembers, GroupOperation, GroupReason, GroupRefusal, MemberProgress,
};
pub use config::{ReactorConfig, RecoverError, Recovered};
/// The bytes of maps, and of the shard master's words.
pub use convert::map as map_bytes;
pub use effects::{
    AdminAnswer, AdminOutcome, Close, CoreMessage, CoreSend, Effects, LocalReplies, LogRead,
    LogWrite, MapWrite, PeerSend, PrepareSegment, Reply, SnapshotWrite,
};
pub use input::Input;
pub use master::words::{
    EpochView, GroupPlacement, GroupProgress, MasterRequest, NodePlacement, PlacementAnswer,
    PlacementOperation, PlacementView,
};
pub use members::directory::Whereabouts;
pub use memory::bank::MemoryWord;
pub use merging::words::LaneWord;
pub use recovery::lost_quorum::{Forcing, Offline, Survivor};
pub use snapshots::stream::{LoadedSnapshot, SnapshotLoader};
pub use status::{CoreStatus, DifferenceStatus, GroupStatus, LaneStatus, MemoryView, ReplicaView};
pub use turn::Reactor;
pub use users::state::UsersWord;
