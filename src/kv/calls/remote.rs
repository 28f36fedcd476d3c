//! A transaction's requests to slots other than its home slot, and their *receipts*: the slots' prepared replies.
//!
//! ```text
//! receipt: slot (digest length reply)…        one for each request, in the order of the requests
//! ```
//!
//! A reply depends on the slot's earlier requests, so it counts only if those were the same too. A request without a
//! reply is recorded, and the call continues in order to discover further requests. It is then rolled back.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, push_argument};
use sunstar_store::encoding::content_hash;
use sunstar_txn::encoding::{take_argument, take_slot, take_word};
use sunstar_txn::{Keepers, SlotRanges};

use super::failure::{Outcome, limit_error, static_limit_error};
use super::replay::ScriptReplyPredictor;

/// Starts a participant's reply in two-phase commit if its command exceeded a limit. The error message follows.
pub(crate) const LIMIT_ERROR_TAG: u8 = 0;

/// How many replies from other slots may be guessed, so that a script runs on without waiting for them. Each real reply
/// allows two more. Without a limit, a script that polls for a change would loop on guesses forever.
const GUESSED_REPLY_BASE_LIMIT: usize = 256;

/// When a script needs a reply that another slot has not sent yet, it gets a guess. This many of that slot's replies
/// from an earlier prepare round are searched for one.
const REPLY_GUESS_SEARCH_WINDOW: usize = 32;

/// For memory estimates: how many copies a transaction keeps of each request to another slot, and of its reply.
const REQUEST_COPIES_IN_MEMORY: usize = 3;
const REPLY_COPIES_IN_MEMORY: usize = 2;

/// The requests that one call has made to other slots, and those slots' prepared replies.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each says something else of the call")]
pub(crate) struct CrossSlotRequests {
    participant_replies: Vec<u8>,
    by_slot: BTreeMap<Slot, SlotRequests>,
    /// The total size in bytes of the requests to other slots, including one that is about to be made.
    pub(crate) request_bytes: usize,
    known_reply_count: usize,
    guessed_reply_count: usize,
    /// The slot ranges, if the transaction locks ranges instead of single slots. A range is identified by its first slot.
    pub(crate) slot_ranges: Option<SlotRanges>,
    /// The one slot in each group that takes part in two-phase commit for the whole group, and stores its prepared
    /// writes. `None` if each slot takes part separately.
    pub(crate) keepers: Option<Keepers>,
    /// Whether the command runs on an empty keyspace, only to discover which requests it sends to which slots.
    pub(crate) is_dry_run: bool,
    /// Whether the transaction ran a command on all keys, such as `SCAN`, without knowing each group's slot ranges.
    pub(crate) needs_slot_ranges: bool,
    /// Whether to start at the slot that decides the commit, as predicting other slots' requests saves no round trip.
    pub(crate) should_run_in_home_slot: bool,
    pub(crate) has_read_clock: bool,
    /// A script's earlier replies, used to guess those that other slots have yet to send. Only for cluster version 4,
    /// which runs cross-group scripts in the transaction's home slot.
    pub(crate) reply_predictor: ScriptReplyPredictor,
}

#[derive(Default)]
struct SlotRequests {
    /// The requests to the slot, each encoded as a length-prefixed argument.
    requests: Vec<u8>,
    /// The byte range in `participant_replies` of this slot's replies that the running command has not consumed yet.
    unread_replies_range: std::ops::Range<usize>,
    has_guessed_reply: bool,
    /// The position of this slot's first request among all the requests that the transaction has made.
    first_request_index: usize,
}

impl SlotRequests {
    fn differs_from_prepared(&self) -> bool {
        self.has_guessed_reply || !self.unread_replies_range.is_empty()
    }
}

pub(crate) fn request_digest(request: &[u8]) -> u64 {
    content_hash::of_bytes(0, request)
}

impl CrossSlotRequests {
    /// Parses what the other slots replied when they prepared. `replies` has one length-prefixed argument per slot.
    pub(crate) fn new(replies: &[u8]) -> Option<Self> {
        let mut remote = Self { participant_replies: replies.to_vec(), ..Self::default() };
        let mut end = 0;
        for mut slot_replies in if replies.is_empty() { Vec::new() } else { arguments_of(replies)? }
        {
            end += size_of::<u32>() + slot_replies.len();
            let slot = take_slot(&mut slot_replies)?;
            let unread_replies_range = end - slot_replies.len()..end;
            let requests = SlotRequests { unread_replies_range, ..SlotRequests::default() };
            remote.by_slot.insert(slot, requests);
        }
        Some(remote)
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        REQUEST_COPIES_IN_MEMORY * self.request_bytes
            + REPLY_COPIES_IN_MEMORY * self.participant_replies.len()
    }

