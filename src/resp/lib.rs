//! The gateway for Redis clients, one per core, without I/O.
//!
//! Clients send pipelines of any length and expect the replies in order. Each command must be executed once, by the group
//! that owns its keys, however often leaders change meanwhile.
//!
//! ```text
//!  bytes ─▶ Connection ─▶ dispatch ─┬─ commands: answers commands about the connection or node
//!               ▲                   └─ plan: the planner chooses a route for commands on keys
//!               │                         │ routing: sends the route's calls
//!      replies in order ◀── outcomes ── client core: one session per group, frames, retries
//!                                         │ this node's reactors      │ other nodes
//!                                         ▼                           ▼
//!                                    local transport           TCP connections
//! ```
//!
//! | Folders, each importing only those above it | Job |
//! |---|---|
//! | `protocol`, `node`, `plan`, `scripts` | Arguments and reply texts; settings and the view; the planner and its routes; cached scripts |
//! | `connection`, `stats` | One client's input, batch, queue and replies; counters |
//! | `context` | State shared by all subsystems: connections, calls in flight, outputs |
//! | `access`, `node_wide`, `tracking`, `blocking`, `feeds`, `routing`, `pubsub` | The subsystems, each with its own state |
//! | `gateway.rs`, `commands`, `dispatch` | All of that state; handlers; the entry points |
//!
//! **Routes.** `plan/planner.rs` decides how a command on keys reaches its groups. Its table shows the route of each kind of work.
//! A batch of plain reads of a group that this node leads leaves the client core out (`dispatch/fast_path.rs`).
//!
//! **Order.** Redis executes a connection's commands one after another. Here the commands that arrive together are in flight
//! together, as a *batch*. A read of a slot that the batch also writes travels with the writes (`connection/logged_reads.rs`), or
//! else ends the batch. The next batch begins when every command of the last one has its outcome. A batch's writes to one group
//! travel in one frame, or in frames of which each is sent when the last one is settled, so they keep their order. Where work
//! across groups is atomic, a batch for several groups is a *locked batch* or shares one commit, and keeps its order too.
//! Elsewhere it has no order between slots, as in Redis Cluster. Commands that cannot go yet wait in `connection/queue.rs`.
//!
//! **Certainty.** A call that was given to the client core runs at most once, and its failure is an enum until it reaches the
//! socket (`protocol/failure.rs`). `MOVED` and the other errors after which clients retry are only for commands that did not and
//! will not run. At its deadline a write is answered `-UNCERTAIN outcome unknown`, and no connection is closed instead. Only a
//! command that waits for an element waits on (`blocking`), and an element that was popped for a client that has left goes back.
//!
//! **Bounds.** A connection holds an incomplete command, a batch, and the replies that its client has not read. With a
//! batch in flight it is read no further than [`READ_AHEAD_MAX`]; with more than [`UNREAD_MAX`] unread, its next commands
//! wait, and reading continues only if the client reads nothing (`context/flow.rs`). A blocked client is read on, to the disk
//! if need be (`context/spooling.rs`).
//!
//! **Long commands and replies** count against the core's [`Pool`](sunstar_pool::Pool), as all buffers do, and no turn copies one whole. A long
//! command is collected in the buffer that the client core then sends (`connection/long_command.rs`), calls and replies
//! are made of shared buffers (`protocol/rope.rs`), and a long reply is converted as its client takes it
//! (`connection/long_reply.rs`).
//!
//! Sources: the documentation of Redis 7.4; "Redis Cluster specification".

mod access;
mod blocking;
mod commands;
mod connection;
mod context;
mod dispatch;
mod feeds;
mod gateway;
mod node;
mod node_wide;
mod plan;
mod protocol;
mod pubsub;
mod routing;
mod scripts;
mod stats;
#[cfg(test)]
mod tests;
mod tracking;
mod transport;

pub use access::{FrameDecision, NativeClient, has_subcommands};
pub use commands::{DefragSettings, invalid_settings, validate_setting};
pub use connection::{READ_AHEAD_MAX, UNREAD_MAX};
pub use context::{DropReason, LoadingProgress, Message, Output};
pub use gateway::Gateway;
pub use node::{NodeStats, NodeView, Settings, TopologyView};
pub use stats::{CommandTotals, CrossGroupTotals, DefragStats, GatewayTotals};
pub use transport::{Transport, TransportOutput};
