//! TLS 1.3 and 1.2 for nodes and clients, by `rustls`.
//!
//! [`NodeTls`] and [`ClientTls`] hold checked certificates. A [`Tunnel`] is one connection's session and does no I/O, so
//! it fits a ring, an epoll and any runtime. Sessions are never resumed: a cache would be a lock between cores, and a
//! resumed session would skip the check against certificates that were reloaded since.

mod client;
mod error;
mod node;
mod pem;
#[cfg(test)]
mod tests;
mod tunnel;

pub use client::{ClientTls, host_of};
pub use error::{TlsError, explain};
pub use node::{NodeFiles, NodeTls};
pub use pem::provider;
pub use tunnel::{HANDSHAKE_BYTE, Stream, Tunnel};
