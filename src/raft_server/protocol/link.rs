//! Sends entries and snapshots to one peer no faster than its link carries them.
//!
//! A transport queues frames in order. Megabytes in that queue would hold up pings and heartbeats, which causes
//! elections, and responses, which causes retransmissions. So large messages are queued here, and sent in fragments as
//! the window allows.
//!
//! Each ping carries a sequence number, and its pong acknowledges all bytes sent before it. Each fragment is sent with
//! its own ping, and is retransmitted if a later ping is acknowledged first.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range, RangeInclusive};
use std::rc::{Rc, Weak};

use sunstar_base::window::{Sent, Window};
use sunstar_base::{GroupId, Index, Micros, RoundTrip, Term, Time};

use super::frame::Fragment;

const SEND_WINDOW_BYTES: RangeInclusive<u64> = 32 << 10..=16 << 20;
const FRAGMENTS_PER_WINDOW: usize = 4;
const FRAGMENT_BYTES_MAX: usize = 1 << 20;
/// The size limit of queued messages, beyond which new ones are dropped.
pub(super) const QUEUED_BYTES_MAX: usize = 64 << 20;
/// The message size from which retransmission is delayed, because the receiver needs time to store the message.
const LARGE_MESSAGE_BYTES: usize = 512 << 10;
/// The most unanswered pings tracked for a peer, except for those sent with fragments.
const PENDING_PINGS_MAX: usize = 64;

/// Identifies an ordered send queue. Queues are served round-robin, so one group's large message blocks no other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueueId {
    RaftLog(GroupId),
    Snapshot(GroupId),
}

/// A key that is equal for a message and its retransmission.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DedupKey {
    AppendEntries { log_id: GroupId, term: Term, prev_index: Index },
    SnapshotChunk { transfer_id: u64, sequence: u64 },
}

/// An encoded message that waits for the send window.
pub(super) struct QueuedMessage {
    pub message_id: u64,
    pub queue_id: QueueId,
    pub dedup_key: Option<DedupKey>,
    pub bytes: Vec<u8>,
}

/// A byte range of a queued message.
pub(super) struct MessageByteRange(Rc<QueuedMessage>, Range<usize>);

struct SentPing {
    sequence: u64,
    /// The bytes that were sent since the previous ping.
    sent: Sent,
    attached_fragment: Option<MessageByteRange>,
}

pub(super) struct Link {
    send_window: Window,
    election_timeout: Micros,
    /// How long answered pings took, up to an election timeout each.
    pub round_trip: RoundTrip,
    /// The bytes sent since the last ping. The window counts the earlier ones.
    unpinged_bytes: u64,
    /// The unanswered pings, oldest first.
    pending_pings: VecDeque<SentPing>,
    /// The messages waiting to be sent. Empty queues are removed.
    queues: BTreeMap<QueueId, VecDeque<MessageByteRange>>,
    queued_bytes: usize,
    last_served_queue: QueueId,
    /// The fragments to retransmit. They keep their boundaries, by which the receiver detects duplicates.
    lost_fragments: VecDeque<MessageByteRange>,
    /// Recently sent messages, to drop duplicates: while the original is queued or in flight, and until the stored time.
    sent_message_dedup: BTreeMap<DedupKey, (Weak<QueuedMessage>, Time)>,
}

impl Link {
    pub(super) fn new(election_timeout: Micros) -> Self {
        Self {
            send_window: Window::new(SEND_WINDOW_BYTES, election_timeout),
            election_timeout,
            round_trip: RoundTrip::default(),
            unpinged_bytes: 0,
            pending_pings: VecDeque::new(),
            queues: BTreeMap::new(),
            queued_bytes: 0,
            last_served_queue: QueueId::RaftLog(GroupId(0)),
            lost_fragments: VecDeque::new(),
            sent_message_dedup: BTreeMap::new(),
        }
    }

    /// Whether a message with this key is queued, in flight or just delivered.
    pub(super) fn is_in_flight(&self, now: Time, subject: DedupKey) -> bool {
        self.sent_message_dedup
            .get(&subject)
            .is_some_and(|(message, until)| message.strong_count() > 0 || now < *until)
    }

    /// Drops copies of a message that is being sent, until its response is due.
    pub(super) fn await_response(&mut self, now: Time, subject: DedupKey) {
        let RoundTrip { is_measured, latest, .. } = self.round_trip;
        let due = if is_measured {
            Micros(latest.0 * 3 / 2)
        } else {
            Micros(self.election_timeout.0 / 2)
        };
        self.sent_message_dedup.entry(subject).or_default().1 = now + due;
    }

    /// Returns how many more bytes the window takes.
    const fn room(&self) -> u64 {
        let in_flight = self.send_window.in_flight_bytes() + self.unpinged_bytes;
        self.send_window.bytes().saturating_sub(in_flight)
    }

    /// Counts a message of this size as sent and returns true, if it may bypass the queues.
    pub(super) fn try_bypass_queue(&mut self, bytes: usize) -> bool {
        let passes = self.queues.is_empty()
            && self.lost_fragments.is_empty()
            && bytes < LARGE_MESSAGE_BYTES
            && bytes as u64 <= self.room();
        self.unpinged_bytes += if passes { bytes as u64 } else { 0 };
        passes
    }

    /// Whether the window could take all of a queue's messages but the last fragment, so that the queue needs more.
    pub(super) fn is_running_dry(&self, queue: QueueId) -> bool {
        let queued: usize =
            self.queues.get(&queue).into_iter().flatten().map(|it| it.1.len()).sum();
        (queued as u64) < self.room() + FRAGMENT_BYTES_MAX as u64
            && self.queued_bytes < QUEUED_BYTES_MAX
    }

