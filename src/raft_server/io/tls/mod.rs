//! Mutual TLS for the built-in TCP transport. `sunstar_tls` verifies certificates and implements TLS sessions.

mod config;
mod renewal;
mod session;

pub use config::TlsConfig;
pub(super) use renewal::Certificates;
pub(super) use session::Session;
