//! One slot being fetched: the piece that is requested, whether it came, and the room promised to
//! the slot.

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Index, Micros, Time};
use sunstar_kv::Arrival;

use super::effects::MoveEffects;
use super::room::{FIRST_MAX, Room};
use super::source::Source;
use super::view::View;
use crate::planted::{PlantedBug, is_planted};

/// How long a leader waits for an order to pass through its log, or for room, before it looks again.
pub(super) const RETRY_AFTER: Micros = Micros::from_millis(100);

/// The pauses between the requests for a queued slot. They only make up for an old owner that has forgotten its queue and
/// whose offers are lost.
const WHILE_QUEUED: Backoff = Backoff::from_millis(4_000, 16_000);

/// How many probes may go unanswered before other nodes are asked who leads the old and the new owner.
const PROBES_TO_INQUIRE: u32 = 3;

/// How long a piece may be overdue before its slot yields its place to others.
const YIELD_AFTER: Micros = Micros::from_secs(1);

/// How often a logged piece may fail to fit the state before the arrival begins anew.
const MISFITS_MAX: u32 = 5;

/// A slot being fetched.
#[derive(Debug, Default)]
pub(super) struct Pull {
    /// The group that has the slot.
    pub from: GroupId,
    /// Whether the old owner has frozen the slot, so that no group serves it.
    pub frozen: bool,
    /// The handover number that the last piece carried.
    pub number: Option<u64>,
    /// The requested piece: the index of the arrival, and the piece's number. `None` before the
    /// first request.
    place: Option<(Index, u64)>,
    /// When the piece was last requested.
    pub asked_at: Time,
    /// Since when the piece has been overdue.
    overdue_at: Option<Time>,
    /// Whether the old owner has said that the slot waits for its turn.
    is_queued: bool,
    /// How often the piece was requested.
    tries: u32,
    /// Whether the piece came, and was proposed.
    came: bool,
    /// How often the piece came, was logged, and did not fit.
    misfits: u32,
    /// Bytes still to come, as far as the old owner said.
    wanted: u64,
    /// Bytes of room that are set aside for the slot.
    promised: u64,
    /// Bytes of room that the slot was last denied.
    lacking: u64,
    /// Bytes of the piece that came, until it is applied.
    landing: u64,
}

/// The next step in fetching a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing is to be done now.
    Wait,
    /// Request the next piece.
    Ask {
        /// Whether the old owner is silent, so that the request goes by all paths.
        again: bool,
        /// Bytes that there is room for.
        room: u64,
    },
    /// Begin the arrival anew, because the pieces do not fit the state.
    Restart,
    /// Serve the slot, which has arrived whole.
    Serve,
}

impl Pull {
    pub(super) fn new(from: GroupId) -> Self {
        Self { from, ..Self::default() }
    }

    /// Bytes of room that are set aside for the slot, including the piece that is being applied.
    pub(super) const fn promised(&self) -> u64 {
        self.promised + self.landing
    }

    /// Bytes of room that the slot waits for.
    pub(super) const fn lacking(&self) -> u64 {
        self.lacking
    }

    /// Whether the slot's piece has not come in time.
    pub(super) const fn is_overdue(&self) -> bool {
        self.overdue_at.is_some()
    }

    /// Whether the slot has gone unanswered for long enough to yield its place.
    pub(super) fn is_to_yield(&self, now: Time) -> bool {
        self.overdue_at.is_some_and(|at| now >= at + YIELD_AFTER)
    }

    /// Notes that the old owner has queued the request for the first piece.
    pub(super) fn queued(&mut self) {
        if !self.came && self.place.is_some_and(|(_, number)| number == 0) {
            (self.is_queued, self.overdue_at) = (true, None);
        }
    }

    /// Notes that the old owner awaits a request for the slot, which ends its backing off.
    pub(super) fn invited(&mut self) {
        if std::mem::take(&mut self.is_queued) {
            self.place = None;
        }
        self.tries = self.tries.min(1);
    }

