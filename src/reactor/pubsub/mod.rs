//! Carries Pub/Sub messages between the gateways of all cores and nodes, outside the log.
//!
//! Owns the core's `broker` and what each replica publishes (`events`). Delivers `Effects::pubsub` to the gateway,
//! which has the subscribers.
//!
//! ```text
//!  gateway ──▶ broker ─┬─▶ its gateway
//!                      ├─▶ the node's other brokers ──▶ their gateways
//!                      └─▶ one broker of each other node ──▶ the gateways there, likewise
//! ```
//!
//! Acknowledgements return along the same arrows, with the number of receivers. A publisher waits for them, so it cannot
//! outrun the cluster. A message skips the cores that have said that they have no client (`Request::SetListening`). It skips no
//! node: one that is cut off or has restarted could not announce a new subscriber, who would miss messages unnoticed.
//!
//! Nobody waits for a node that is down. Its requests are kept for a while, because it may already have subscribers when
//! the failure detector still calls it down. If they are dropped, it is told so.

pub(crate) mod broker;
pub(crate) mod events;
pub(crate) mod routes;
mod stream;
#[cfg(test)]
mod tests;
