//! Holds back the server's "no element yet" reply to a blocking command, such as `BLPOP` (`schema/collections.md`).
//!
//! The caller gets that reply only when it is time to renew the wait, so it needs no timer of its own. If an element
//! arrives first, the command completes with that result instead. So does a renewal in flight, if its caller has
//! named the token: the renewal's own reply would bring the same result, but up to one write later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sunstar_base::{Micros, Time};
use sunstar_txn::locks::WAIT_REPLY_PREFIX;

use super::completions::{Completions, IGNORED_TICKET};
use super::unrouted::Caller;
use crate::api::collections::parse_wait_renewal_delay;
use crate::api::{Applied, Effect, Evidence, Place};

/// Identifies a blocked command: the caller's request ID, and the token with which the server will wake it.
pub(super) type WaitId = (u64, i64);

#[derive(Debug, Default)]
pub(super) struct BlockedCalls {
    calls: BTreeMap<WaitId, BlockedCall>,
    /// Lookup tables for `calls`: by the server's wake-up token, and by the time at which the wait must be renewed.
    ticket_by_token: BTreeMap<i64, u64>,
    by_renewal_time: BTreeSet<(Time, WaitId)>,
    /// The blocking commands whose caller gets even a "still waiting" reply, which is normally held back.
    undeferred_tickets: BTreeSet<u64>,
    /// The wake-up tokens of the renewals that may complete before their replies, by ticket.
    token_by_renewal: BTreeMap<u64, i64>,
    /// The wake-ups since the last poll that found no blocked call, by token. They are collected so that one pass over
    /// the unanswered commands finds all their renewals.
    unclaimed_wakeups: BTreeMap<i64, (Place, Vec<u8>)>,
    /// If it is unknown whether a blocking command ran, the client keeps retrying for this long after its deadline.
    /// Defaults to the command's own timeout in whole seconds.
    pub(super) grace_period: Option<Micros>,
}

#[derive(Debug)]
struct BlockedCall {
    renew_at: Time,
    evidence: Evidence,
    still_waiting_reply: Vec<u8>,
}

impl BlockedCalls {
    /// Keeps a blocking command pending until it gets an element or must renew its wait at the server. Returns when to
    /// renew, or `None` if it completes now. `notice`: the server's "waiting" reply, at `range` in the frame's values.
    pub(super) fn defer_completion(
        &mut self,
        key @ (ticket, token): WaitId,
        evidence: Evidence,
        notice: &[u8],
        range: Range<usize>,
        now: Time,
        out: &mut Completions,
    ) -> Option<Time> {
        let is_immediate = self.undeferred_tickets.contains(&ticket);
        if is_immediate || self.ticket_by_token.contains_key(&token) {
            out.push_applied(ticket, Effect::Done, 0, evidence, range);
            return None;
        }
        let renew_at = now + parse_wait_renewal_delay(notice);
        let still_waiting_reply = notice.to_vec();
        self.calls.insert(key, BlockedCall { renew_at, evidence, still_waiting_reply });
        self.ticket_by_token.insert(token, ticket);
        self.by_renewal_time.insert((renew_at, key));
        Some(renew_at)
    }

    /// Completes the blocking command (such as `BLPOP`) identified by `token`, now that its `reply` has arrived.
    pub(super) fn complete_served(
        &mut self,
        token: i64,
        place: Place,
        reply: &[u8],
        out: &mut Completions,
    ) {
        if let Some(&ticket) = self.ticket_by_token.get(&token) {
            self.complete((ticket, token), Some(reply), out);
        } else if !self.token_by_renewal.is_empty() && !reply.starts_with(WAIT_REPLY_PREFIX) {
            self.unclaimed_wakeups.insert(token, (place, reply.to_vec()));
        }
    }

    pub(super) fn mark_renewal(&mut self, (ticket, token): WaitId) {
        if !self.undeferred_tickets.contains(&ticket) {
            self.token_by_renewal.insert(ticket, token);
        }
    }

    /// Completes the renewals whose wake-ups have arrived. They stay in their frames, and their replies are ignored.
    #[inline]
    pub(super) fn complete_renewals<'a>(
        &mut self,
        unanswered: impl Iterator<Item = &'a mut Caller>,
        out: &mut Completions,
    ) {
        if self.unclaimed_wakeups.is_empty() {
            return;
        }
        for caller in unanswered {
            // A chained command may be parked, and its caller then needs the ticket.
            if !caller.follows_previous
                && let Some(token) = self.token_by_renewal.get(&caller.ticket)
                && let Some((place, reply)) = self.unclaimed_wakeups.remove(token)
            {
                let ticket = std::mem::replace(&mut caller.ticket, IGNORED_TICKET);
                let evidence = Evidence { place, ..Evidence::default() };
                // The number is not `Applied::SERVED`, because the renewal makes the group forget the reply.
                out.push_applied(ticket, Effect::Done, 0, evidence, 0..reply.len());
                out.attach_value_buffer(|| reply);
            }
        }
        self.unclaimed_wakeups.clear();
    }

    /// A blocking command must be resent periodically to keep waiting. Completes those for which that is due by `time`,
    /// and returns when the next one is due.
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
        self.token_by_renewal.remove(&ticket);
        if !is_immediate {
            self.undeferred_tickets.remove(&ticket);
            return;
        }
        self.undeferred_tickets.insert(ticket);
        if let Some(key) = self.wait_id_for_ticket(ticket) {
            self.complete(key, None, out);
        }
    }

    /// Drops a blocked call without completing it. Returns whether the call existed.
    pub(super) fn cancel(&mut self, ticket: u64) -> bool {
        self.token_by_renewal.remove(&ticket);
        self.wait_id_for_ticket(ticket).map(|key| self.remove(key)).is_some()
    }

    fn complete(&mut self, key: WaitId, served: Option<&[u8]>, out: &mut Completions) {
        let (ticket, _) = key;
        let BlockedCall { evidence, still_waiting_reply, .. } = self.remove(key);
        let (number, reply) =
            served.map_or((0, still_waiting_reply), |reply| (Applied::SERVED, reply.to_vec()));
        out.push_applied(ticket, Effect::Done, number, evidence, 0..reply.len());
        out.attach_value_buffer(|| reply);
    }

    fn wait_id_for_ticket(&self, ticket: u64) -> Option<WaitId> {
        self.calls.range((ticket, i64::MIN)..=(ticket, i64::MAX)).next().map(|(&key, _)| key)
    }

    fn remove(&mut self, key @ (_, token): WaitId) -> BlockedCall {
        let call = self.calls.remove(&key).expect("it is indexed");
        self.ticket_by_token.remove(&token);
        self.by_renewal_time.remove(&(call.renew_at, key));
        call
    }
}
