//! One core's queue of Pub/Sub requests for one destination. One batch is in flight at a time, which keeps them in
//! order. Batches for another node grow while they hardly delay the Raft messages behind them.
//!
//! A long message is announced, and then cut into one piece for each batch. Only gateways put the pieces together, so
//! a core without subscribers holds none of it, and a destination without any is not sent it. Other clients' short
//! requests pass between the pieces.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::rc::Rc;

use sunstar_base::backoff::Backoff;
use sunstar_base::limits::LONG_VALUE_MAX;
use sunstar_base::window::Window;
use sunstar_base::{Micros, RoundTrip, Time};
use sunstar_wire::pubsub::{Batch, BatchId, KeyspaceEventsConfig, PubSubReply, Request};
use sunstar_wire::retries::{Repeat, Timeout};

/// The bytes that may be queued. Beyond that, the oldest requests that no publisher waits for are dropped.
pub(super) const QUEUED_BYTES_MAX: usize = 32 << 20;
/// The most bytes of long Pub/Sub messages that may be queued. Other requests have a separate limit.
const LONG_MESSAGE_QUEUE_BYTES_MAX: usize = LONG_VALUE_MAX + QUEUED_BYTES_MAX;
/// The approximate memory overhead of a queued Pub/Sub batch, in bytes.
const QUEUED_BATCH_OVERHEAD: usize = 128;

/// The bounds of the approximate size of a full batch for another node.
pub(super) const REMOTE_WINDOW_BYTES: RangeInclusive<u64> = 256 << 10..=2 << 20;

/// How often unacknowledged batches are checked.
pub(super) const RESEND_CHECK_INTERVAL: Micros = Micros::from_millis(100);
/// The bounds of the time after which a batch is sent again.
const RESEND_TIMEOUT: Backoff = Backoff::from_millis(300, 1_000);
/// How long publishers wait for a node that is up but does not acknowledge.
pub(super) const ACK_TIMEOUT: Micros = Micros::from_secs(2);
/// How long requests are kept for a node that acknowledges nothing.
pub(super) const UNREACHABLE_QUEUE_TTL: Micros = Micros::from_secs(10);

/// Requests that were submitted together. All destinations share their bytes.
pub(super) struct QueuedBatch {
    pub(super) id: BatchId,
    pub(super) batch: Rc<Batch>,
    pub(super) submitted_at: Time,
    /// If the requests went to several destinations, the ID of the job that combines all their responses.
    pub(super) fan_out_job_id: Option<u64>,
    /// For a long message that the destination has subscribers for: the number of its bytes that are acknowledged.
    pub(super) acked_bytes: Option<usize>,
}

#[derive(Default)]
pub(super) struct SendQueue {
    /// The unacknowledged Pub/Sub batches, starting with those in flight.
    queue: VecDeque<QueuedBatch>,
    /// The bytes of queued Pub/Sub batches, excluding long messages that are sent in pieces.
    bytes: usize,
    /// The memory used by queued long messages, which are sent in pieces.
    long_message_bytes: usize,
    in_flight: Option<InFlightBatch>,
    /// When the destination last acknowledged a batch of this queue.
    pub(super) acked_at: Time,
    round_trip: RoundTrip,
    /// The size of the next batch for another node, once one has been full.
    window: Option<Window>,
    /// When the last dropped Pub/Sub request had been queued. Cleared once the destination acknowledges the loss.
    newest_dropped_at: Option<Time>,
    /// Whether the destination is unresponsive, so that no publisher waits for it.
    is_stalled: bool,
}

struct InFlightBatch {
    number: u64,
    batch: Batch,
    /// The number of queued batches combined into this one, not counting a leading notice of dropped messages.
    merged_batch_count: usize,
    /// If a large message continues in the next batch: how many of its bytes were sent, up to the end of this batch.
    partial_message_bytes_sent: Option<usize>,
    /// When the newest dropped Pub/Sub request was queued, if this batch reports a loss.
    newest_dropped_at: Option<Time>,
    started_at: Time,
    resend_at: Time,
}

impl QueuedBatch {
    fn memory_cost(&self) -> usize {
        self.batch.size() + QUEUED_BATCH_OVERHEAD
    }

    /// Appends the next piece of a long Pub/Sub message to `batch`. Returns the new number of sent bytes, or `None`
    /// after the last piece.
    fn push_piece(&self, size: usize, batch: &mut Batch) -> Option<usize> {
        let (kind, channel, message) = self.batch.long_message().expect("the caller has looked");
        let narrow = |bytes| u32::try_from(bytes).expect("the length of a blob");
        let Some(start) = self.acked_bytes else {
            batch.push(Request::BeginLongMessage(self.id, kind, channel, narrow(message.len())));
            return Some(0);
        };
        let end = message.len().min(start + size);
        batch.push(Request::Piece(self.id, narrow(start), &message[start..end]));
        (end < message.len()).then_some(end)
    }

