//! Deferred outcomes of blocking calls that are still waiting for an element (`schema/collections.md`).
//!
//! The outcome is deferred until the wait needs renewing, so callers need no timer. If the group serves the waiter
//! first, the call completes with that result instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sunstar_base::{Micros, Time};

use super::completions::Completions;
use crate::api::collections::renewal_delay;
use crate::api::{Applied, Effect, Evidence};

/// Identifies a blocked command: the caller's ticket, and the wake-up token that the group assigned.
pub(super) type WaitId = (u64, i64);

#[derive(Debug, Default)]
pub(super) struct BlockedCalls {
    calls: BTreeMap<WaitId, BlockedCall>,
    /// Lookup tables for `calls`: by the server's wake-up token, and by the time at which the wait must be renewed.
    ticket_by_token: BTreeMap<i64, u64>,
    by_renewal_time: BTreeSet<(Time, WaitId)>,
    /// The tickets of blocking commands that complete on their first reply, even if it says they are still waiting.
    undeferred_tickets: BTreeSet<u64>,
    /// How long a blocking command with an unknown outcome is retried past its deadline. Defaults to the command's own
    /// timeout in whole seconds.
    pub(super) grace_period: Option<Micros>,
}

#[derive(Debug)]
struct BlockedCall {
    renew_at: Time,
    evidence: Evidence,
    waiting_reply: Vec<u8>,
}

impl BlockedCalls {
    /// Withholds the outcome of a blocked command until it is served or due for renewal. Returns the renewal time, or
    /// `None` if it completes at once. `notice` is the server's reply, and `range` its position in the frame's values.
    pub(super) fn defer(
        &mut self,
        key @ (ticket, token): WaitId,
        evidence: Evidence,
        notice: &[u8],
        range: Range<usize>,
        now: Time,
        out: &mut Completions,
    ) -> Option<Time> {
        if self.undeferred_tickets.contains(&ticket) || self.ticket_by_token.contains_key(&token) {
            out.push_applied(ticket, Effect::Done, 0, evidence, range);
            return None;
        }
        let renew_at = now + renewal_delay(notice);
        self.calls.insert(key, BlockedCall { renew_at, evidence, waiting_reply: notice.to_vec() });
        self.ticket_by_token.insert(token, ticket);
        self.by_renewal_time.insert((renew_at, key));
        Some(renew_at)
    }

    /// Completes the blocked call with `token` after the group has served it.
    pub(super) fn complete_served(&mut self, token: i64, reply: &[u8], out: &mut Completions) {
        if let Some(&ticket) = self.ticket_by_token.get(&token) {
            self.complete((ticket, token), Some(reply), out);
        }
    }

    /// Completes the blocked commands whose wait must be renewed by `time`. Returns when the next one must be renewed.
    pub(super) fn complete_due(&mut self, time: Time, out: &mut Completions) -> Option<Time> {
        while let Some(&(until, key)) = self.by_renewal_time.first() {
            if until > time {
                return Some(until);
            }
            self.complete(key, None, out);
        }
        None
    }

    pub(super) fn set_immediate(&mut self, ticket: u64, is_immediate: bool, out: &mut Completions) {
        if !is_immediate {
            self.undeferred_tickets.remove(&ticket);
            return;
        }
        self.undeferred_tickets.insert(ticket);
        if let Some(key) = self.waiter_key(ticket) {
            self.complete(key, None, out);
        }
    }

    /// Drops a blocked call without completing it. Returns whether the call existed.
    pub(super) fn cancel(&mut self, ticket: u64) -> bool {
        self.waiter_key(ticket).map(|key| self.remove(key)).is_some()
    }

    fn complete(&mut self, key: WaitId, served: Option<&[u8]>, out: &mut Completions) {
        let (ticket, _) = key;
        let BlockedCall { evidence, waiting_reply, .. } = self.remove(key);
        let (number, reply) =
            served.map_or((0, waiting_reply), |reply| (Applied::SERVED, reply.to_vec()));
        out.push_applied(ticket, Effect::Done, number, evidence, 0..reply.len());
        out.attach_values(|| reply);
    }

    fn waiter_key(&self, ticket: u64) -> Option<WaitId> {
        self.calls.range((ticket, i64::MIN)..=(ticket, i64::MAX)).next().map(|(&key, _)| key)
    }

    fn remove(&mut self, key @ (_, token): WaitId) -> BlockedCall {
        let call = self.calls.remove(&key).expect("it is indexed");
        self.ticket_by_token.remove(&token);
        self.by_renewal_time.remove(&(call.renew_at, key));
        call
    }
}
