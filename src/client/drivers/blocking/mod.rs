//! The client for programs with threads: each call waits for its outcome.
//!
//! `submit` and `wait` pipeline: many commands may be outstanding, in any number of groups.
//!
//! ```no_run
//! # mod sunstar { pub use sunstar_client as client; }
//! use sunstar::client::{Options, blocking::Client};
//!
//! let mut client = Client::connect(&["127.0.0.1:7400"], Options::default())?;
//! client.put(b"greeting", b"hello")?;
//! let length = client.append(b"greeting", b", world")?.value;
//! assert_eq!(length, 12);
//! assert_eq!(client.get(b"greeting")?.value.as_deref(), Some(&b"hello, world"[..]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod client;
mod sockets;
#[cfg(test)]
mod tests;
mod transaction;

pub use super::clock::Clock;
pub use super::lifecycle::ConnectError;
pub use super::machine::Machine;
pub use client::{Client, Ticket};
pub use sockets::{Readiness, Sockets};
pub use transaction::Transaction;
