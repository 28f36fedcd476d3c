//! The commands that `sentinel-without-password` allows: those that libraries send to a Sentinel. None accesses data.
//!
//! An unauthenticated subscription is kept out of the Pub/Sub tables, so it receives only the node's own announcements,
//! whatever its pattern.

use sunstar_base::glob;
use sunstar_commands::{Command, Id};

use crate::connection::Connection;
use crate::context::Context;
use crate::node::{SentinelEvent, WITHOUT_PASSWORD_SETTING};
use crate::protocol::Args;

/// The limits for an unauthenticated connection: its number of subscriptions, and the length of each name.
const ANONYMOUS_SUBSCRIPTIONS_MAX: usize = 32;
const ANONYMOUS_CHANNEL_NAME_MAX: usize = 64;

/// Whether a command needs no permission, because it only serves to find the master.
pub(super) fn is_discovery_command(
    cx: &Context,
    state: &Connection,
    command: &'static Command,
    args: Args<'_>,
) -> bool {
    let is_open = match command.id {
        _ if command.container().id == Id::SENTINEL => true,
        // Logged-in clients get no exemption: their subscriptions receive real messages, so their ACLs must be checked.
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
    is_open && cx.is_setting_enabled(WITHOUT_PASSWORD_SETTING)
}

/// Whether a client may subscribe without logging in. One channel must be a Sentinel's, so that an ordinary subscriber
/// that lacks its password gets an error.
fn may_subscribe(state: &Connection, args: Args<'_>, is_event: impl Fn(&[u8]) -> bool) -> bool {
    state.subscription_counts().iter().sum::<usize>() + args.len() - 1
        <= ANONYMOUS_SUBSCRIPTIONS_MAX
        && args.iter_from(1).all(|name| name.len() <= ANONYMOUS_CHANNEL_NAME_MAX)
        && args.iter_from(1).any(is_event)
}
