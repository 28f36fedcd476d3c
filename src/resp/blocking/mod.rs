//! Blocking commands: waiting, delivering popped elements, and pushing them back if the client has disconnected.

mod pop_delivery;
mod returns;
mod state;
mod waits;

pub(crate) use pop_delivery::release_stored_pop_reply;
pub(crate) use returns::PUSH_BACK_TIMEOUT;
pub(crate) use state::PoppedElementDelivery;
pub(crate) use waits::{
    new_wait, new_wait_id, submit_blocking, unblock, unblock_clients, wait_in_key_queue,
};
