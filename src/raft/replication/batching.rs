//! Batches new proposals into appends that are still waiting in the output.
//!
//! ```text
//!   propose a, b, c ──▶ Append [a]  Append [b]  Append [c]        one by one
//!                       Append [a b c]                            in one turn of the host
//! ```
//!
//! A host may make several proposals before it drains the output. One append for each would multiply the per-message costs
//! on both nodes, and fill the in-flight window. Extending the waiting append avoids that, and needs no flush call.
//!
//! Only the last message to a follower is extended, so messages are never reordered.

use sunstar_base::{Index, NodeId, Term};

use crate::state::{LeaderMessageBuilder, Progress};
use crate::types::{Entry, Message, MessageBody, Output};

impl LeaderMessageBuilder<'_> {
    /// Adds new entries to the follower's last message in `output`, if that is an append ending just before them.
    pub(crate) fn extend_last_append(&self, peer: &mut Progress, output: &mut Output) {
        if self.log.entry(peer.next_index).is_none() {
            return;
        }
        let Some(capacity) = peer.free_bytes_in_last_append(self.config) else { return };
        let previous = peer.next_index.previous();
        let last = last_message_to(peer.node, output);
        let entries = last.and_then(|last| entries_if_ending_at(last, self.term, previous));
        let Some(entries) = entries else { return };
        let count = entries.len();
        let entries_max = self.config.message_entries_max;
        let bytes = self.log.read_entries(peer.next_index, capacity, entries_max, entries);
        let added = entries.len() - count;
        if added > 0 {
            assert_eq!(entries[count].index, peer.next_index, "a gap in a joined append");
            peer.extend_last_append(previous.plus(added as u64), bytes);
        }
    }
}

/// Returns the last message to `node` among the latest few. A proposal adds only one message per follower.
fn last_message_to(node: NodeId, output: &mut Output) -> Option<&mut Message> {
    output.messages.iter_mut().rev().take(MESSAGES_SEARCHED_MAX).find(|message| message.to == node)
}

/// Returns the entries of `message`, if it is a non-empty append of `term` that ends at `index`.
fn entries_if_ending_at(
    message: &mut Message,
    term: Term,
    index: Index,
) -> Option<&mut Vec<Entry>> {
    match &mut message.body {
        MessageBody::Append { previous_index, entries, .. } => {
            let ends_at_index = previous_index.plus(entries.len() as u64) == index;
            (message.term == term && !entries.is_empty() && ends_at_index).then_some(entries)
        }
        _ => None,
    }
}

/// How many of the latest outgoing messages are searched for an append to batch into. Exceeds most groups' size.
const MESSAGES_SEARCHED_MAX: usize = 8;
