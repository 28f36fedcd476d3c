//! The setting `notify-keyspace-events`, which holds for the whole cluster.

use sunstar_base::Slot;
use sunstar_wire::pubsub::{Notifications, Request};

use super::state::PubSub;
use crate::context::Context;
use crate::node::View;
use crate::node_wide::Inquiries;

/// The classes of keyspace events that the letter `A` stands for.
const ALL: &str = "g$lshzxetd";

/// The letters that `A` does not include, in the order of `CONFIG GET`.
const OTHERS: &str = "nKEm";

/// Parses the setting into [`Notifications::letters`].
pub(crate) fn letters_of(text: &str) -> Result<u128, &'static str> {
    text.chars().try_fold(0, |letters, letter| match letter {
        'A' => Ok(letters | letters_of(ALL)?),
        _ if ALL.contains(letter) || OTHERS.contains(letter) => {
            Ok(letters | 1 << u32::from(letter))
        }
        _ => Err("Invalid event class character. Use 'Ag$lshzxeKEtmdn'."),
    })
}

pub(crate) fn text_of(setting: Notifications) -> String {
    each_letter(setting.letters).replace(ALL, "A")
}

/// The letters of the classes of keyspace events, without the abbreviation `A`.
pub(crate) fn each_letter(letters: u128) -> String {
    ALL.chars().chain(OTHERS.chars()).filter(|&it| letters >> u32::from(it) & 1 == 1).collect()
}

/// Whether a message is the event of a key that cluster clients look for at another node.
///
/// They subscribe on every node, so they would hear an event several times if it is sent to all nodes for plain clients.
pub(super) fn is_foreign_event(view: &View, channel: &[u8], message: &[u8]) -> bool {
    let key = if channel.starts_with(b"__keyspace@") {
        channel.splitn(2, |&byte| byte == b':').nth(1)
    } else {
        channel.starts_with(b"__keyevent@").then_some(message)
    };
    key.is_some_and(|key| view.primary(view.group_of(Slot::of_key(key))) != Some(view.node))
}

impl PubSub {
    /// Changes the setting on all nodes, before cluster version 5. The inquiry that was asked last, that of `CONFIG SET`, waits for it.
    pub(crate) fn set_notifications(
        &mut self,
        cx: &mut Context,
        inquiries: &mut Inquiries,
        letters: u128,
    ) {
        let stamp = cx.wall_time().0.max(self.notifications.stamp.saturating_add(1));
        let request =
            Request::Configure(Notifications { stamp, letters, spread: cx.listeners.has_plain() });
        self.query_first(cx, inquiries, request.into());
    }
}
