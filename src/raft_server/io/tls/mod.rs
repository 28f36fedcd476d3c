//! Mutual TLS for the built-in TCP transport. `sunstar_tls` verifies certificates and implements TLS sessions.
//!
//! Each end's certificate must be valid when the connection begins, come from an authority in the other end's file, and
//! name the host in the address that it advertises. The accepting end's must also match the address that was dialled.
//! Ports are not compared.

mod config;
mod renewal;
mod session;

pub use config::TlsConfig;
pub(super) use renewal::Certificates;
pub(super) use session::Session;
