//! Reassembles messages from fragments, which may arrive out of order or duplicated.

use std::collections::BTreeMap;

use sunstar_base::Time;

use super::frame::Fragment;
use super::link::QUEUED_BYTES_MAX;

/// The size limit of incomplete messages. Beyond it the stalest is discarded, and its sender retransmits it.
const BUFFERED_BYTES_MAX: usize = 2 * QUEUED_BYTES_MAX;

#[derive(Default)]
pub(crate) struct Reassembler {
    /// The incomplete messages, keyed by the sender's boot id and its message number.
    messages: BTreeMap<(u64, u64), PartialMessage>,
    bytes: usize,
}

#[derive(Default)]
struct PartialMessage {
    /// The fragments received, keyed by offset.
    fragments: BTreeMap<usize, Vec<u8>>,
    bytes: usize,
    updated_at: Time,
}

impl Reassembler {
    /// Adds a fragment. Returns the encoded message if it is now complete.
    pub(crate) fn add(&mut self, now: Time, boot_id: u64, piece: &Fragment<'_>) -> Option<Vec<u8>> {
        if self.bytes > BUFFERED_BYTES_MAX {
            self.expire(self.messages.values().map(|partial| partial.updated_at).min()?);
        }
        let partial = self.messages.entry((boot_id, piece.message_id)).or_default();
        partial.updated_at = now;
        partial.fragments.entry(piece.offset).or_insert_with(|| {
            partial.bytes += piece.bytes.len();
            self.bytes += piece.bytes.len();
            piece.bytes.to_vec()
        });
        if partial.bytes < piece.message_length {
            return None;
        }
        let partial = self.messages.remove(&(boot_id, piece.message_id))?;
        self.bytes -= partial.bytes;
        Some(partial.fragments.into_values().collect::<Vec<_>>().concat())
    }

    /// Discards the messages that have received no fragment after `time`.
    pub(super) fn expire(&mut self, time: Time) {
        for (_, partial) in self.messages.extract_if(.., |_, partial| partial.updated_at <= time) {
            self.bytes -= partial.bytes;
        }
    }
}
