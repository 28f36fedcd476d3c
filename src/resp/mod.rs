//! The gateway for Redis clients, one per core, without I/O.
//!
//! Clients send pipelines of any length and expect the replies in order. Each command must be executed once, by the group
//! that owns its keys, however often leaders change meanwhile.
//!
//! ```text
//!  bytes ─▶ Connection ─▶ dispatch ─┬─ commands: what concerns connection or node is answered here
//!               ▲                   └─ routing: what concerns keys gets a ticket, or MOVED
//!               │                         │
//!      replies in order ◀── outcomes ── client core: one session per group, frames, retries
//!                                         │ this node's reactors      │ other nodes
//!                                         ▼                           ▼
//!                                    local transport           TCP connections
//! ```
//!
//! | Folders, each importing only those above it | Job |
//! |---|---|
//! | `protocol`, `node`, `plan`, `scripts` | Arguments and reply texts; settings and the view; calls in the making; cached scripts |
//! | `connection`, `stats` | One client's input, burst and replies; counters |
//! | `context` | What all topics share: connections, calls in flight, outputs |
//! | `access`, `node_wide`, `tracking`, `blocking`, `routing`, `pubsub` | The topics, each with its own state |
//! | `gateway.rs`, `commands`, `dispatch` | All of that state; handlers; the entry points |
//!
//! **Order.** Redis carries out a connection's commands one after another. Here those of a *burst* are
//! in flight together: commands that were there together. A read of a slot that the burst also writes
//! travels with the writes (`connection/logged_reads.rs`), or else ends the burst.
//! The next burst begins when every command of the one before has its outcome. Writes of one burst to one
//! group travel in one frame, or in frames of which each is sent when the one before is settled: they happen
//! in their order. So do commands on one slot. Where work across groups is atomic, a burst on several slots is
//! *deferred*, and `routing/sequencer.rs` keeps its order. Elsewhere it has none between slots, as in Redis Cluster.
//!
//! **Certainty.** What was given to the `Core` happens at most once. `MOVED` and the other errors that
//! clients answer by sending a command again are said only of commands that did not and will not
//! happen; at the deadline the answer is `-UNCERTAIN outcome unknown`, and no connection is closed
//! instead. Only a command that waits for an element waits on (`blocking`), and what was popped for a client that has left
//! goes back.
//!
//! **Bounds.** A connection holds an incomplete command, a burst, and what its client has not taken. With a burst in
//! flight it is read no further than [`AHEAD_MAX`]; with more than [`REPLIES_MAX`] not taken, its next commands wait,
//! and it is read on only if it takes nothing (`context/flow.rs`).
//!
//! **Long things** count against one budget (`protocol/budget.rs`), and no turn copies one whole. A long command is
//! collected in the buffer that the client core then sends (`connection/long_command.rs`), calls and replies are made
//! of shared buffers (`protocol/rope.rs`), and a long reply is converted as its client takes it
//! (`connection/long_reply.rs`).
//!
//! Sources: the documentation of Redis 7.4; "Redis Cluster specification".

mod access;
mod blocking;
mod commands;
mod connection;
mod context;
mod dispatch;
mod gateway;
mod node;
mod node_wide;
mod plan;
mod planted;
mod protocol;
mod pubsub;
mod routing;
mod scripts;
mod stats;
#[cfg(test)]
mod tests;
mod tracking;
mod transport;

pub use access::{NativeClient, Screened, catalogue};
pub use commands::{checked_setting, unusable_settings};
pub use connection::{AHEAD_MAX, REPLIES_MAX};
pub use context::{Loading, Message, Output, is_cut_for_buffers};
pub use gateway::Gateway;
pub use node::{NodeFigures, NodeView, Settings, View};
pub use planted::PLANTED_BUGS;
pub use stats::{CommandTotals, CrossTotals, Totals};
pub use transport::{Transport, TransportOutput};
