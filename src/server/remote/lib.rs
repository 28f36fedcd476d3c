//! Sends requests to running nodes: for `ctl`, backups and imports, and for a node that is about to join them.
//!
//! ```text
//! master ─▶ identity, status, asking ─▶ http ─▶ connection
//! ```

pub mod asking;
pub mod client_port;
pub mod connection;
pub mod http;
mod identity;
pub mod master;
pub mod status;
pub mod version;
