//! Restarting a replica, and recovering from a lost disk or a lost majority.

mod data_loss;
mod lazy_payloads;
mod lost_quorum;
mod request_ids;
mod start;

pub use lost_quorum::ForceError;
