//! The second front door: clients of Redis, served by one core.
//!
//! The problem: they send commands in pipelines of any length, on connections that each have a state
//! of their own, and expect the answers in order; and what they ask must be carried out once, by the
//! group that owns the key, however often leaders change in between. The model:
//!
//! ```text
//!  bytes ─▶ Connection ─RequestParser─▶ Table ─┬─ what concerns connection or server: answered here
//!             ▲   burst                        └─ what concerns keys: a ticket
//!             │                                        │            another node leads: MOVED
//!             └── replies in order ◀── shape ◀─────────┤
//!                                                      ▼
//!                        client::core::Core: one session per group, frames, retries
//!                           │ this node's reactors              │ other nodes
//!                           ▼                                   ▼
//!                     virtual connections                 TCP connections       (both: `door`)
//! ```
//!
//! **Order.** Redis carries out a connection's commands one after another. Here those of a *burst* are
//! under way together: commands that were there together. A read of a slot that the burst also writes
//! travels with the writes (`logged_reads`), or else ends the burst.
//! The next burst begins when every command of the one before has its outcome. Writes of one burst to one
//! group travel in one frame, or in frames of which each is sent when the one before is settled: they happen
//! in their order. So do commands on one slot. Others have no order between them, as in Redis Cluster, whose
//! slots may be on different nodes.
//!
//! **Certainty.** What was given to the `Core` happens at most once. `MOVED` and the other errors that
//! clients answer by sending a command again are said only of commands that did not and will not
//! happen; at the deadline the answer is `-UNCERTAIN outcome unknown`, and no connection is closed
//! instead. Only a command that waits for an element waits on (`blocking`), and what was popped for a client that has left
//! goes back (`handing`, `returns`).
//!
//! **The node.** What concerns all its cores (`CLIENT LIST`, `INFO`, `SLOWLOG`, `CONFIG SET`) is asked of each
//! core's gateway, and answered when all have spoken (`inquiry`).
//!
//! **Copies.** Clients may keep copies of values, and are told when these may have changed (`copies`).
//!
//! **More than a call.** A transaction is queued here and travels as one call (`transaction`). What concerns many
//! slots is an errand of several calls with one reply (`errand`), unless one group has all its keys (`spread`).
//!
//! **Bounds.** A connection holds an incomplete command ([`QUERY_MAX`]), a burst, and what its client
//! has not taken. With a burst under way it is read no further than [`AHEAD_MAX`]; with more than
//! [`REPLIES_MAX`] not taken, its next commands wait.
//!
//! Sources: the documentation of Redis 7.2; "Redis Cluster specification".

mod access;
mod answers;
mod blocking;
mod books;
mod burst;
mod clients;
mod cluster;
mod command;
mod config;
mod connection;
mod connections;
mod copies;
mod data;
mod databases;
mod delivery;
mod door;
mod errand;
mod gateway;
mod graph;
mod handing;
mod hello;
mod help;
mod histogram;
mod info;
mod inquiry;
mod keys;
mod latency;
mod limits;
mod logged_reads;
mod memory;
mod monitor;
mod notes;
mod object;
mod once;
mod parameters;
mod patterns;
mod pause;
mod pubsub;
mod reach;
mod redirection;
mod returns;
mod scripting;
mod server;
mod session;
mod slots;
mod slow_log;
mod spread;
mod statistics;
mod synopsis;
mod table;
#[cfg(test)]
mod tests;
mod tips;
mod tracking;
mod transaction;
mod view;
mod watch;

pub use access::{NativeClient, Screened, catalogue};
pub use connection::{AHEAD_MAX, QUERY_MAX, REPLIES_MAX};
pub use door::{Door, DoorOutput};
pub use gateway::{Gateway, Output, Settings};
pub use inquiry::Message;
pub use statistics::{CommandTotals, Totals};
pub use view::{NodeFigures, NodeView, View};