    /// Takes from `room` what the rest of the slot is known to need. Returns whether all of that is
    /// promised.
    fn is_promised(&mut self, room: &mut Room) -> bool {
        let wanted = self.wanted.max(room.first());
        if self.promised < wanted && room.take(wanted - self.promised) {
            self.promised = wanted;
        }
        self.lacking = wanted.saturating_sub(self.promised);
        self.lacking == 0
    }

    /// Tries to promise the `bytes` that the old owner needs before it sends more. Returns whether
    /// they are newly promised: the piece is then to be requested again at once.
    pub(super) fn is_promised_more(&mut self, bytes: u64, room: &mut Room) -> bool {
        let known = self.promised >= bytes;
        (self.wanted, self.is_queued) = (bytes, false);
        let news = !known && self.is_promised(room);
        if news {
            self.place = None;
        }
        news
    }

    /// Takes note of a piece. Returns whether it is the requested one, which the caller then
    /// proposes.
    pub(super) fn comes(&mut self, place: (Index, u64), bytes: u64) -> bool {
        if self.place != Some(place) || std::mem::replace(&mut self.came, true) {
            return false;
        }
        self.is_queued = false;
        // A round may be longer than announced. It goes on as long as the room that it uses up can
        // be promised again.
        let unforeseen = bytes.saturating_sub(self.wanted);
        self.wanted = self.wanted.saturating_sub(bytes);
        let kept = self.promised.min(self.wanted.max(FIRST_MAX)).saturating_sub(unforeseen);
        (self.promised, self.landing) = (kept, self.promised - kept);
        true
    }

    /// Decides the next step for a slot that has come as far as `arrival` says.
    pub(super) fn step(
        &mut self,
        view: View<'_>,
        arrival: Arrival,
        room: &mut Room,
        source: &mut Source,
        now: Time,
        effects: &mut MoveEffects,
    ) -> Step {
        let was_denied = self.promised < self.wanted && !self.came;
        if self.is_promised(room) && was_denied {
            // The old owner waits to hear that there is room.
            self.place = None;
        }
        let has_room = self.promised > 0;
        let is_urgent = self.frozen && !is_planted(PlantedBug::FrozenAwaitsMemory);
        if !is_urgent && (!has_room || view.resources.disk_full) {
            // The slot is also reviewed whenever a piece has come.
            effects.wake(now + RETRY_AFTER);
            return Step::Wait;
        }
        let place = (arrival.since, arrival.next);
        let (due, mut probe) = (self.asked_at + self.timeout(source), 0);
        if self.place != Some(place) {
            (self.place, self.tries, self.misfits, self.came) = (Some(place), 0, 0, false);
            (self.landing, self.overdue_at, self.is_queued) = (0, None, false);
        } else if now < due {
            effects.wake(due);
            return Step::Wait;
        } else if self.came && view.in_flight {
            effects.wake(now + RETRY_AFTER);
            return Step::Wait;
        } else if self.came {
            self.misfits += 1;
        } else if !self.is_queued {
            self.overdue_at.get_or_insert(now);
            match source.repeat(self.asked_at, now) {
                Ok(number) => probe = number,
                Err(probe_at) => {
                    effects.wake(probe_at);
                    return Step::Wait;
                }
            }
        }
        (self.asked_at, self.came, self.is_queued) = (now, false, false);
        self.tries = self.tries.saturating_add(1);
        effects.wake(now + self.timeout(source));
        if probe > 0 && probe.is_multiple_of(PROBES_TO_INQUIRE) {
            effects.inquire(self.from);
            // This announces our own leader to all nodes: answers may have gone to the previous
            // one.
            effects.inquire(view.group);
        }
        if self.misfits >= MISFITS_MAX {
            Step::Restart
        } else if arrival.is_whole && arrival.is_final {
            self.came = true;
            Step::Serve
        } else {
            // Mostly the old owner is only busy, so the first probe for a slot that is served takes the usual path.
            Step::Ask { again: probe > u32::from(!self.frozen), room: self.promised.max(1) }
        }
    }

    /// How long the last request is waited for.
    fn timeout(&self, source: &Source) -> Micros {
        let repeats = self.tries.saturating_sub(1);
        if self.is_queued { WHILE_QUEUED.after(repeats) } else { source.timeout(repeats) }
    }
}
