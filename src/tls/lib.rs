//! TLS 1.3 and 1.2 for nodes and clients, by `rustls`.
//!
//! [`NodeTls`] and [`ClientTls`] hold checked certificates. A [`Tunnel`] is one connection's session and does no I/O,
//! so it works with `io_uring`, epoll or any runtime. Sessions are never resumed: a cache would be a lock between
//! cores, and a resumed session would skip the check against certificates that were reloaded since.
//!
//! `webpki` finds certification paths, and `leaf.rs` rewrites the forms that it refuses. `authorities.rs` continues
//! each path through the CA file, and `path.rs` validates it.
//!
//! TLS and plain connections share a port. The shard map has one address per node, so this lets a cluster turn TLS on
//! without changing any address.

mod authorities;
mod certificate;
mod client;
mod constraints;
mod crypto;
mod der_elements;
mod diagnostics;
mod error;
mod key_usage;
mod leaf;
mod names;
mod node;
mod path;
mod pem;
mod signatures;
#[cfg(test)]
mod tests;
mod tunnel;
mod verifier;

pub use client::{ClientTls, host_of};
pub use crypto::crypto_provider;
pub use diagnostics::CertDiagnostics;
pub use error::{TlsError, explain};
pub use node::{CertRequirements, NodeFiles, NodeTls};
pub use tunnel::{HANDSHAKE_BYTE, Stream, Tunnel};
