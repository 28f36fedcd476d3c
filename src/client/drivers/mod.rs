//! Sockets, clocks and waiting around the core: one client for threads, one for tokio, one for other runtimes.

pub mod asynchronous;
pub mod blocking;
mod clock;
mod lifecycle;
mod machine;
mod operations;
#[cfg(feature = "tokio")]
pub mod tokio;
mod transactions;
mod transport;
