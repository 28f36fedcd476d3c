//! Client tracking: records which clients have read which keys, and sends invalidations when those may have changed.

mod barriers;
mod broadcast;
mod readers;
mod redirect;
mod tracker;

pub(crate) use barriers::InvalidationBarriers;
pub(crate) use redirect::{is_target_found, mark_redirect_broken};
pub(crate) use tracker::{KeyTracker, record_command_executed, record_write};
