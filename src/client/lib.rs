//! The native client: routing, sessions and retries as a sans-I/O state machine, with thin I/O drivers.
//!
//! Use `tokio::Client` (feature `tokio`) in tokio programs, [`blocking::Client`] in threads, and
//! [`asynchronous`] on other runtimes. All three have the same operations.
//!
//! The problem: a command must happen exactly once although leaders fail, connections break and replies are lost, and
//! the caller must learn the outcome with certainty. The model:
//!
//! ```text
//!  submit(ticket, command)                              completion (ticket, outcome)
//!        │                                                        ▲
//!        ▼                                                        │
//!  ┌ core::Core ────────────────────────────────────────────────────────────┐
//!  │ Routing: slot → group      Channel, one per group:                     │
//!  │                              staged ─seal→ in flight ─reply→ settled   │
//!  │                              session, sequences, target, back-off      │
//!  │ Link, one per core that leads groups: frames out, frames in            │
//!  └────────────────────────────────────────────────────────────────────────┘
//!        │ Connect, Send, Close            ▲ connected, bytes, closed, time
//!        ▼                                 │
//!      blocking (epoll over std sockets)  ·  tokio  ·  asynchronous (futures-io, any runtime)
//! ```
//!
//! All commands submitted for one group between two polls are sent as one frame, and the frames for all groups that are
//! led on one core as one write, so batches grow by themselves under load. A frame's bytes are kept until it completes,
//! and a retry resends them with the same session and sequence numbers, so that the group answers a duplicate with the
//! first result.
//!
//! A group that is asked for a slot it does not serve names the owner. The command is forwarded with a new sequence
//! number in the other group's session, while the newer map is fetched. That is safe because a sequence number is
//! decided by the log of the one group that it was sent to: an attempt with an unknown outcome is resolved there first,
//! and `WrongSlot` is remembered there with the number, so that no delayed copy of the frame can execute if the slot
//! moves back. Only commands for a migrating slot wait for the migration.
//!
//! A command or a reply too large for one frame is sent in pieces (`core/machine/transfers.rs`). Each piece has the
//! whole `operation_timeout`, and the command is executed once, when all have arrived.
//!
//! Commands outstanding at the same time are unordered, even on the same key: a later one may be answered while an
//! earlier one is retried or forwarded. Wait for one before submitting another that must come later.
//!
//! The client does not wait a whole `request_timeout` for a silent leader. After 100 ms plus twice the group's usual
//! latency, it asks the other members who leads, and resends the frame as soon as they name a new leader.
//!
//! In a transaction, a failed read ends the attempt even if the closure ignores it, unless it is an error of the command
//! itself, such as `WrongType`. A pop does not wait there. `RENAME` and commands that combine values copy whole values if
//! their keys are in different slots. A commit across slots can lock any key, so its user needs all commands and keys.
//!
//! If a write has run and its long reply cannot be fetched, its outcome is `Unknown`. The `Reply` of `call` and `query`
//! has a score as `Bulk` and a set as `Array`. To pipeline typed requests, submit their `command()`, and pass each answer
//! to their `result`.
//!
//! [`core`] sees no socket, clock or thread: the same calls give the same actions.

// Imports point one way: `api ← core ← drivers`.
pub(crate) mod api;
pub mod core;
pub(crate) mod drivers;

pub use api::transaction::{Committed, TransactionError};
pub use api::{
    Access, Answer, Applied, At, ClientError, Command, CommandError, Completion, Credentials,
    Doubt, Effect, Evidence, Multi, MultiAnswer, Options, Outcome, Place, Rejection, Reply,
    collections,
};
#[cfg(feature = "tokio")]
pub use drivers::tokio;
pub use drivers::{asynchronous, blocking};
pub use sunstar_base::ClusterId;
#[cfg(feature = "tls")]
#[doc(inline)]
pub use sunstar_tls::{ClientTls, TlsError};
