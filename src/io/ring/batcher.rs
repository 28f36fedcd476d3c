//! Delays requests briefly when that lets them share a round of replication.
//!
//! A round costs about the same for one request as for a hundred. *Closed-loop* clients, which send a new request as
//! soon as they get a reply, drift apart until each has a round of its own. Two waits bring them together again:
//!
//! ```text
//!  round in flight ──answers──▶ its clients are away ──all are back, or late──▶ next round
//!  └─ other clients' requests are held ────────────────────────────────────────┘
//! ```
//!
//! The first wait alone would leave two alternating sets of clients. Clients that pause are never waited for, and their
//! requests are held only under *high load*, at which several rounds would compete for the disk. Under high load a
//! short gap does not count as a pause, because a program with many connections reads their answers one after another.
//!
//! Only timing depends on this: to the reactor, a held request is one that the network delayed.

use sunstar_base::{AlignedBuf, Micros, Time};
use sunstar_raft::hosting::RoundTime;

use crate::system::WaitParams;

/// Under high load, a client whose next request follows a reply within this time is assumed to wait for replies.
const REPLY_TO_REQUEST_GAP_MAX: Micros = Micros::from_millis(2);
/// The `closed_loop_score` at which a client is assumed to send right after each reply; half the maximum score.
const CLOSED_LOOP_SCORE_MIN: u8 = 8;

#[derive(Debug, Default)]
pub(super) struct ClientRequestTiming {
    /// The confidence that the client is closed-loop (sends a request right after each reply). It rises when the gap
    /// after a reply is shorter than the request's latency, or than `REPLY_TO_REQUEST_GAP_MAX` under high load. It falls when the
    /// client pauses or sends without waiting for a reply.
    closed_loop_score: u8,
    last_request_at: Time,
    /// When the client's last reply was sent, and in which `ReplyBatch`. Cleared when its next request arrives.
    last_reply_time_and_batch: Option<(Time, u64)>,
    /// The last two replication rounds with a request from this client, newest first.
    last_two_rounds: [Option<u64>; 2],
}

/// Batches one core's requests into replication rounds. `C` identifies a connection.
#[derive(Debug)]
pub(super) struct RequestBatcher<C> {
    delayed_requests: DelayedRequests<C>,
    /// The requests that are being collected to be replicated together. Their wait counts from the first one.
    next_round: ReplicationRound,
    /// Whether the next replication round has a request that must not be delayed.
    has_urgent_request: bool,
    /// The previous replication round, with its start time and the number of unanswered clients.
    in_flight_round: ReplicationRound,
    reply_batch: ReplyBatch,
    replication_time: RoundTime,
    /// The moving average of the time between requests.
    request_interval: RoundTime,
    last_request_at: Time,
}

/// The client requests that are delayed to be replicated as one batch, in arrival order.
#[derive(Debug)]
pub(super) struct DelayedRequests<C> {
    /// The concatenated requests. Each is word-aligned, as frames must be.
    bytes: AlignedBuf,
    clients_and_request_lengths: Vec<(C, usize)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ReplicationRound {
    sequence_number: u64,
    started_at: Time,
    client_count: u32,
}

/// Replies sent together. Their clients will likely send again together, so those requests can be batched.
#[derive(Debug, Default)]
struct ReplyBatch {
    sequence_number: u64,
    /// The number of clients that got these replies and are expected to send another request before `deadline`.
    awaited_client_count: u32,
    deadline: Time,
}

impl<C: Copy> RequestBatcher<C> {
    pub(super) fn new() -> Self {
        Self {
            delayed_requests: DelayedRequests::default(),
            next_round: ReplicationRound { sequence_number: 1, ..ReplicationRound::default() },
            has_urgent_request: false,
            in_flight_round: ReplicationRound::default(),
            reply_batch: ReplyBatch::default(),
            replication_time: RoundTime::default(),
            request_interval: RoundTime::default(),
            last_request_at: Time::default(),
        }
    }

    /// Records that a reply is being sent to a client.
    pub(super) fn record_reply(&mut self, now: Time, pattern: &mut ClientRequestTiming) {
        let round = &mut self.in_flight_round;
        let number = round.sequence_number;
        if pattern.last_two_rounds.iter_mut().any(|its| its.take_if(|its| *its == number).is_some())
        {
            round.client_count -= 1;
            self.replication_time.note(now.since(round.started_at));
        } else if pattern.last_reply_time_and_batch.is_none() {
            self.replication_time.note(now.since(pattern.last_request_at));
        }
        if pattern.last_reply_time_and_batch.is_none() {
            if self.reply_batch.awaited_client_count == 0 || now >= self.reply_batch.deadline {
                let deadline = now + Micros(self.replication_time.get().0 / 2);
                let sequence_number = self.reply_batch.sequence_number + 1;
                self.reply_batch =
                    ReplyBatch { sequence_number, awaited_client_count: 0, deadline };
            }
            self.reply_batch.awaited_client_count += u32::from(pattern.is_closed_loop());
            pattern.last_reply_time_and_batch = Some((now, self.reply_batch.sequence_number));
        }
    }

