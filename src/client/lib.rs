//! The native client: routing, sessions and retries as a pure machine, with thin drivers around it.
//!
//! Use `tokio::Client` (feature `tokio`) in tokio programs, [`blocking::Client`] in threads, and
//! [`asynchronous`] on other runtimes. All three have the same operations.
//!
//! The problem: a command must happen exactly once although leaders fail, connections break and
//! replies are lost, and the caller must learn with certainty what became of it. The model:
//!
//! ```text
//!  submit(ticket, command)                              completion (ticket, outcome)
//!        │                                                        ▲
//!        ▼                                                        │
//!  ┌ core::Core ───────────────────────────────────────────────────────────┐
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
//! Whatever was submitted for one group between two polls travels as one frame, and the frames for all
//! groups that are led on one core as one write, so batches grow by themselves under load. A frame's
//! bytes are kept until it is settled and are what is sent again: the same session and sequences, so
//! that the group answers a repetition with the first result.
//!
//! A group that is asked for a slot it does not serve says who does: the command is sent on, under a
//! new number in the other group's session, while the newer map is fetched. That is safe, for a
//! number is decided by the log of the one group that it was sent to: an attempt of unknown fate is
//! settled there first, and `WrongSlot` is remembered there with the number, so that no copy of the
//! frame still on its way can happen once the slot is back. While a slot is on its way its commands
//! wait, others do not.
//!
//! A command or a reply that no frame can hold travels in pieces (`core/machine/transfers.rs`). Each piece has the whole
//! `operation_timeout`, and the command is executed once, when all have arrived.
//!
//! Commands outstanding at the same time have no order among each other, of the same key neither: a
//! later one may be answered while an earlier one is sent again or on. Wait for one before submitting
//! another that must come later.
//!
//! [`core`] sees no socket, clock or thread: the same calls give the same actions.

// Imports point one way: `api ← core ← drivers`.
pub(crate) mod api;
pub mod core;
pub(crate) mod drivers;

#[doc(hidden)]
pub use self::core::PLANTED_BUGS;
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

/// The coordinator of transactions, under the names that it was released with.
#[doc(hidden)]
pub mod crossing {
    pub use sunstar_txn::coordinator::{
        Buffer, Coordinator as Crossing, Event, Failure, Host, Told,
    };
}
