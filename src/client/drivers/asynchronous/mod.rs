//! The client for asynchronous programs, on any single-threaded runtime.
//!
//! `connect` returns a `Client`, whose methods are futures, and a `Driver`, a future to be spawned beside them that
//! performs the I/O and runs the timers. The runtime supplies streams with the `futures-io` traits, a clock and a timer
//! (`Runtime`). Clients are cheap to clone; when the last is dropped the driver closes its sessions and ends.
//!
//! Client and driver share one thread (`!Send`): a thread-per-core program has a client per core.

mod client;
#[cfg(test)]
mod tests;
mod transaction;

pub use client::{Client, Driver, Execution, LocalFuture, Runtime, connect};
pub use transaction::Transaction;