    pub(super) fn enqueue(&mut self, message: QueuedMessage) {
        if self.queued_bytes >= QUEUED_BYTES_MAX {
            return;
        }
        let (length, message) = (message.bytes.len(), Rc::new(message));
        self.queued_bytes += length;
        self.sent_message_dedup
            .extend(message.dedup_key.map(|it| (it, (Rc::downgrade(&message), Time(0)))));
        let queue = self.queues.entry(message.queue_id).or_default();
        queue.push_back(MessageByteRange(message, 0..length));
    }

    /// Takes the next message or message fragment that the send window allows, and counts it as sent.
    pub(super) fn take_next_sendable_fragment(&mut self) -> Option<MessageByteRange> {
        if self.room() == 0 {
            return None;
        }
        let part = self.lost_fragments.pop_front().or_else(|| self.take_queued())?;
        self.unpinged_bytes += part.1.len() as u64;
        Some(part)
    }

    fn take_queued(&mut self) -> Option<MessageByteRange> {
        let mut later =
            self.queues.range((Bound::Excluded(self.last_served_queue), Bound::Unbounded));
        self.last_served_queue = *later.next().or(self.queues.first_key_value())?.0;
        let window = usize::try_from(self.send_window.bytes()).expect("within `SEND_WINDOW_BYTES`");
        let queue = self.queues.get_mut(&self.last_served_queue)?;
        let MessageByteRange(message, Range { start, end }) = queue.pop_front()?;
        let cut = end.min(start + (window / FRAGMENTS_PER_WINDOW).min(FRAGMENT_BYTES_MAX));
        if cut < end {
            queue.push_front(MessageByteRange(message.clone(), cut..end));
        } else if queue.is_empty() {
            self.queues.remove(&self.last_served_queue);
        }
        self.queued_bytes -= cut - start;
        Some(MessageByteRange(message, start..cut))
    }

    /// Whether an extra ping is needed, because the send window could fill before the next regular pong.
    pub(super) fn needs_ping(&self) -> bool {
        self.unpinged_bytes >= self.send_window.bytes() / 2
    }

    /// Records a sent ping, whose pong will acknowledge all bytes sent so far. `attached_fragment` is sent in the same frame.
    pub(super) fn record_ping(
        &mut self,
        now: Time,
        sequence: u64,
        attached_fragment: Option<MessageByteRange>,
    ) {
        if self.pending_pings.len() >= PENDING_PINGS_MAX
            && let Some(oldest) =
                self.pending_pings.iter().position(|ping| ping.attached_fragment.is_none())
        {
            let dropped = self.pending_pings.remove(oldest).expect("found just now");
            self.unpinged_bytes += self.send_window.on_lost(&dropped.sent);
        }
        let sent = self.send_window.on_sent(now, std::mem::take(&mut self.unpinged_bytes));
        self.pending_pings.push_back(SentPing { sequence, sent, attached_fragment });
    }

    /// Handles the pong for ping `number`, which acknowledges all bytes sent before that ping.
    pub(super) fn acknowledge(&mut self, now: Time, number: u64) {
        let position = self.pending_pings.iter().position(|ping| ping.sequence == number);
        let Some(at) = position else { return };
        for unanswered in self.pending_pings.drain(..at) {
            self.send_window.on_lost(&unanswered.sent);
            self.lost_fragments.extend(unanswered.attached_fragment);
        }
        let mark = self.pending_pings.pop_front().expect("found just now");
        // A pong that a pause has held up says nothing about the link, and must not delay retries for as long again.
        self.round_trip.record(now.since(mark.sent.at).min(self.election_timeout));
        self.send_window.on_acked(now, &mark.sent);
        let large = mark.attached_fragment.filter(|part| part.0.bytes.len() >= LARGE_MESSAGE_BYTES);
        let recent = large.and_then(|part| self.sent_message_dedup.get_mut(&part.0.dedup_key?));
        if let Some((_, until)) = recent {
            *until = now + Micros(self.election_timeout.0 / 2);
        }
    }

    pub(super) fn forget_delivered(&mut self, now: Time) {
        self.sent_message_dedup
            .retain(|_, (message, until)| message.strong_count() > 0 || now < *until);
    }
}

impl MessageByteRange {
    /// Returns the message if it is small and unfragmented. Such a message is sent as is, and Raft handles its loss.
    pub(super) fn as_small_message(&self) -> Option<&[u8]> {
        Some(&self.0.bytes[..])
            .filter(|bytes| bytes.len() == self.1.len() && bytes.len() < LARGE_MESSAGE_BYTES)
    }

    pub(super) fn as_fragment(&self) -> Fragment<'_> {
        let Self(message, range) = self;
        let QueuedMessage { message_id, ref bytes, .. } = **message;
        let (message_length, offset) = (bytes.len(), range.start);
        Fragment { message_id, message_length, offset, bytes: &bytes[range.clone()] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pong_after_a_long_pause_does_not_hold_back_retries() {
        let (mut link, now) = (Link::new(Micros::from_secs(1)), Time(0) + Micros::from_secs(60));
        let probe =
            DedupKey::AppendEntries { log_id: GroupId(1), term: Term(1), prev_index: Index(1) };
        link.record_ping(Time(0), 1, None);
        link.acknowledge(now, 1);
        link.await_response(now, probe);
        assert!(link.is_in_flight(now, probe));
        assert!(!link.is_in_flight(now + Micros::from_secs(2), probe));
    }
}
