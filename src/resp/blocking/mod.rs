//! Blocking commands: waiting, delivering popped elements, and pushing them back if the client has disconnected.

mod pop_delivery;
mod returns;
mod state;
mod waits;

pub(crate) use pop_delivery::release_wait_record;
pub(crate) use returns::PUSH_BACK_TIMEOUT;
pub(crate) use state::PopDelivery;
pub(crate) use waits::{
    new_wait, new_wait_id, submit_blocking, unblock, unblock_clients, wait_in_key_queue,
};
