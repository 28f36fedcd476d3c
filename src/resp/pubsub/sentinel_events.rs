//! Messages of the node's own Sentinel. They stay on their core, and are the only ones that reach clients without a login.

use sunstar_base::glob::Budget;
use sunstar_wire::pubsub::Kind;

use super::fanout::GLOB_STEPS_MIN;
use crate::context::Context;
use crate::node::{AcceptingListener, WITHOUT_PASSWORD_SETTING};

/// Sends Sentinel events to this core's subscribers of `channel`. `messages` builds them for each one's listener.
///
/// `is_expected`: whether any client of the cluster uses Sentinel. If none does, a subscriber to `*` receives only
/// messages that clients publish.
pub(crate) fn announce_to_subscribers(
    cx: &mut Context,
    channel: &[u8],
    is_expected: bool,
    messages: impl Fn(&Context, AcceptingListener) -> Vec<String>,
) {
    let (mut budget, mut receivers) = (Budget::default(), Vec::new());
    for state in cx.connections.iter().filter(|it| !it.is_closing) {
        let lacks_login = state.auth.login.is_none();
        let Some(own) = &state.subscriber else { continue };
        if lacks_login && !cx.is_setting_enabled(WITHOUT_PASSWORD_SETTING) {
            continue;
        }
        let mut receive = |pattern| receivers.push((state.id, state.client.listener, pattern));
        if own.subscriptions[Kind::Channel as usize].contains(channel) {
            receive(None);
        }
        for pattern in &own.subscriptions[Kind::Pattern as usize] {
            budget.top_up(GLOB_STEPS_MIN);
            let is_selected = is_expected || lacks_login || pattern != b"*";
            if is_selected && budget.matches(pattern, channel) == Some(true) {
                receive(Some(pattern.clone()));
            }
        }
    }
    for (connection, listener, pattern) in receivers {
        for text in messages(cx, listener).iter().map(String::as_bytes) {
            let state = cx.connections.get_mut(connection).expect("it was found above");
            match &pattern {
                Some(pattern) => state.push_message(&[b"pmessage", pattern, channel], text),
                None => state.push_message(&[b"message", channel], text),
            }
        }
        cx.outbox.connections_to_flush.push(connection);
    }
}
