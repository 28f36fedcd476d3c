//! A transaction's requests to slots other than its primary slot, and their *receipts*: the slots' prepared replies.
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

use super::failure::{Outcome, limit_error, static_limit};
use super::legacy::ReplyPredictions;

/// The first byte of a prepared reply whose request exceeded a limit. The error message follows.
pub(crate) const LIMIT_ERROR_TAG: u8 = 0;

/// A script that awaits other slots may continue with this many guessed replies, plus two per real reply. The limit
/// ends loops that poll for a change.
const BASE_GUESS_LIMIT: usize = 256;

/// How many of a slot's replies from an earlier prepare are searched when guessing the reply to a request.
const GUESS_SEARCH_WINDOW: usize = 32;

/// How many copies of a request to another slot, and of its reply, the primary slot holds. Used to estimate memory.
const REQUEST_MEMORY_FACTOR: usize = 3;
const REPLY_MEMORY_FACTOR: usize = 2;

/// The requests that one call has made to other slots, and those slots' prepared replies.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each says something else of the call")]
pub(crate) struct RemoteCalls {
    prepared_replies: Vec<u8>,
    by_slot: BTreeMap<Slot, SlotRequests>,
    /// The total size in bytes of the requests to other slots, including one that is about to be made.
    pub(crate) request_bytes: usize,
    known_reply_count: usize,
    guessed_reply_count: usize,
    /// The slot ranges, if the transaction locks ranges instead of single slots. A range is identified by its first slot.
    pub(crate) slot_ranges: Option<SlotRanges>,
    /// For each group, the slot that receives the transaction's requests and stores its prepare record. `None` if each
    /// slot is prepared separately.
    pub(crate) prepare_record_slots: Option<Keepers>,
    /// Whether the command runs on an empty keyspace, only to discover which requests it sends to which slots.
    pub(crate) is_dry_run: bool,
    /// Whether a keyspace-wide command such as `SCAN` needs the groups' slot ranges, which the transaction lacks.
    pub(crate) needs_slot_ranges: bool,
    /// Whether the call should go straight to its primary slot, because predicting its requests saves no round trip.
    pub(crate) needs_primary_slot: bool,
    pub(crate) has_read_clock: bool,
    /// Earlier replies, used to guess a script's missing replies. Only cluster version 4 runs scripts in the primary slot.
    pub(crate) reply_predictions: ReplyPredictions,
}

#[derive(Default)]
struct SlotRequests {
    /// The requests to the slot, each encoded as a length-prefixed argument.
    requests: Vec<u8>,
    /// The byte range in `prepared_replies` of this slot's replies that the running command has not consumed yet.
    unread_replies: std::ops::Range<usize>,
    has_guessed_reply: bool,
    /// The number of requests that the call had made before its first request to this slot.
    first_request_index: usize,
}

impl SlotRequests {
    fn differs_from_prepared(&self) -> bool {
        self.has_guessed_reply || !self.unread_replies.is_empty()
    }
}

pub(crate) fn request_digest(request: &[u8]) -> u64 {
    content_hash::of_bytes(0, request)
}

impl RemoteCalls {
    /// Creates the state from `replies`: one length-prefixed argument per slot, with the replies from its prepare.
    pub(crate) fn new(replies: &[u8]) -> Option<Self> {
        let mut remote = Self { prepared_replies: replies.to_vec(), ..Self::default() };
        let mut end = 0;
        for mut slot_replies in if replies.is_empty() { Vec::new() } else { arguments_of(replies)? }
        {
            end += size_of::<u32>() + slot_replies.len();
            let slot = take_slot(&mut slot_replies)?;
            let unread_replies = end - slot_replies.len()..end;
            remote.by_slot.insert(slot, SlotRequests { unread_replies, ..SlotRequests::default() });
        }
        Some(remote)
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        REQUEST_MEMORY_FACTOR * self.request_bytes
            + REPLY_MEMORY_FACTOR * self.prepared_replies.len()
    }

    /// Records a request to another slot, and returns the reply or error that the slot gave when it prepared the
    /// request. Returns `None` if there is none yet, so that the reply must be guessed.
    pub(crate) fn request(&mut self, slot: Slot, request: &[u8]) -> Outcome<Option<&[u8]>> {
        sunstar_meter::charge_bytes(30, request.len());
        let slot = self.slot_ranges.as_ref().map_or(slot, |ranges| ranges.first_of(slot));
        let calls = self.by_slot.entry(slot).or_default();
        if calls.requests.is_empty() {
            calls.first_request_index = self.known_reply_count + self.guessed_reply_count;
        }
        push_argument(&mut calls.requests, request);
        let mut rest = &self.prepared_replies[calls.unread_replies.clone()];
        let is_same =
            !calls.has_guessed_reply && take_word(&mut rest) == Some(request_digest(request));
        let Some(reply) = take_argument(&mut rest).filter(|_| is_same) else {
            calls.has_guessed_reply = true;
            self.guessed_reply_count += 1;
            return Ok(None);
        };
        calls.unread_replies.start = calls.unread_replies.end - rest.len();
        self.known_reply_count += 1;
        match reply {
            [LIMIT_ERROR_TAG, text @ ..] => {
                Err(limit_error(String::from_utf8_lossy(text).into_owned()))
            }
            reply => Ok(Some(reply)),
        }
    }

    /// Guesses the reply to a request from an identical one that the slot prepared in an earlier attempt. The requests
    /// before it differ this time, but they rarely affect its reply.
    pub(crate) fn earlier_reply(&mut self, slot: Slot, digest: u64) -> Option<Vec<u8>> {
        let calls = self.by_slot.get_mut(&slot)?;
        let mut rest = &self.prepared_replies[calls.unread_replies.clone()];
        let replies = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
        let (_, reply) = replies.take(GUESS_SEARCH_WINDOW).find(|&(own, _)| own == digest)?;
        calls.unread_replies.start = calls.unread_replies.end - rest.len();
        (!matches!(reply, [] | [LIMIT_ERROR_TAG | b'-', ..])).then(|| reply.to_vec())
    }

    pub(crate) const fn check_guessed_reply_limit(&self) -> Outcome {
        if self.guessed_reply_count > BASE_GUESS_LIMIT + 2 * self.known_reply_count {
            return Err(static_limit("ERR no client is told this"));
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
            self.requested_slots().filter(|(_, it)| wants_all || it.differs_from_prepared());
        slots.map(|(slot, it)| (slot, &it.requests[..])).collect()
    }

    pub(crate) fn requests_by_first_use(&self) -> Vec<(Slot, Vec<u8>)> {
        let mut needs: Vec<_> = self.requested_slots().collect();
        needs.sort_by_key(|(_, it)| it.first_request_index);
        needs.into_iter().map(|(slot, it)| (slot, it.requests.clone())).collect()
    }

    /// Returns the slots that the call has sent requests to, including all slots that their prepare records cover.
    pub(crate) fn participant_slots(&self) -> Vec<Slot> {
        let requested: Vec<_> = self.requested_slots().map(|(slot, _)| slot).collect();
        let Some(record_slots) = &self.prepare_record_slots else { return requested };
        record_slots.represented_slots(|it| requested.binary_search(&it).is_ok())
    }

    fn requested_slots(&self) -> impl Iterator<Item = (Slot, &SlotRequests)> {
        self.by_slot.iter().filter(|(_, it)| !it.requests.is_empty()).map(|(&slot, it)| (slot, it))
    }
}
