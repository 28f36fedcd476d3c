//! What `sentinel-without-password` allows: all that a library sends a Sentinel, and nothing that shows or changes data.
//!
//! A subscription without a login is kept out of the tables of Pub/Sub, so it hears only the node's own announcements,
//! whatever its pattern.

use sunstar_base::glob;
use sunstar_commands::{Command, Id};

use crate::connection::Connection;
use crate::context::Context;
use crate::node::{SentinelEvent, WITHOUT_PASSWORD};
use crate::protocol::Args;

/// Subscriptions of a connection without a login, at most, and the bytes of each name.
const SUBSCRIPTIONS_MAX: usize = 32;
const NAME_MAX: usize = 64;

/// Whether a command needs no right, because it only serves to find the master.
pub(super) fn is_discovery(
    cx: &Context,
    state: &Connection,
    called: &'static Command,
    args: Args<'_>,
) -> bool {
    let is_open = match called.id {
        _ if called.container().id == Id::SENTINEL => true,
        // A user's subscription hears what clients publish, so it needs the user's rights.
        _ if state.auth.login.is_some() => false,
        Id::PING | Id::CLIENT_SETNAME | Id::CLIENT_SETINFO | Id::UNSUBSCRIBE | Id::PUNSUBSCRIBE => {
            true
        }
        Id::SUBSCRIBE => may_subscribe(state, args, |name| matches!(name, [b'+' | b'-', ..])),
        Id::PSUBSCRIBE => may_subscribe(state, args, |pattern| {
            SentinelEvent::ALL.iter().any(|event| glob::matches(pattern, event.channel()))
        }),
        _ => false,
    };
    is_open && cx.is_on(WITHOUT_PASSWORD)
}

/// Whether a client without a login may subscribe. One name must be a Sentinel's, or a forgotten password would go unnoticed.
fn may_subscribe(state: &Connection, args: Args<'_>, is_event: impl Fn(&[u8]) -> bool) -> bool {
    state.subscriptions().iter().sum::<usize>() + args.len() - 1 <= SUBSCRIPTIONS_MAX
        && args.from(1).all(|name| name.len() <= NAME_MAX)
        && args.from(1).any(is_event)
}
