//! Connects the protocol to its storage, transport, clock and callers, on any runtime.
//!
//! Callers put requests into a mailbox and get futures. One future, `turns::run_event_loop`, owns the protocol and the
//! parts. So no call can re-enter the protocol, not even one from within a state machine.

pub(crate) mod events;
pub(crate) mod exports;
pub(crate) mod handle;
pub(crate) mod host;
mod jobs;
mod mailbox;
mod on_disk;
mod records;
pub(crate) mod remote_calls;
pub(crate) mod server;
pub(crate) mod shared_machine;
mod startup;
mod trail;
mod turns;