    /// Records a transaction's request to another slot, and returns that slot's result from the prepare phase. Returns
    /// `None` if the slot has not prepared this request yet, in which case the caller continues with a guessed reply.
    pub(crate) fn request(&mut self, slot: Slot, request: &[u8]) -> Outcome<Option<&[u8]>> {
        sunstar_meter::charge_bytes(30, request.len());
        let slot = self.slot_ranges.as_ref().map_or(slot, |ranges| ranges.first_of(slot));
        let calls = self.by_slot.entry(slot).or_default();
        if calls.requests.is_empty() {
            calls.first_request_index = self.known_reply_count + self.guessed_reply_count;
        }
        push_argument(&mut calls.requests, request);
        let mut rest = &self.participant_replies[calls.unread_replies_range.clone()];
        let is_same =
            !calls.has_guessed_reply && take_word(&mut rest) == Some(request_digest(request));
        let Some(reply) = take_argument(&mut rest).filter(|_| is_same) else {
            calls.has_guessed_reply = true;
            self.guessed_reply_count += 1;
            return Ok(None);
        };
        calls.unread_replies_range.start = calls.unread_replies_range.end - rest.len();
        self.known_reply_count += 1;
        match reply {
            [LIMIT_ERROR_TAG, text @ ..] => {
                Err(limit_error(String::from_utf8_lossy(text).into_owned()))
            }
            reply => Ok(Some(reply)),
        }
    }

    /// Guesses a request's reply by reusing what the slot replied to the same request in the transaction's earlier
    /// attempt. It is only a guess because the preceding requests have changed, though that rarely matters.
    pub(crate) fn guess_from_last_attempt(&mut self, slot: Slot, digest: u64) -> Option<Vec<u8>> {
        let calls = self.by_slot.get_mut(&slot)?;
        let mut rest = &self.participant_replies[calls.unread_replies_range.clone()];
        let replies = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
        let (_, reply) = replies.take(REPLY_GUESS_SEARCH_WINDOW).find(|&(own, _)| own == digest)?;
        calls.unread_replies_range.start = calls.unread_replies_range.end - rest.len();
        (!matches!(reply, [] | [LIMIT_ERROR_TAG | b'-', ..])).then(|| reply.to_vec())
    }

    pub(crate) const fn check_guessed_reply_limit(&self) -> Outcome {
        if self.guessed_reply_count > GUESSED_REPLY_BASE_LIMIT + 2 * self.known_reply_count {
            return Err(static_limit_error("ERR no client is told this"));
        }
        Ok(())
    }

    pub(crate) const fn has_guessed_reply(&self) -> bool {
        self.guessed_reply_count > 0
    }

    /// Returns the requests that slots must still prepare, because they differ from those already prepared. With
    /// `wants_all`, returns the requests of every slot.
    pub(crate) fn requests_to_prepare(&self, wants_all: bool) -> Vec<(Slot, &[u8])> {
        let slots =
            self.slots_with_requests().filter(|(_, it)| wants_all || it.differs_from_prepared());
        slots.map(|(slot, it)| (slot, &it.requests[..])).collect()
    }

    pub(crate) fn slot_requests_in_use_order(&self) -> Vec<(Slot, Vec<u8>)> {
        let mut needs: Vec<_> = self.slots_with_requests().collect();
        needs.sort_by_key(|(_, it)| it.first_request_index);
        needs.into_iter().map(|(slot, it)| (slot, it.requests.clone())).collect()
    }

    /// Returns the slots in the transaction: those it sent requests to, and any that are prepared together with them.
    pub(crate) fn participant_slots(&self) -> Vec<Slot> {
        let requested: Vec<_> = self.slots_with_requests().map(|(slot, _)| slot).collect();
        let Some(keepers) = &self.keepers else { return requested };
        keepers.represented_slots(|it| requested.binary_search(&it).is_ok())
    }

    fn slots_with_requests(&self) -> impl Iterator<Item = (Slot, &SlotRequests)> {
        self.by_slot.iter().filter(|(_, it)| !it.requests.is_empty()).map(|(&slot, it)| (slot, it))
    }
}
