//! A core's loop: one thread and one ring. On `io_uring`, a turn takes one system call.
//!
//! ```text
//!   ┌─▶ submit sends, log writes and wake-ups, and wait                     waiting.rs
//!   │   do the chores that are due, such as the tick                        agenda.rs
//!   │   take received bytes, durable writes, cross-core messages            turn.rs, receiving.rs
//!   │   reactor.step × n, reactor.finish_turn
//!   └── queue its effects                                                   sending.rs
//! ```
//!
//! The thread waits in one place only, and never while it has work. Connections are plain state in a table
//! (`sockets.rs`). Rare events, such as new connections, come through one epoll that the ring polls (`listeners.rs`).
//!
//! Any core accepts a client; its handshake names a group, and the socket moves to that group's core. Core 0 accepts
//! nodes and administrators.

mod abandoned_txns;
mod admin_state;
mod administration;
mod agenda;
mod authentication;
mod backpressure;
mod balancer;
mod batcher;
mod clients;
mod contention;
mod core;
mod defrag_policy;
mod defrag_state;
mod defragmenting;
mod descriptors;
mod dialling;
mod encryption;
mod keeper;
mod listeners;
mod mesh;
mod mesh_message;
mod metric_counters;
mod peers;
mod purge_policy;
mod ram;
mod rdb_downloads;
mod receiving;
mod replaying;
mod resp;
mod resp_listener;
mod role;
mod sending;
mod shared;
mod socket;
mod sockets;
mod stop_progress;
mod stopping;
mod ticks;
mod turn;
mod users;
mod waiting;

pub(super) use self::core::{CoreLoop, CoreParts};
pub(super) use listeners::Listeners;
pub(super) use mesh::{CoreMesh, CoreWaker, connect_cores};
pub(super) use shared::StateSharedByCores;
pub(super) use stopping::SHUTDOWN_TIME_MAX;
