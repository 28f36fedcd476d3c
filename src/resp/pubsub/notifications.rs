//! The setting `notify-keyspace-events`, which holds for the whole cluster.

use sunstar_base::Slot;
use sunstar_wire::pubsub::KeyspaceEventsConfig;

use crate::node::TopologyView;

/// The classes of keyspace events that the letter `A` stands for.
const ALL_EVENTS: &str = "g$lshzxetd";

/// The letters that `A` does not include, in the order of `CONFIG GET`.
const EXTRA_EVENT_LETTERS: &str = "nKEm";

/// Parses the setting into [`KeyspaceEventsConfig::classes`].
pub(crate) fn parse_event_classes(text: &str) -> Result<u128, &'static str> {
    let is_class =
        |letter: char| ALL_EVENTS.contains(letter) || EXTRA_EVENT_LETTERS.contains(letter);
    text.chars().try_fold(0, |letters, letter| match letter {
        'A' => Ok(letters | parse_event_classes(ALL_EVENTS)?),
        _ if is_class(letter) => Ok(letters | 1 << u32::from(letter)),
        _ => Err("Invalid event class character. Use 'Ag$lshzxeKEtmdn'."),
    })
}

pub(crate) fn format_event_classes(setting: KeyspaceEventsConfig) -> String {
    event_letters(setting.classes).replace(ALL_EVENTS, "A")
}

/// The letters of the classes of keyspace events, without the abbreviation `A`.
pub(crate) fn event_letters(letters: u128) -> String {
    let all = ALL_EVENTS.chars().chain(EXTRA_EVENT_LETTERS.chars());
    all.filter(|&it| letters >> u32::from(it) & 1 == 1).collect()
}

/// Whether a message is a keyspace event for a key whose master is another node.
///
/// Events may go to all nodes, for the sake of non-cluster clients. Cluster clients subscribe on every node, so they
/// must skip other nodes' events, or they would get duplicates.
pub(super) fn is_other_node_event(view: &TopologyView, channel: &[u8], message: &[u8]) -> bool {
    let key = if channel.starts_with(b"__keyspace@") {
        channel.splitn(2, |&byte| byte == b':').nth(1)
    } else {
        channel.starts_with(b"__keyevent@").then_some(message)
    };
    key.is_some_and(|key| {
        view.master_of(view.group_of(Slot::of_key(key))) != Some(view.own_endpoint())
    })
}
