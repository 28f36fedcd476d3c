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
use sunstar_wire::client::is_local;

use crate::messages::requests::ClientOrigin;

/// The batching period as a multiple of the core's CPU scheduling delay. A command incurs about this many such delays
/// anyway, so the period is no longer than its existing latency.
const CPU_WAITS_PER_PERIOD: u64 = 8;
/// The shortest batching period. A core that would need a shorter one is not short of CPU, and delays nothing.
const BATCH_PERIOD_MIN: Micros = Micros(1 << 10);
/// The longest batching period, and so the longest that a request is delayed.
const BATCH_PERIOD_MAX: Micros = Micros(1 << 12);
/// Requests are released without further delay once a batching period has this many bytes of them.
const BATCH_BYTES_MAX: usize = 4 << 10;
/// The score gained for a period with requests from several senders. Any other period loses 1, so batching starts if
/// more than one period in eight has several senders.
const MULTI_SENDER_SCORE: u8 = 7;
/// The score (how often several senders were active) at which batching starts. The score is capped at twice this.
const BATCHING_SCORE_MIN: u8 = 32;

/// Decides whether, and until when, a core delays small requests in order to batch them.
#[derive(Debug, Default)]
pub(crate) struct BatchTimer {
    /// The time between batching ticks; `None` while the core gets a CPU promptly.
    period: Option<Micros>,
    /// The batching period in which the last request arrived. Periods are tracked even while no request is delayed.
    last_period: Option<BatchPeriod>,
    /// A measure of how often recent batching periods had requests from several senders.
    batching_score: u8,
    /// The time until which requests are currently held back, so that they are processed as one batch.
    release_at: Option<Time>,
    /// The positions of the replicas whose read rounds are delayed until `release_at`. May contain duplicates.
    delayed_readers: Vec<usize>,
}

/// Statistics on the requests between two batching ticks.
#[derive(Debug)]
struct BatchPeriod {
    end: Time,
    /// The sender and arrival time of the first request in this batching period.
    first_request: (ClientOrigin, Time),
    /// Whether another sender's request arrived later in the period, so that batching would save a round.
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
        let Some(period) = self.period.filter(|_| self.release_at.is_none_or(|due| now < due))
        else {
            return;
        };
        if let Some(over) = self.last_period.take_if(|last| last.end <= now) {
            self.batching_score = if over.has_several_senders && over.bytes < BATCH_BYTES_MAX {
                (self.batching_score + MULTI_SENDER_SCORE).min(2 * BATCHING_SCORE_MIN)
            } else {
                self.batching_score.saturating_sub(1)
            };
        }
        let sender = sender_of(origin);
        let current = self.last_period.get_or_insert(BatchPeriod {
            end: now + Micros(period.0 - wall.0 % period.0),
            first_request: (sender, now),
            has_several_senders: false,
            bytes: 0,
        });
        current.has_several_senders |=
            sender != current.first_request.0 && now > current.first_request.1;
        current.bytes += length;
        self.release_at = (self.batching_score >= BATCHING_SCORE_MIN
            && current.bytes < BATCH_BYTES_MAX)
            .then_some(current.end);
    }

    /// Ends the batching delay if its deadline has passed. Returns whether requests are still delayed.
    pub(crate) fn update_delay(&mut self, now: Time) -> bool {
        self.release_at.take_if(|due| *due <= now);
        self.release_at.is_some()
    }

    /// Returns the time until which requests are held back for batching; `None` if none are held.
    pub(crate) const fn release_at(&self) -> Option<Time> {
        self.release_at
    }

    /// Registers the replica at `i` to start a read round when the batching delay ends.
    pub(crate) fn delay_reads_of(&mut self, i: usize) {
        self.delayed_readers.push(i);
    }

    pub(crate) fn pop_delayed_replica(&mut self) -> Option<usize> {
        self.delayed_readers.pop()
    }
}

/// Maps all local connections of a gateway to one sender, because they may all serve a single client.
fn sender_of(origin: ClientOrigin) -> ClientOrigin {
    let gateway = ClientOrigin { connection: ConnectionId(u64::MAX), ..origin };
    if is_local(origin.connection) { gateway } else { origin }
}

#[cfg(test)]
mod tests;
