//! Mutual TLS for the bundled transport. `sunstar_tls` verifies certificates and has the sessions.

mod config;
mod renewal;
mod session;

pub use config::TlsConfig;
pub(super) use renewal::Certificates;
pub(super) use session::Session;
