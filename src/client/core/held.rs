//! Outcomes of calls that left their client waiting for an element (`schema/collections.md`).
//!
//! Such an outcome is held back until the wait is to be renewed, so callers need no timer. If the group serves the
//! waiter first, the call completes with that result instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sunstar_base::{Micros, Time};

use super::completions::Completions;
use crate::api::collections::pause_of;
use crate::api::{Applied, Effect, Evidence};

/// Ticket and token.
pub(super) type Key = (u64, i64);

#[derive(Debug, Default)]
pub(super) struct Held {
    calls: BTreeMap<Key, Call>,
    /// The keys of `calls`, by token and by time.
    tickets: BTreeMap<i64, u64>,
    due: BTreeSet<(Time, Key)>,
    /// Tickets whose outcomes are not to be held.
    hurried: BTreeSet<u64>,
    /// How long past its deadline a call of `BLOCK` stays in doubt; by default for the whole seconds of its own timeout.
    pub(super) lingering: Option<Micros>,
}

#[derive(Debug)]
struct Call {
    until: Time,
    evidence: Evidence,
    notice: Vec<u8>,
}

impl Held {
    /// `notice` is the call's reply, and `range` where that lies in the values of its frame.
    /// Returns until when the outcome is held, unless it completes at once.
    pub(super) fn hold(
        &mut self,
        key @ (ticket, token): Key,
        evidence: Evidence,
        notice: &[u8],
        range: Range<usize>,
        now: Time,
        out: &mut Completions,
    ) -> Option<Time> {
        if self.hurried.contains(&ticket) || self.tickets.contains_key(&token) {
            out.applied(ticket, (Effect::Done, 0), evidence, range);
            return None;
        }
        let until = now + pause_of(notice);
        self.calls.insert(key, Call { until, evidence, notice: notice.to_vec() });
        self.tickets.insert(token, ticket);
        self.due.insert((until, key));
        Some(until)
    }

    /// The group has served a waiter.
    pub(super) fn serve(&mut self, token: i64, reply: &[u8], out: &mut Completions) {
        if let Some(&ticket) = self.tickets.get(&token) {
            self.release((ticket, token), Some(reply), out);
        }
    }

    /// Completes the calls that are held until `time` at the latest. Returns when the next is due.
    pub(super) fn release_due(&mut self, time: Time, out: &mut Completions) -> Option<Time> {
        while let Some(&(until, key)) = self.due.first() {
            if until > time {
                return Some(until);
            }
            self.release(key, None, out);
        }
        None
    }

    pub(super) fn hurry(&mut self, ticket: u64, is_hurried: bool, out: &mut Completions) {
        if !is_hurried {
            self.hurried.remove(&ticket);
            return;
        }
        self.hurried.insert(ticket);
        if let Some(key) = self.key_of(ticket) {
            self.release(key, None, out);
        }
    }

    /// Drops a held call without an outcome; returns whether it was held.
    pub(super) fn withdraw(&mut self, ticket: u64) -> bool {
        self.key_of(ticket).map(|key| self.remove(key)).is_some()
    }

    fn release(&mut self, key @ (ticket, _): Key, served: Option<&[u8]>, out: &mut Completions) {
        let Call { evidence, notice, .. } = self.remove(key);
        let (number, reply) = served.map_or((0, notice), |reply| (Applied::SERVED, reply.to_vec()));
        out.applied(ticket, (Effect::Done, number), evidence, 0..reply.len());
        out.supply(|| reply);
    }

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
