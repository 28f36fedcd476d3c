//! Clients' requests, from the frame that arrives to the reply that leaves.

pub(crate) mod answers;
mod changes;
mod no_room;
pub(crate) mod proposed;
pub(crate) mod queue;
pub(crate) mod reads;
pub(crate) mod replies;
mod requests;
mod routing;
