//! Out-of-band output of a connection: Pub/Sub messages and invalidations.

use std::collections::BTreeSet;

use sunstar_base::Change;
use sunstar_pool::MemoryCharge;
use sunstar_wire::resp::{Protocol, Writer};

use super::chunked_output::CHUNK_BYTES_MIN;
use super::replies::Replies;
use super::state::Connection;
use super::tracking::{Redirect, StaleKeys, TrackingMode, write_invalidation};
use crate::protocol::SharedBytes;

impl Connection {
    /// Whether the client tracks keys with `BCAST`, and so gets invalidations of keys that it has not read.
    pub(crate) fn has_bcast_tracking(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| tracking.is_bcast_mode())
    }

    /// Whether the client gets output that other clients cause, which cannot be slowed down.
    pub(crate) fn receives_pushes(&self) -> bool {
        self.client_modes.is_monitor || self.has_bcast_tracking() || self.subscriber.is_some()
    }

    /// Returns a `BCAST` client's prefixes, if nothing else decides what it is sent for these changes, and when.
    pub(crate) fn prefixes_if_alike(&self, changes: &[Change]) -> Option<&BTreeSet<Vec<u8>>> {
        let tracking = self.tracking.as_ref()?;
        let TrackingMode::Broadcast(prefixes) = &tracking.mode else { return None };
        let is_own =
            |it: &Change| matches!(*it, Change::Key { by, .. } if tracking.is_own_write(by));
        let is_alike = self.replies.protocol == Protocol::Resp3
            && tracking.redirect.is_none()
            && tracking.in_flight_read_keys.is_empty()
            && self.multi.running_exec.is_none()
            && !(tracking.no_loop && changes.iter().any(is_own));
        is_alike.then_some(prefixes)
    }

    /// Invalidates these keys for the client, or all if `None`. Keys that it is reading are invalidated after the replies.
    pub(crate) fn invalidate_keys(&mut self, keys: Option<BTreeSet<Vec<u8>>>) {
        let Some(tracking) = &mut self.tracking else { return };
        let Some(mut keys) = keys else {
            tracking.all_reads_may_be_stale = !tracking.in_flight_read_keys.is_empty();
            if let Some(changed) = &mut tracking.changed_during_script {
                changed.all_changed = true;
            }
            return self.invalidate(None);
        };
        let being_read = keys.extract_if(.., |key| tracking.in_flight_read_keys.contains(key));
        tracking.stale_keys.extend(being_read);
        self.invalidate(Some(keys));
    }

    /// Invalidates the keys that may have changed while they were read, now that all commands in flight are answered.
    pub(crate) fn invalidate_stale_keys(&mut self) {
        let Some(tracking) = &mut self.tracking else { return };
        tracking.in_flight_read_keys.clear();
        let stale = std::mem::take(&mut tracking.stale_keys);
        let is_all = std::mem::take(&mut tracking.all_reads_may_be_stale);
        self.invalidate((!is_all).then_some(stale));
    }

    /// Writes an invalidation. It may overtake pending replies, but must not split an `EXEC` reply that is partly written.
    fn invalidate(&mut self, stale: StaleKeys) {
        if stale.as_ref().is_some_and(BTreeSet::is_empty) {
            return;
        }
        if let Some(redirection) = self.tracking_redirect_mut() {
            redirection.unsent_invalidations.push(stale);
        } else if self.replies.protocol == Protocol::Resp3 {
            let Replies { out, push_messages, .. } = &mut self.replies;
            let out =
                if self.multi.running_exec.is_some() { push_messages.tail_buffer() } else { out };
            write_invalidation(&stale, &mut Writer::new(out, Protocol::Resp3));
        }
    }

    pub(crate) fn tracking_redirect_mut(&mut self) -> Option<&mut Redirect> {
        self.tracking.as_mut()?.redirect.as_mut()
    }

    /// The reply to `CLIENT GETREDIR`: the ID of the client that gets the invalidations, 0 for this one, -1 for none.
    pub(crate) fn tracking_redirect_id(&self) -> i64 {
        let Some(tracking) = &self.tracking else { return -1 };
        tracking.redirect.as_ref().map_or(0, |redirection| redirection.target.cast_signed())
    }

    /// Sends a push message. It waits for the commands in flight, whose replies may be part of an `EXEC` reply.
    pub(crate) fn push(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        let may_send = self.maybe_release_pushes();
        let Replies { out, push_messages, protocol, .. } = &mut self.replies;
        write(&mut Writer::new(
            if may_send { out } else { push_messages.tail_buffer() },
            *protocol,
        ));
    }

    /// Sends a message of Pub/Sub: the words in `head`, which say where it was published, and then its `payload`.
    pub(crate) fn push_message(&mut self, head: &[&[u8]], payload: &[u8]) {
        self.push(|writer| {
            writer.push(head.len() + 1);
            head.iter().chain([&payload]).for_each(|part| writer.bulk(part));
        });
    }

    /// Like [`Self::push`], for encoded messages that other clients get too.
    pub(crate) fn push_shared(&mut self, pieces: &[SharedBytes]) {
        if self.maybe_release_pushes() {
            self.send_shared(pieces.iter().cloned());
        } else {
            for piece in pieces {
                self.replies.push_messages.push(piece.clone());
            }
        }
    }

    /// Appends encoded bytes to the output without copying them.
    pub(crate) fn send_shared(&mut self, pieces: impl IntoIterator<Item = SharedBytes>) {
        self.move_output_to_chunks(self.pool_share.pushed.new_charge(0));
        pieces.into_iter().for_each(|piece| self.replies.chunked_output.push_bytes(piece));
    }

    /// Moves the output that is ready for the socket behind the chunked output, under `charge`.
    pub(crate) fn move_output_to_chunks(&mut self, charge: MemoryCharge) {
        let mut bytes = std::mem::take(&mut self.replies.out);
        if !bytes.is_empty() {
            bytes.shrink_to_fit();
            self.replies.chunked_output.push_bytes(SharedBytes::charged(bytes, charge));
        }
    }

    /// Sends the buffered push messages if that is allowed now, and returns whether it is.
    #[inline]
    pub(crate) fn maybe_release_pushes(&mut self) -> bool {
        let may = self.multi.running_exec.is_none()
            && (self.batch.in_flight == 0 || self.blocking.single_group.is_some());
        if may && !self.replies.push_messages.is_empty() {
            self.release_pushes();
        }
        may
    }

    #[cold]
    fn release_pushes(&mut self) {
        let held = std::mem::take(&mut self.replies.push_messages);
        if held.len() <= CHUNK_BYTES_MIN {
            held.write_to(&mut self.replies.out);
        } else {
            self.send_shared(held.into_pieces());
        }
    }

    pub(crate) fn unread_bytes(&self) -> u64 {
        (self.replies.push_messages.len() + self.replies.unread_bytes()) as u64
    }

    /// Returns the numbers of subscribed channels, patterns and shard channels.
    pub(crate) fn subscription_counts(&self) -> [usize; 3] {
        let Some(subscriber) = &self.subscriber else { return [0; 3] };
        subscriber.subscriptions.each_ref().map(BTreeSet::len)
    }

    /// Whether the client has subscribed in RESP2, where replies could not be told apart from messages.
    #[inline]
    pub(crate) fn is_resp2_subscriber(&self) -> bool {
        self.subscriber.is_some() && self.replies.protocol == Protocol::Resp2
    }
}
