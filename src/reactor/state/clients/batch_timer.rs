//! Starts proposals and read rounds on a common batching tick while a core is short of CPU time, so that each wake-up
//! serves many commands.
//!
//! With many cores and groups, each gateway has about one command for each group. Every such command gets an entry,
//! three log writes and a dozen wake-ups of its own. So a core that has to queue for a CPU lets small requests wait for
//! the next tick, or *beat*: a multiple of a period on the wall clock:
//!
//! ```text
//!  requests  ─┬──┬────┬─│──┬──┬─┬───│──      one entry or read round for each group and beat
//!             └──┴────┴▶│  └──┴─┴──▶│
//! ```
//!
//! All cores have the same beats without a message, because periods are powers of two. So the groups that a core follows
//! send their entries while it makes its own: they share a log write, and frames, and their replies reach a gateway
//! together. Between nodes whose clocks differ, only that sharing is lost.
//!
//! Only timing depends on this: a request that waits here is in the same queue as one that waits for the disk.

use sunstar_base::{ConnectionId, Micros, Time, WallTime};
use sunstar_wire::client::is_local_connection;

use crate::messages::requests::ClientOrigin;
use crate::state::ReplicaIndex;

/// How long requests are held for batching, as a multiple of the time that this thread waits for a CPU. A command waits
/// for a CPU about this many times anyway, so batching adds no more than its existing latency.
const CPU_WAITS_PER_PERIOD: u64 = 8;
/// The shortest delay for batching requests. If a shorter one would do, the core has enough CPU and delays nothing.
const BATCH_PERIOD_MIN: Micros = Micros(1 << 10);
/// The longest batching period, and so the longest that a request is delayed.
const BATCH_PERIOD_MAX: Micros = Micros(1 << 12);
/// Requests that are held back for batching are released early once they add up to this many bytes.
const BATCH_BYTES_MAX: usize = 4 << 10;
/// Requests are batched while a score is high. A period with requests from several senders adds this to the score, and
/// any other subtracts 1. So the score rises if more than one period in eight has several senders.
const BATCHING_SCORE_INCREMENT: u8 = 7;
/// The `batching_score` from which requests are held back for batching. The score rises in each period in which several
/// clients send, up to twice this value.
const BATCHING_START_SCORE_MIN: u8 = 32;

/// Decides whether, and until when, a core delays small requests in order to batch them.
#[derive(Debug, Default)]
pub(crate) struct BatchTimer {
    /// The interval at which delayed requests are released together; `None` (no delay) unless the core is short of CPU.
    period: Option<Micros>,
    /// The batching interval in which the last request arrived. It is tracked even while requests are not held back.
    last_period: Option<BatchPeriodStats>,
    /// A measure of how often recent batching periods had requests from several senders.
    batching_score: u8,
    /// The time until which requests are currently held back, so that they are processed as one batch.
    hold_requests_until: Option<Time>,
    /// The positions of the replicas whose read rounds are delayed until `hold_requests_until`. May contain duplicates.
    replicas_with_delayed_reads: Vec<ReplicaIndex>,
}

/// Statistics on the client requests that arrived during one batching interval.
#[derive(Debug)]
struct BatchPeriodStats {
    ends_at: Time,
    /// The sender and arrival time of the first request in this batching period.
    first_sender_and_time: (ClientOrigin, Time),
    /// Whether a second connection sent a request later in this period, so that batching would save a Raft round.
    has_several_senders: bool,
    bytes: usize,
}

impl BatchTimer {
    /// Sets the batching period from the core's recent wait for a CPU per event-loop turn.
    pub(crate) fn set_cpu_wait(&mut self, wait: Micros) {
        let longest = wait.0.saturating_mul(CPU_WAITS_PER_PERIOD).min(BATCH_PERIOD_MAX.0);
        self.period = (longest >= BATCH_PERIOD_MIN.0).then(|| Micros(1 << longest.ilog2()));
    }

    /// Records a request of `length` bytes, and decides whether to delay it. `wall` is the wall clock at `now`.
    #[inline]
    pub(crate) fn add(&mut self, now: Time, wall: WallTime, origin: ClientOrigin, length: usize) {
        // A request that arrives after the batching deadline is released together with the batch that was held back.
        let is_before_release = || self.hold_requests_until.is_none_or(|due| now < due);
        let Some(period) = self.period.filter(|_| is_before_release()) else { return };
        if let Some(over) = self.last_period.take_if(|last| last.ends_at <= now) {
            let score = &mut self.batching_score;
            *score = if over.has_several_senders && over.bytes < BATCH_BYTES_MAX {
                (*score + BATCHING_SCORE_INCREMENT).min(2 * BATCHING_START_SCORE_MIN)
            } else {
                score.saturating_sub(1)
            };
        }
        let sender = normalize_client_origin(origin);
        let current = self.last_period.get_or_insert(BatchPeriodStats {
            ends_at: now + Micros(period.0 - wall.0 % period.0),
            first_sender_and_time: (sender, now),
            has_several_senders: false,
            bytes: 0,
        });
        current.has_several_senders |=
            sender != current.first_sender_and_time.0 && now > current.first_sender_and_time.1;
        current.bytes += length;
        self.hold_requests_until = (self.batching_score >= BATCHING_START_SCORE_MIN
            && current.bytes < BATCH_BYTES_MAX)
            .then_some(current.ends_at);
    }

    /// Ends the batching delay if its deadline has passed. Returns whether requests are still delayed.
    pub(crate) fn poll_is_delaying(&mut self, now: Time) -> bool {
        self.hold_requests_until.take_if(|due| *due <= now);
        self.hold_requests_until.is_some()
    }

    /// Returns the time until which requests are held back for batching; `None` if none are held.
    pub(crate) const fn hold_requests_until(&self) -> Option<Time> {
        self.hold_requests_until
    }

    /// Registers the replica at `i` to start a read round when the batching delay ends.
    pub(crate) fn delay_replica_reads(&mut self, i: ReplicaIndex) {
        self.replicas_with_delayed_reads.push(i);
    }

    pub(crate) fn pop_replica_with_delayed_reads(&mut self) -> Option<ReplicaIndex> {
        self.replicas_with_delayed_reads.pop()
    }
}

/// Treats all in-process connections of a Redis gateway as one sender, since they may all serve the same client.
fn normalize_client_origin(origin: ClientOrigin) -> ClientOrigin {
    let gateway = ClientOrigin { connection: ConnectionId(u64::MAX), ..origin };
    if is_local_connection(origin.connection) { gateway } else { origin }
}

#[cfg(test)]
mod tests;
