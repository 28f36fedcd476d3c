//! Outcomes of calls that left their client waiting for an element (`schema/collections.md`).
//!
//! Such an outcome is held back until the wait is to be renewed, so callers need no timer. If the group serves the
//! waiter first, the call completes with that result instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sunstar_base::{Micros, Time};

use super::super::outcome::{Applied, Effect, Evidence};
use super::Shared;

/// Ticket and token.
type Key = (u64, i64);

#[derive(Debug, Default)]
pub(crate) struct Held {
    calls: BTreeMap<Key, Call>,
    /// The keys of `calls`, by token and by time.
    tickets: BTreeMap<i64, u64>,
    due: BTreeSet<(Time, Key)>,
    /// Tickets whose outcomes are not to be held.
    hurried: BTreeSet<u64>,
    /// How long past its deadline a call of `BLOCK` stays in doubt; by default for the whole seconds of its own timeout.
    lingering: Option<Micros>,
}

#[derive(Debug)]
struct Call {
    until: Time,
    evidence: Evidence,
    notice: Vec<u8>,
}

/// The last word of a `+WAITING`: after how long the wait is to be renewed.
pub(crate) fn pause_of(notice: &[u8]) -> Micros {
    let pause =
        str::from_utf8(notice).ok().and_then(|it| it.split_whitespace().last()?.parse().ok());
    Micros::from_millis(pause.unwrap_or(0_u16).into())
}

impl Held {
    fn key_of(&self, ticket: u64) -> Option<Key> {
        self.calls.range((ticket, i64::MIN)..=(ticket, i64::MAX)).next().map(|(&key, _)| key)
    }

    fn remove(&mut self, key @ (_, token): Key) -> Call {
        let call = self.calls.remove(&key).expect("it is indexed");
        self.tickets.remove(&token);
        self.due.remove(&(call.until, key));
        call
    }
}

impl Shared {
    /// `notice` is the call's reply, and `range` where that lies in the values of its frame.
    pub(crate) fn hold(
        &mut self,
        key @ (ticket, token): Key,
        evidence: Evidence,
        (notice, range): (&[u8], Range<usize>),
    ) {
        if self.held.hurried.contains(&ticket) || self.held.tickets.contains_key(&token) {
            return self.completions.applied(ticket, (Effect::Done, 0), evidence, range);
        }
        let until = self.now + pause_of(notice);
        self.held.calls.insert(key, Call { until, evidence, notice: notice.to_vec() });
        self.held.tickets.insert(token, ticket);
        self.held.due.insert((until, key));
        self.wake_before(until);
    }

    /// The group has served a waiter.
    pub(crate) fn serve_held(&mut self, token: i64, reply: &[u8]) {
        if let Some(&ticket) = self.held.tickets.get(&token) {
            self.release((ticket, token), Some(reply));
        }
    }

    /// Completes the calls that are held until `time` at the latest.
    pub(crate) fn release_held(&mut self, time: Time) {
        while let Some(&(until, key)) = self.held.due.first() {
            if until > time {
                return self.wake_before(until);
            }
            self.release(key, None);
        }
    }

    pub(crate) fn hurry(&mut self, ticket: u64, is_hurried: bool) {
        if !is_hurried {
            self.held.hurried.remove(&ticket);
            return;
        }
        self.held.hurried.insert(ticket);
        if let Some(key) = self.held.key_of(ticket) {
            self.release(key, None);
        }
    }

    /// Drops a held call without an outcome; returns whether it was held.
    pub(crate) fn withdraw(&mut self, ticket: u64) -> bool {
        self.held.key_of(ticket).map(|key| self.held.remove(key)).is_some()
    }

    pub(crate) const fn lingering(&self) -> Option<Micros> {
        self.held.lingering
    }

    pub(crate) const fn linger_for(&mut self, span: Micros) {
        self.held.lingering = Some(span);
    }

    fn release(&mut self, key @ (ticket, _): Key, served: Option<&[u8]>) {
        let Call { evidence, notice, .. } = self.held.remove(key);
        let (number, reply) = served.map_or((0, notice), |reply| (Applied::SERVED, reply.to_vec()));
        self.completions.applied(ticket, (Effect::Done, number), evidence, 0..reply.len());
        self.completions.supply(|| reply);
    }
}