    /// Delays `request` if batching is worthwhile, and returns whether it did. Otherwise the caller must serve it after
    /// the already delayed requests.
    pub(super) fn try_delay_request(
        &mut self,
        now: Time,
        client: C,
        pattern: &mut ClientRequestTiming,
        request: &[u8],
    ) -> bool {
        // Use a lower load threshold for delaying a pipelining client, which is waiting for a reply anyway.
        let per_round = if pattern.last_reply_time_and_batch.is_none() { 1 } else { 2 };
        self.record_request(now, pattern);
        let is_high_load = self.is_high_load(per_round);
        let fits = self.delayed_requests.bytes.len() + request.len() <= RoundTime::BYTES_MAX;
        self.has_urgent_request =
            !((pattern.is_closed_loop() || is_high_load) && fits && self.deadline() > now);
        if !self.has_urgent_request {
            self.delayed_requests.push(client, request);
        }
        !self.has_urgent_request
    }

    /// Starts replicating the next batch of delayed requests if it is due. Call this after an event-loop turn has read
    /// its input. If it returns `true`, the caller must serve those requests.
    pub(super) fn start_round_if_due(&mut self, now: Time) -> bool {
        let begins = self.next_round.client_count > 0 && self.deadline() <= now;
        if begins {
            self.in_flight_round = ReplicationRound { started_at: now, ..self.next_round };
            let sequence_number = self.next_round.sequence_number + 1;
            self.next_round = ReplicationRound { sequence_number, ..ReplicationRound::default() };
            self.has_urgent_request = false;
        }
        begins
    }

    pub(super) const fn delayed_requests(&mut self) -> &mut DelayedRequests<C> {
        &mut self.delayed_requests
    }

    /// Returns the event loop's wait parameters while requests are expected or delayed.
    pub(super) fn wait_params(&self, now: Time) -> Option<WaitParams> {
        let ReplyBatch { awaited_client_count, deadline, .. } = self.reply_batch;
        // Wake only when all expected requests have arrived, since replication waits for them anyway.
        let expects_many = awaited_client_count > 1
            && deadline > now
            && self.in_flight_round.client_count == 0
            && self.replication_time.is_short();
        let min_events = if expects_many { awaited_client_count } else { 1 };
        let due = (self.next_round.client_count > 0)
            .then(|| self.deadline())
            .or(expects_many.then_some(deadline))?;
        Some(WaitParams { min_events, timeout: due.since(now) })
    }

    fn record_request(&mut self, now: Time, pattern: &mut ClientRequestTiming) {
        // Count a client's frames as one request if they arrive at the same time.
        let is_new = pattern.last_request_at != now;
        if let Some((at, batch)) = pattern.last_reply_time_and_batch.take() {
            self.reply_batch.awaited_client_count -=
                u32::from(batch == self.reply_batch.sequence_number && pattern.is_closed_loop());
            let think_time = now.since(at);
            let is_prompt = think_time <= at.since(pattern.last_request_at)
                || think_time <= REPLY_TO_REQUEST_GAP_MAX && self.is_high_load(2);
            let step = if is_prompt { 1 } else { -1 };
            let score = pattern.closed_loop_score.saturating_add_signed(step);
            pattern.closed_loop_score = score.min(2 * CLOSED_LOOP_SCORE_MIN);
        } else if is_new {
            pattern.closed_loop_score /= 2;
        }
        if is_new {
            self.request_interval.note(now.since(self.last_request_at));
            (self.last_request_at, pattern.last_request_at) = (now, now);
        }
        if pattern.last_two_rounds[0] != Some(self.next_round.sequence_number) {
            pattern.last_two_rounds =
                [Some(self.next_round.sequence_number), pattern.last_two_rounds[0]];
            if self.next_round.client_count == 0 {
                self.next_round.started_at = now;
            }
            self.next_round.client_count += 1;
        }
    }

    /// Returns when the next replication round starts if no further event occurs.
    fn deadline(&self) -> Time {
        let latest = self.next_round.started_at + RoundTime::HOLD_MAX;
        match (self.in_flight_round.client_count, self.reply_batch.awaited_client_count) {
            _ if self.has_urgent_request || !self.replication_time.is_short() => Time(0),
            (0, 0) => Time(0),
            (0, _) => latest.min(self.reply_batch.deadline),
            // Limit the wait for the previous batch's replies, because a client may have left or its group may be stuck.
            _ => latest
                .min(self.in_flight_round.started_at + Micros(4 * self.replication_time.get().0)),
        }
    }

    /// Whether more than `per_round` requests arrive during an average replication round.
    fn is_high_load(&self, per_round: u64) -> bool {
        self.request_interval.get().0 * per_round < self.replication_time.get().0
    }
}

impl ClientRequestTiming {
    const fn is_closed_loop(&self) -> bool {
        self.closed_loop_score >= CLOSED_LOOP_SCORE_MIN
    }
}

impl<C> Default for DelayedRequests<C> {
    fn default() -> Self {
        Self { bytes: AlignedBuf::new(), clients_and_request_lengths: Vec::new() }
    }
}

impl<C: Copy> DelayedRequests<C> {
    pub(super) fn is_empty(&self) -> bool {
        self.clients_and_request_lengths.is_empty()
    }

    /// Passes each request to `serve` and clears the queue, keeping its allocation.
    pub(super) fn drain(&mut self, mut serve: impl FnMut(C, &[u8])) {
        let mut start = 0;
        for (client, length) in self.clients_and_request_lengths.drain(..) {
            serve(client, &self.bytes[start..][..length]);
            start += length.next_multiple_of(size_of::<u64>());
        }
        self.bytes.clear();
    }

    fn push(&mut self, client: C, request: &[u8]) {
        self.bytes.extend_from_slice(request);
        self.bytes.pad_to_word();
        self.clients_and_request_lengths.push((client, request.len()));
    }
}

#[cfg(test)]
mod tests;
