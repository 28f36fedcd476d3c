//! One slot being fetched: what is asked for, what came, and what was promised room.

use sunstar_base::{GroupId, Index, Micros, Time};
use sunstar_kv::Arrival;

use super::doings::Doings;
use super::room::{FIRST_MAX, Room};
use super::view::View;
use crate::planted::{Mistake, makes};

/// After so long without an answer, or without it having come through the log, a slot is asked for again.
pub(super) const RETRY_AFTER: Micros = Micros::from_millis(100);

/// Unanswered so often, either group's leader may be another one than the other group knows.
const TRIES_TO_INQUIRE: u32 = 5;

/// Unanswered so often, others may have a slot's turn.
const TRIES_TO_YIELD: u32 = 10;

/// Pieces that were in the log so often and do not fit what is here: then it begins anew.
const MISFITS_MAX: u32 = 5;

/// A slot being fetched.
#[derive(Debug)]
pub(super) struct Pull {
    /// Who has it.
    pub from: GroupId,
    /// Whether that one has frozen it: nobody serves it.
    pub frozen: bool,
    /// The number of the handover that the last piece was of.
    pub number: Option<u64>,
    /// What was asked for: the arrival's name, and the piece's number. Nothing before the first time.
    place: Option<(Index, u64)>,
    /// When.
    asked_at: Time,
    /// How often, for that piece.
    tries: u32,
    /// Whether it came, and was given to the log.
    came: bool,
    /// How often it came, was in the log, and did not fit.
    misfits: u32,
    /// Bytes still to come, as far as the old owner said.
    wanted: u64,
    /// Bytes that there is room for, whatever else comes.
    promised: u64,
    /// Bytes that it was last denied.
    lacking: u64,
    /// Bytes of the piece that came, until it is applied.
    landing: u64,
}

/// What is to be done for a slot next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing now.
    Wait,
    /// To ask for the next piece.
    Ask {
        /// Whether the same was asked before and not answered.
        again: bool,
        /// Bytes that there is room for.
        room: u64,
    },
    /// To begin anew: what comes does not fit.
    Restart,
    /// To serve it: all of it is here.
    Serve,
}

impl Pull {
    pub(super) const fn new(from: GroupId) -> Self {
        Self {
            from,
            frozen: false,
            number: None,
            place: None,
            asked_at: Time(0),
            tries: 0,
            came: false,
            misfits: 0,
            wanted: 0,
            promised: 0,
            lacking: 0,
            landing: 0,
        }
    }

    /// Bytes that there is room for, whatever else comes.
    pub(super) const fn promised(&self) -> u64 {
        self.promised + self.landing
    }

    /// Bytes that it waits for.
    pub(super) const fn lacking(&self) -> u64 {
        self.lacking
    }

    /// Whether its piece had to be asked for again.
    pub(super) const fn is_overdue(&self) -> bool {
        self.tries > 1
    }

    /// Whether others may have its turn.
    pub(super) const fn is_to_yield(&self) -> bool {
        self.tries > TRIES_TO_YIELD
    }

    /// Whether there is room for all that is still to come, as far as that is known.
    fn is_promised(&mut self, room: &mut Room) -> bool {
        let wanted = self.wanted.max(room.first());
        if self.promised < wanted && room.take(wanted - self.promised) {
            self.promised = wanted;
        }
        self.lacking = wanted.saturating_sub(self.promised);
        self.lacking == 0
    }

    /// There has to be room for so much before more comes. Returns whether there is, which is news: then it is to be
    /// asked for again at once.
    pub(super) fn is_promised_more(&mut self, bytes: u64, room: &mut Room) -> bool {
        let known = self.promised >= bytes;
        self.wanted = bytes;
        let news = !known && self.is_promised(room);
        if news {
            self.place = None;
        }
        news
    }

    /// A piece came. Returns whether it is the one that was asked for, which is then given to the log.
    pub(super) fn comes(&mut self, place: (Index, u64), bytes: u64) -> bool {
        if self.place != Some(place) || std::mem::replace(&mut self.came, true) {
            return false;
        }
        // A round may be longer than was said. It goes on as long as what it uses up can be promised again.
        let unforeseen = bytes.saturating_sub(self.wanted);
        self.wanted = self.wanted.saturating_sub(bytes);
        let kept = self.promised.min(self.wanted.max(FIRST_MAX)).saturating_sub(unforeseen);
        (self.promised, self.landing) = (kept, self.promised - kept);
        true
    }

    /// What is to be done next, the slot having come as far as `arrival` says.
    pub(super) fn step(
        &mut self,
        view: View<'_>,
        arrival: Arrival,
        room: &mut Room,
        now: Time,
        doings: &mut Doings,
    ) -> Step {
        let was_denied = self.promised < self.wanted && !self.came;
        if self.is_promised(room) && was_denied {
            // The old owner waits to hear it.
            self.place = None;
        }
        let has_room = self.promised > 0;
        let is_urgent = self.frozen && !makes(Mistake::FrozenAwaitsMemory);
        if !is_urgent && (!has_room || view.means.disk_full) {
            // It is looked at again whenever something has come, too.
            doings.wake(now + RETRY_AFTER);
            return Step::Wait;
        }
        let place = (arrival.since, arrival.next);
        let due = self.asked_at + RETRY_AFTER;
        if self.place != Some(place) {
            (self.place, self.tries, self.misfits, self.came) = (Some(place), 0, 0, false);
            self.landing = 0;
        } else if now < due {
            doings.wake(due);
            return Step::Wait;
        } else if self.came && view.in_flight {
            doings.wake(now + RETRY_AFTER);
            return Step::Wait;
        } else if self.came {
            self.misfits += 1;
        }
        let again = self.tries > 0 && !self.came;
        (self.asked_at, self.came) = (now, false);
        self.tries += 1;
        doings.wake(now + RETRY_AFTER);
        if self.tries.is_multiple_of(TRIES_TO_INQUIRE) {
            doings.inquire(self.from);
            // That tells everybody who asks: answers may have gone to who led before.
            doings.inquire(view.group);
        }
        if self.misfits >= MISFITS_MAX {
            Step::Restart
        } else if arrival.is_whole && arrival.is_final {
            self.came = true;
            Step::Serve
        } else {
            Step::Ask { again, room: self.promised.max(1) }
        }
    }
}
