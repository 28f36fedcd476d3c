//! The client for tokio programs (feature `tokio`).
//!
//! ```no_run
//! # mod sunstar { pub use sunstar_client as client; }
//! use sunstar::client::{Options, tokio::Client};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let client = Client::connect(&["127.0.0.1:7400"], Options::default()).await?;
//!     client.put(b"greeting", b"hello").await?;
//!     println!("{:?}", client.get(b"greeting").await?.value);
//!     client.close().await;
//!     Ok(())
//! }
//! ```
//!
//! A [`Client`] is a handle to one background task, which owns the connections and sessions. Clones
//! send their commands to that task through a queue, so commands of many tasks share frames.
//!
//! # Cancellation
//! Any future may be dropped at any time without affecting other commands. That discards the outcome,
//! not the command: once submitted, it is still retried, and executed at most once. To bound a call
//! and learn its outcome, use
//! [`Options::with_operation_timeout`](crate::api::Options::with_operation_timeout) rather than `tokio::time::timeout`.

mod client;
mod connection;
mod driver;
mod transaction;

pub use super::blocking::ConnectError;
pub use client::{Client, Execution};
pub use transaction::Transaction;
