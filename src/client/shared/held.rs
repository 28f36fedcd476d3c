//! Outcomes of calls that left their client waiting for an element (`schema/collections.md`).
//!
//! Such an outcome is held back until the wait is to be renewed, so callers need no timer. If the group serves the
//! waiter first, the call completes with that result instead.

use std::collections::{BTreeMap, BTreeSet};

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
}

#[derive(Debug)]
struct Call {
    until: Time,
    evidence: Evidence,
    notice: Vec<u8>,
}

impl Shared {
    /// `notice` is the reply, whose last word is the pause in milliseconds.
    pub(crate) fn hold(&mut self, key @ (ticket, token): Key, evidence: Evidence, notice: &[u8]) {
        if self.held.hurried.contains(&ticket) || self.held.tickets.contains_key(&token) {
            return self.completions.applied(ticket, (Effect::Done, 0), evidence, notice);
        }
        let pause =
            str::from_utf8(notice).ok().and_then(|it| it.split_whitespace().last()?.parse().ok());
        let until = self.now + Micros::from_millis(pause.unwrap_or(0_u16).into());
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
        if let Some((&key, _)) =
            self.held.calls.range((ticket, i64::MIN)..=(ticket, i64::MAX)).next()
        {
            self.release(key, None);
        }
    }

    fn release(&mut self, key @ (ticket, token): Key, served: Option<&[u8]>) {
        let Call { until, evidence, notice } = self.held.calls.remove(&key).expect("it is indexed");
        self.held.tickets.remove(&token);
        self.held.due.remove(&(until, key));
        let (number, reply) = served.map_or((0, &notice[..]), |reply| (Applied::SERVED, reply));
        self.completions.applied(ticket, (Effect::Done, number), evidence, reply);
    }
}
