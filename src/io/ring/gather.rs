//! Holds requests back for a moment when that lets them share a round of replication.
//!
//! A round costs about the same for one request as for a hundred. *Closed-loop* clients, which ask again as soon as they
//! are answered, drift apart until each has a round of its own. Two waits bring them together again:
//!
//! ```text
//!  round in flight ──answers──▶ its clients are away ──all are back, or late──▶ next round
//!  └─ other clients' requests are held ────────────────────────────────────────┘
//! ```
//!
//! The first wait alone would leave two halves that take turns. Clients that pause are never waited
//! for, and their requests are held only in a *crowd*: a load that would have several rounds compete
//! for the disk. A short absence in a crowd is no pause, because a program with many connections
//! reads their answers one after another.
//!
//! Only timing depends on this: to the reactor, a held request is one that the network delayed.

use sunstar_base::{AlignedBuf, Micros, Time};
use sunstar_raft::hosting::RoundTime;

use crate::system::Wait;

/// The longest that a client of a crowd may stay away and still count as closed-loop.
const CROWD_ABSENCE_MAX: Micros = Micros::from_millis(2);
/// The score from which a client counts as closed-loop. It goes up to twice that.
const CLOSED_LOOP: u8 = 8;

/// How one connection has behaved.
#[derive(Debug, Default)]
pub(super) struct Habit {
    /// How surely the client is closed-loop. It rises when the client comes back sooner than it was
    /// served, or soon enough for a crowd, and falls when it pauses or asks without an answer.
    score: u8,
    asked: Time,
    /// When the client was answered and in which wave, until it asks again.
    answered: Option<(Time, u64)>,
    /// The last two rounds that the client took part in, newest first.
    rounds: [Option<u64>; 2],
}

/// Gathers one core's requests into rounds. `C` names a connection.
#[derive(Debug)]
pub(super) struct Gather<C> {
    held: Requests<C>,
    /// The round being gathered, since its first request.
    next: Round,
    /// Some request of the next round is not to wait.
    is_urgent: bool,
    /// The previous round, timed from its beginning, with the clients that have no answer yet.
    in_flight: Round,
    wave: Wave,
    round_time: RoundTime,
    /// The time between requests, averaged like that of a round.
    interval: RoundTime,
    last_request: Time,
}

/// Requests in the order they came.
#[derive(Debug)]
pub(super) struct Requests<C> {
    /// The requests' bytes. Each request begins at a word, as frames must.
    bytes: AlignedBuf,
    lengths: Vec<(C, usize)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Round {
    number: u64,
    since: Time,
    clients: u32,
}

/// Answers that left at about the same time.
#[derive(Debug, Default)]
struct Wave {
    number: u64,
    /// Closed-loop clients that have not come back, and until when they are waited for.
    away: u32,
    until: Time,
}

impl<C: Copy> Gather<C> {
    pub(super) fn new() -> Self {
        let (held, in_flight, wave, round_time, interval, last_request) = Default::default();
        let next = Round { number: 1, ..in_flight };
        Self { held, next, is_urgent: false, in_flight, wave, round_time, interval, last_request }
    }

    /// Notes that a client is sent answers.
    pub(super) fn answered(&mut self, now: Time, habit: &mut Habit) {
        let round = &mut self.in_flight;
        if habit.rounds.iter_mut().any(|its| its.take_if(|its| *its == round.number).is_some()) {
            round.clients -= 1;
            self.round_time.note(now.since(round.since));
        } else if habit.answered.is_none() {
            self.round_time.note(now.since(habit.asked));
        }
        if habit.answered.is_none() {
            if self.wave.away == 0 || now >= self.wave.until {
                let until = now + Micros(self.round_time.get().0 / 2);
                self.wave = Wave { number: self.wave.number + 1, away: 0, until };
            }
            self.wave.away += u32::from(habit.is_closed_loop());
            habit.answered = Some((now, self.wave.number));
        }
    }

