//! Blocking commands: the wait, the handover of its elements, and their return if the client has left.

mod handover;
mod returns;
mod state;
mod waits;

pub(crate) use handover::release_record;
pub(crate) use returns::RETURN_TIMEOUT;
pub(crate) use state::Blocking;
pub(crate) use waits::{block, join, new_name, unblock, unblock_clients, wait_of};
