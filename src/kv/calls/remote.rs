//! What a call asks of other slots than its primary, and what their receipts answer.
//!
//! ```text
//! receipt: slot (digest length reply)…        one for each request, in the order of the requests
//! ```
//!
//! A reply depends on the slot's earlier requests, so it counts only if those were the same too. A request without a
//! reply is noted, and the call goes on without one, to find further ones. All that it does is then undone.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, push_argument};
use sunstar_store::encoding::content_hash;
use sunstar_txn::encoding::{take_argument, take_slot, take_word};
use sunstar_txn::{Keepers, SlotRanges};

use super::failure::{Failure, fixed_limit, limit};
use super::legacy::Hints;

/// The byte that stands in a receipt for a limit that the request has met. The error's text follows.
pub(crate) const LIMIT: u8 = 0;

/// A script may guess this often, and twice more for each true reply. One that loops until a reply changes would never end.
const GUESSES_MIN: usize = 256;

/// How many replies of an outdated receipt are searched for a guess.
const LOOKAHEAD: usize = 32;

/// How many copies of a request, and of a receipt, are in memory before the primary slot's answer is stored.
const REQUEST_COPIES: usize = 3;
const RECEIPT_COPIES: usize = 2;

/// The requests of one call so far.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each says something else of the call")]
pub(crate) struct Remote {
    /// All receipts.
    bytes: Vec<u8>,
    slots: BTreeMap<Slot, Asked>,
    /// The bytes of all requests, including one that is about to be made.
    pub(crate) request_bytes: usize,
    answered: usize,
    guessed: usize,
    /// The ranges, if the transaction locks these instead of slots. Each is named by its first slot.
    pub(crate) ranges: Option<SlotRanges>,
    /// The keepers, if the transaction prepares by groups. They get the requests of their slots.
    pub(crate) keepers: Option<Keepers>,
    /// The call runs without any keys, only to find its requests.
    pub(crate) is_draft: bool,
    /// The call has met a command on the whole keyspace, and has no ranges.
    pub(crate) needs_ranges: bool,
    /// The call has met a command for which a draft saves no round.
    pub(crate) needs_primary: bool,
    /// A script has asked for the time.
    pub(crate) has_read_time: bool,
    /// What a script's guesses are made from. Only cluster version 4 runs scripts in the primary slot.
    pub(crate) hints: Hints,
}

#[derive(Default)]
struct Asked {
    /// The requests to this slot, each as an argument.
    requests: Vec<u8>,
    /// What is left of the slot's receipt.
    receipt: std::ops::Range<usize>,
    has_guessed: bool,
    /// How many requests the call had made before its first one here.
    first_use: usize,
}

impl Asked {
    fn differs(&self) -> bool {
        self.has_guessed || !self.receipt.is_empty()
    }
}

pub(crate) fn digest_of(request: &[u8]) -> u64 {
    content_hash::of_bytes(0, request)
}

impl Remote {
    /// A call's state before its first request. `receipts`: each as an argument.
    pub(crate) fn new(receipts: &[u8]) -> Option<Self> {
        let mut remote = Self { bytes: receipts.to_vec(), ..Self::default() };
        let mut end = 0;
        for mut receipt in if receipts.is_empty() { Vec::new() } else { arguments_of(receipts)? } {
            end += size_of::<u32>() + receipt.len();
            let slot = take_slot(&mut receipt)?;
            let asked = Asked { receipt: end - receipt.len()..end, ..Asked::default() };
            remote.slots.insert(slot, asked);
        }
        Some(remote)
    }

    /// The working memory that requests and receipts take.
    pub(crate) const fn memory(&self) -> usize {
        REQUEST_COPIES * self.request_bytes + RECEIPT_COPIES * self.bytes.len()
    }

    /// The reply to a request, which may be an error; `None` if it has to be guessed.
    pub(crate) fn ask(&mut self, slot: Slot, request: &[u8]) -> Result<Option<&[u8]>, Failure> {
        sunstar_meter::charge_bytes(30, request.len());
        let slot = self.ranges.as_ref().map_or(slot, |ranges| ranges.first_of(slot));
        let asked = self.slots.entry(slot).or_default();
        if asked.requests.is_empty() {
            asked.first_use = self.answered + self.guessed;
        }
        push_argument(&mut asked.requests, request);
        let mut rest = &self.bytes[asked.receipt.clone()];
        let is_same = !asked.has_guessed && take_word(&mut rest) == Some(digest_of(request));
        let Some(reply) = take_argument(&mut rest).filter(|_| is_same) else {
            asked.has_guessed = true;
            self.guessed += 1;
            return Ok(None);
        };
        asked.receipt.start = asked.receipt.end - rest.len();
        self.answered += 1;
        match reply {
            [LIMIT, text @ ..] => Err(limit(String::from_utf8_lossy(text).into_owned())),
            reply => Ok(Some(reply)),
        }
    }

    /// A guess for a request that has just had no reply: what the rest of the slot's receipt says to the same one. Other
    /// requests have come before it this time, but most of them change nothing for it.
    pub(crate) fn earlier_reply(&mut self, slot: Slot, digest: u64) -> Option<Vec<u8>> {
        let asked = self.slots.get_mut(&slot)?;
        let mut rest = &self.bytes[asked.receipt.clone()];
        let replies = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
        let (_, reply) = replies.take(LOOKAHEAD).find(|&(own, _)| own == digest)?;
        asked.receipt.start = asked.receipt.end - rest.len();
        (!matches!(reply, [] | [LIMIT | b'-', ..])).then(|| reply.to_vec())
    }

    /// Ends a script that has guessed enough.
    pub(crate) const fn check_guesses(&self) -> Result<(), Failure> {
        if self.guessed > GUESSES_MIN + 2 * self.answered {
            return Err(fixed_limit("ERR no client is told this"));
        }
        Ok(())
    }

    pub(crate) const fn has_guessed(&self) -> bool {
        self.guessed > 0
    }

    /// The slots whose prepared requests differ from the call's, each with the call's requests. With `wants_all`, every
    /// slot that was asked.
    pub(crate) fn needs(&self, wants_all: bool) -> Vec<(Slot, &[u8])> {
        self.asked()
            .filter(|(_, it)| wants_all || it.differs())
            .map(|(slot, it)| (slot, &it.requests[..]))
            .collect()
    }

    /// Every slot that was asked, with its requests, in the order of first use.
    pub(crate) fn needs_by_first_use(&self) -> Vec<(Slot, Vec<u8>)> {
        let mut needs: Vec<_> = self.asked().collect();
        needs.sort_by_key(|(_, it)| it.first_use);
        needs.into_iter().map(|(slot, it)| (slot, it.requests.clone())).collect()
    }

    /// The slots of which the call has asked anything, and those that they are the keepers of.
    pub(crate) fn slots(&self) -> Vec<Slot> {
        let asked: Vec<_> = self.asked().map(|(slot, _)| slot).collect();
        let kept =
            self.keepers.as_ref().map(|all| all.slots_of(|it| asked.binary_search(&it).is_ok()));
        kept.unwrap_or(asked)
    }

    fn asked(&self) -> impl Iterator<Item = (Slot, &Asked)> {
        self.slots.iter().filter(|(_, it)| !it.requests.is_empty()).map(|(&slot, it)| (slot, it))
    }
}
