//! Restarting a replica, and recovering from a lost disk or a lost majority.

mod doubt;
mod lost_quorum;
mod request_ids;
mod start;
mod unloaded;

pub use lost_quorum::ForceError;