    fn has_long_message(&self) -> bool {
        self.batch.long_message().is_some()
    }

    /// Whether this is a long message whose publisher waits for it. Later batches are then those of other clients, and
    /// need not stay behind it. That is not known of a script's message.
    fn may_be_passed(&self) -> bool {
        self.fan_out_job_id.is_some() && self.has_long_message()
    }
}

impl SendQueue {
    /// Queues a batch of Pub/Sub requests. Returns whether its publisher must wait for this destination.
    pub(super) fn push(&mut self, mut queued: QueuedBatch) -> bool {
        queued.fan_out_job_id.take_if(|_| self.is_stalled);
        let is_awaited = queued.fan_out_job_id.is_some();
        *self.queued_bytes_counter_for(&queued) += queued.memory_cost();
        self.queue.push_back(queued);
        while (self.bytes > QUEUED_BYTES_MAX
            || self.long_message_bytes > LONG_MESSAGE_QUEUE_BYTES_MAX)
            && self.drop_oldest(|_| true)
        {}
        is_awaited
    }

    pub(super) fn remote_window_bytes(&self) -> usize {
        let bytes = self.window.as_ref().map_or(*REMOTE_WINDOW_BYTES.start(), Window::bytes);
        usize::try_from(bytes).expect("it is within its bounds")
    }

    /// Puts about `size` bytes in flight as batch `number`, unless one is in flight or there is nothing to send.
    pub(super) fn start_batch(
        &mut self,
        now: Time,
        number: u64,
        size: usize,
        setting: KeyspaceEventsConfig,
    ) -> Option<(u64, Batch)> {
        if self.in_flight.is_some() || self.is_fully_acked() {
            return None;
        }
        // Resend `notify-keyspace-events` after a loss, because a dropped request may have changed it.
        let report = |at| [Request::MessagesLost(now.since(at)), Request::Configure(setting)];
        let mut batch: Batch = self.newest_dropped_at.into_iter().flat_map(report).collect();
        let (mut merged_batch_count, mut partial_message_bytes_sent) = (0, None);
        if let Some(queued) = self.queue.front().filter(|it| it.has_long_message()) {
            (merged_batch_count, partial_message_bytes_sent) =
                (1, queued.push_piece(size, &mut batch));
        } else {
            while let Some(queued) = self.queue.get(merged_batch_count)
                && batch.size() < size
                && !queued.has_long_message()
            {
                batch.append(&queued.batch);
                merged_batch_count += 1;
            }
        }
        self.in_flight = Some(InFlightBatch {
            number,
            batch: batch.clone(),
            merged_batch_count,
            partial_message_bytes_sent,
            newest_dropped_at: self.newest_dropped_at,
            started_at: now,
            resend_at: now + self.round_trip.timeout(RESEND_TIMEOUT),
        });
        Some((number, batch))
    }

    /// Returns the batch in flight if its retry is due, and schedules the next retry.
    pub(super) fn resend_if_due(&mut self, now: Time) -> Option<(u64, Batch)> {
        let in_flight = self.in_flight.as_mut().filter(|in_flight| in_flight.resend_at <= now)?;
        Repeat::Publish.count();
        in_flight.resend_at = now + RESEND_TIMEOUT.after_failing(now.since(in_flight.started_at));
        Some((in_flight.number, in_flight.batch.clone()))
    }

    /// Handles the acknowledgement of batch `number`. Returns the queued batches that it completes, and the offset of
    /// their responses in `answers`.
    pub(super) fn acknowledge(
        &mut self,
        now: Time,
        number: u64,
        answers: &[PubSubReply],
    ) -> Option<(Vec<QueuedBatch>, usize)> {
        let in_flight = self.in_flight.take_if(|in_flight| in_flight.number == number)?;
        let (bytes, full) = (in_flight.batch.size() as u64, *REMOTE_WINDOW_BYTES.start());
        self.round_trip.record(now.since(in_flight.started_at).min(RESEND_TIMEOUT.longest));
        if bytes >= full {
            // The window keeps a round trip below its timeout, so growing causes no repeat.
            let timeout = self.round_trip.timeout(RESEND_TIMEOUT);
            let new = || Window::new(REMOTE_WINDOW_BYTES, timeout).yielding_above(full);
            self.window.get_or_insert_with(new).acknowledged(now, in_flight.started_at, bytes);
        }
        self.newest_dropped_at.take_if(|at| in_flight.newest_dropped_at == Some(*at));
        (self.is_stalled, self.acked_at) = (false, now);
        let has_subscribers = answers.len() == in_flight.batch.count()
            && answers.last().is_some_and(|it| it.subscribers > 0);
        let acked_bytes = in_flight
            .partial_message_bytes_sent
            .filter(|&sent| in_flight.merged_batch_count > 0 && (sent > 0 || has_subscribers));
        if acked_bytes.is_some() {
            self.queue[0].acked_bytes = acked_bytes;
            self.let_short_batches_pass();
            return None;
        }
        let batches: Vec<_> = self.queue.drain(..in_flight.merged_batch_count).collect();
        for queued in &batches {
            *self.queued_bytes_counter_for(queued) -= queued.memory_cost();
        }
        let own: usize = batches.iter().map(|queued| queued.batch.count()).sum();
        Some((batches, in_flight.batch.count() - own))
    }

