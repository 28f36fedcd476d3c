//! Pub/Sub for one core's clients.
//!
//! Subscriptions exist only in their core's gateway (`subscriptions`). A command that concerns others is submitted to
//! the reactor's broker (`requests`), which has every gateway serve it (`serving`), this one included. A core stores
//! a message once for all its subscribers (`fanout`). Messages skip the cores that have no client (`listening`).
//! For scripts, each core also knows how many subscribers the whole node has (`audience`).

mod audience;
mod fanout;
mod held_replies;
mod listening;
mod notifications;
mod reassembly;
mod requests;
mod sentinel_events;
mod serving;
mod state;
mod subscriptions;
mod waiter;

pub(crate) use notifications::{event_letters, format_event_classes, parse_event_classes};
pub(crate) use sentinel_events::announce_to_subscribers;
pub(crate) use state::{PubSub, ServedBatch};
pub(crate) use subscriptions::{UNSUBSCRIBE_NAMES, route_shard_channels};
pub(crate) use waiter::ReplyFormat;
