//! Begins rounds on a common beat while a core is short of CPU time, so that each wake-up serves many commands.
//!
//! With many cores and groups, each gateway has about one command for each group. Every such command gets an entry, three
//! log writes and a dozen wake-ups of its own. So a core that has to queue for a CPU lets small requests wait for the
//! next *beat*, a multiple of a period on the wall clock:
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

use crate::messages::requests::Origin;

/// A command queues for a CPU about this often on its way, so a period of as many waits is no longer than that way.
const WAITS_PER_PERIOD: u64 = 8;
/// The shortest period. A core that would need a shorter one gets its CPU soon enough.
const PERIOD_MIN: Micros = Micros(1 << 10);
/// The longest period, and so the longest that a request waits.
const PERIOD_MAX: Micros = Micros(1 << 12);
/// The bytes of requests in one period that are worth a round of their own.
const BYTES_MAX: usize = 4 << 10;
/// What a shared period adds to the score. Any other takes 1, so waiting pays if more than one period in eight is shared.
const SHARED_GAIN: u8 = 7;
/// The score from which requests wait. It goes up to twice that.
const PAYS: u8 = 32;

/// When one core's requests go on.
#[derive(Debug, Default)]
pub(crate) struct Beat {
    /// The time between beats; `None` while the core gets a CPU promptly.
    period: Option<Micros>,
    /// The period in which the last request came. Periods are watched whether or not requests wait.
    last: Option<Period>,
    /// How often periods were shared of late.
    score: u8,
    /// The beat that requests wait for.
    due: Option<Time>,
    /// The positions of the replicas whose read rounds wait for `due`. One may be listed twice.
    readers: Vec<usize>,
}

/// The requests between two beats.
#[derive(Debug)]
struct Period {
    end: Time,
    /// Who sent the first request, and when.
    first: (Origin, Time),
    /// Another sender's request came later, which without waiting would have a round of its own.
    is_shared: bool,
    bytes: usize,
}

impl Beat {
    /// Chooses the period by how long the core has lately queued for a CPU in each turn.
    pub(crate) fn set_cpu_wait(&mut self, wait: Micros) {
        let longest = wait.0.saturating_mul(WAITS_PER_PERIOD).min(PERIOD_MAX.0);
        self.period = (longest >= PERIOD_MIN.0).then(|| Micros(1 << longest.ilog2()));
    }

    /// Notes a request of `length` bytes that needs a round. `wall` is the wall clock at `now`.
    #[inline]
    pub(crate) fn note(&mut self, now: Time, wall: WallTime, origin: Origin, length: usize) {
        // A request that comes while a beat is due goes with those that have waited for it.
        let Some(period) = self.period.filter(|_| self.due.is_none_or(|due| now < due)) else {
            return;
        };
        if let Some(over) = self.last.take_if(|last| last.end <= now) {
            self.score = if over.is_shared && over.bytes < BYTES_MAX {
                (self.score + SHARED_GAIN).min(2 * PAYS)
            } else {
                self.score.saturating_sub(1)
            };
        }
        let sender = sender_of(origin);
        let current = self.last.get_or_insert(Period {
            end: now + Micros(period.0 - wall.0 % period.0),
            first: (sender, now),
            is_shared: false,
            bytes: 0,
        });
        current.is_shared |= sender != current.first.0 && now > current.first.1;
        current.bytes += length;
        self.due = (self.score >= PAYS && current.bytes < BYTES_MAX).then_some(current.end);
    }

    /// Ends the wait if its beat has come. Returns whether requests still wait.
    pub(crate) fn advance(&mut self, now: Time) -> bool {
        self.due.take_if(|due| *due <= now);
        self.due.is_some()
    }

    /// The beat that requests wait for, if any do.
    pub(crate) const fn due(&self) -> Option<Time> {
        self.due
    }

    /// Notes that the replica at `i` needs a turn when the wait is over, to begin a read round.
    pub(crate) fn add_reader(&mut self, i: usize) {
        self.readers.push(i);
    }

    pub(crate) fn pop_reader(&mut self) -> Option<usize> {
        self.readers.pop()
    }
}

/// A gateway is one sender, although it has several local connections: it may have a single client.
fn sender_of(origin: Origin) -> Origin {
    if is_local(origin.connection) {
        Origin { connection: ConnectionId(u64::MAX), ..origin }
    } else {
        origin
    }
}

#[cfg(test)]
mod tests;