    /// Moves short batches ahead of the long messages that they may pass. Long messages keep their order, so a gateway
    /// collects only one of them at a time.
    fn let_short_batches_pass(&mut self) {
        let (mut short, mut long) = (Vec::new(), Vec::new());
        while let Some(queued) =
            self.queue.pop_front_if(|it| it.may_be_passed() || !it.has_long_message())
        {
            if queued.has_long_message() { &mut long } else { &mut short }.push(queued);
        }
        for queued in short.into_iter().chain(long).rev() {
            self.queue.push_front(queued);
        }
    }

    pub(super) fn is_ack_overdue(&self, now: Time) -> bool {
        self.in_flight.as_ref().is_some_and(|it| now.since(it.started_at) >= ACK_TIMEOUT)
    }

    /// Marks the destination as unresponsive, and drops the batches that have been queued for too long. Returns the IDs
    /// of the Pub/Sub broadcasts that should no longer wait for its response.
    pub(super) fn mark_stalled(&mut self, now: Time) -> Vec<u64> {
        let mut jobs = Vec::new();
        if !std::mem::replace(&mut self.is_stalled, true) {
            Timeout::Publish.count();
            jobs.extend(self.queue.iter_mut().filter_map(|queued| queued.fan_out_job_id.take()));
        }
        // A long message may take far longer than the limit, as long as its pieces arrive.
        let acked_at = self.acked_at;
        let has_expired = |since: Time| now.since(since.max(acked_at)) >= UNREACHABLE_QUEUE_TTL;
        while self.drop_oldest(|queued| has_expired(queued.submitted_at)) {}
        self.in_flight.take_if(|it| it.merged_batch_count == 0 && has_expired(it.started_at));
        if self.queue.is_empty() {
            self.queue.shrink_to_fit();
        }
        jobs
    }

    /// Marks the destination as responsive, and has the batch in flight resent at once.
    pub(super) const fn resume(&mut self, now: Time) {
        self.is_stalled = false;
        if let Some(in_flight) = &mut self.in_flight {
            (in_flight.started_at, in_flight.resend_at) = (now, now);
        }
    }

    /// Whether any batch is queued or in flight, and so may need a retry or expire.
    pub(super) fn needs_timer(&self) -> bool {
        self.in_flight.is_some() || !self.queue.is_empty()
    }

    /// Returns the ID of the oldest unacknowledged batch that later ones cannot pass, unless the destination is
    /// unresponsive.
    pub(super) fn oldest_unacked(&self) -> Option<u64> {
        let oldest = self.queue.iter().find(|queued| !queued.may_be_passed());
        oldest.filter(|_| !self.is_stalled).map(|queued| queued.id.number)
    }

    /// Whether the destination has acknowledged every queued batch and every notice of dropped messages.
    pub(super) fn is_fully_acked(&self) -> bool {
        self.queue.is_empty() && self.newest_dropped_at.is_none()
    }

    pub(super) const fn queued_bytes(&self) -> usize {
        self.bytes + self.long_message_bytes
    }

    fn queued_bytes_counter_for(&mut self, queued: &QueuedBatch) -> &mut usize {
        if queued.has_long_message() { &mut self.long_message_bytes } else { &mut self.bytes }
    }

    /// Drops the first queued batch if nothing waits for its response and `may_drop` allows it. If the batch was
    /// already sent it may still arrive, but it counts as lost and is never resent under a new sequence number.
    fn drop_oldest(&mut self, may_drop: impl Fn(&QueuedBatch) -> bool) -> bool {
        let oldest = self.queue.pop_front_if(|it| it.fan_out_job_id.is_none() && may_drop(it));
        let Some(queued) = oldest else { return false };
        *self.queued_bytes_counter_for(&queued) -= queued.memory_cost();
        self.newest_dropped_at = self.newest_dropped_at.max(Some(queued.submitted_at));
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.merged_batch_count = in_flight.merged_batch_count.saturating_sub(1);
        }
        true
    }
}
