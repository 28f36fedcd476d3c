//! Sends requests to running nodes: for `ctl`, backups and imports, and for a node that is about to join them.
//!
//! ```text
//! master ─▶ cluster_id, status, admin_request ─▶ http ─▶ connection
//! ```

pub mod admin_request;
pub mod client_port;
mod cluster_id;
pub mod connection;
pub mod http;
pub mod master;
pub mod status;