    /// Holds a client's `request` if that pays, and returns whether it did. If not, the caller
    /// serves it after the held ones.
    pub(super) fn hold(&mut self, now: Time, client: C, habit: &mut Habit, request: &[u8]) -> bool {
        // A client that asks without an answer has a request waiting anyway.
        let per_round = if habit.answered.is_none() { 1 } else { 2 };
        self.observe(now, habit);
        let is_crowded = self.is_crowded(per_round);
        let fits = self.held.bytes.len() + request.len() <= RoundTime::BYTES_MAX;
        self.is_urgent = !((habit.is_closed_loop() || is_crowded) && fits && self.due() > now);
        if !self.is_urgent {
            self.held.push(client, request);
        }
        !self.is_urgent
    }

    /// After a turn's input: returns whether a round begins, for which the caller serves the held
    /// requests.
    pub(super) fn begins_round(&mut self, now: Time) -> bool {
        let begins = self.next.clients > 0 && self.due() <= now;
        if begins {
            self.in_flight = Round { since: now, ..self.next };
            self.next = Round { number: self.next.number + 1, ..Round::default() };
            self.is_urgent = false;
        }
        begins
    }

    pub(super) const fn held(&mut self) -> &mut Requests<C> {
        &mut self.held
    }

    /// How the core is to wait while clients are expected back or requests are held.
    pub(super) fn wait(&self, now: Time) -> Option<Wait> {
        let Wave { away, until, .. } = self.wave;
        // Waking for each returning client would be in vain.
        let expects_many = away > 1 && until > now && self.in_flight.clients == 0 && self.pays();
        let events = if expects_many { away } else { 1 };
        let due = (self.next.clients > 0).then(|| self.due()).or(expects_many.then_some(until))?;
        Some(Wait { events, at_most: due.since(now) })
    }

    fn observe(&mut self, now: Time, habit: &mut Habit) {
        // Frames that arrive together are one request.
        let is_new = habit.asked != now;
        if let Some((at, wave)) = habit.answered.take() {
            self.wave.away -= u32::from(wave == self.wave.number && habit.is_closed_loop());
            let absence = now.since(at);
            let is_prompt = absence <= at.since(habit.asked)
                || absence <= CROWD_ABSENCE_MAX && self.is_crowded(2);
            habit.score = habit
                .score
                .saturating_add_signed(if is_prompt { 1 } else { -1 })
                .min(2 * CLOSED_LOOP);
        } else if is_new {
            habit.score /= 2;
        }
        if is_new {
            self.interval.note(now.since(self.last_request));
            (self.last_request, habit.asked) = (now, now);
        }
        if habit.rounds[0] != Some(self.next.number) {
            habit.rounds = [Some(self.next.number), habit.rounds[0]];
            if self.next.clients == 0 {
                self.next.since = now;
            }
            self.next.clients += 1;
        }
    }

    /// When the next round begins if nothing else happens.
    fn due(&self) -> Time {
        let latest = self.next.since + RoundTime::HOLD_MAX;
        match (self.in_flight.clients, self.wave.away) {
            _ if self.is_urgent || !self.pays() => Time(0),
            (0, 0) => Time(0),
            (0, _) => latest.min(self.wave.until),
            // A client that has left, or whose group is stuck, is not waited for long.
            _ => latest.min(self.in_flight.since + Micros(4 * self.round_time.get().0)),
        }
    }

    /// Whether more than `per_round` requests come in the time of a round.
    fn is_crowded(&self, per_round: u64) -> bool {
        self.interval.get().0 * per_round < self.round_time.get().0
    }

    fn pays(&self) -> bool {
        self.round_time.is_short()
    }
}

impl Habit {
    const fn is_closed_loop(&self) -> bool {
        self.score >= CLOSED_LOOP
    }
}

impl<C> Default for Requests<C> {
    fn default() -> Self {
        Self { bytes: AlignedBuf::new(), lengths: Vec::new() }
    }
}

impl<C: Copy> Requests<C> {
    pub(super) fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    /// Passes each request to `serve`, and keeps the storage.
    pub(super) fn drain(&mut self, mut serve: impl FnMut(C, &[u8])) {
        let mut start = 0;
        for (client, length) in self.lengths.drain(..) {
            serve(client, &self.bytes[start..][..length]);
            start += length.next_multiple_of(size_of::<u64>());
        }
        self.bytes.clear();
    }

    fn push(&mut self, client: C, request: &[u8]) {
        self.bytes.extend_from_slice(request);
        self.bytes.pad_to_word();
        self.lengths.push((client, request.len()));
    }
}

#[cfg(test)]
mod tests;
