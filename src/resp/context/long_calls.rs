//! Calls that the client core stages. It takes each in one buffer.
//!
//! A call that is one long piece with little around it is handed over as it is, once the command that it came in has let
//! go of that buffer. Any other is first gathered, a few MiB in each turn.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};
use sunstar_client::core::{Core, LongCall};

use crate::protocol::{Budget, Charge, ENVELOPE_MAX, Rope, Shared};

/// The most bytes that are copied into one buffer in a turn.
const GATHERED_MAX: usize = 4 << 20;

/// The long calls of a core.
#[derive(Debug, Default)]
pub(crate) struct LongCalls {
    /// The long calls that were submitted since the last poll.
    new: Vec<Unsubmitted>,
    /// The calls whose pieces have to be copied together. The first is being copied into `buffer`.
    scattered: VecDeque<Unsubmitted>,
    buffer: Vec<u8>,
    /// The budget's charges for the buffers that the client core holds or is to hold, by ticket.
    charges: BTreeMap<usize, Charge>,
}

#[derive(Debug)]
struct Unsubmitted {
    ticket: usize,
    slot: Slot,
    reads: bool,
    length: usize,
    pieces: VecDeque<Shared>,
}

impl LongCalls {
    pub(super) fn push(&mut self, ticket: usize, slot: Slot, call: Rope, reads: bool) {
        let (length, pieces) = (call.len(), call.into_pieces().into());
        self.new.push(Unsubmitted { ticket, slot, reads, length, pieces });
    }

    #[inline]
    pub(crate) const fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    pub(crate) fn is_gathering(&self) -> bool {
        !self.scattered.is_empty()
    }

    /// Frees the charge for the call of this ticket, which has its outcome.
    #[inline]
    pub(crate) fn end(&mut self, ticket: usize) {
        if !self.charges.is_empty() {
            self.charges.remove(&ticket);
        }
    }

    /// Hands over the new calls that need no gathering.
    #[cold]
    pub(crate) fn hand_over(&mut self, core: &mut Core, budget: &Budget, now: Time) {
        for mut call in std::mem::take(&mut self.new) {
            let is_body = |it: &Shared| call.length - it.len() <= ENVELOPE_MAX && it.is_unique();
            let longest = (0..call.pieces.len()).max_by_key(|&at| call.pieces[at].len());
            let Some(at) = longest.filter(|&at| is_body(&call.pieces[at])) else {
                self.scattered.push_back(call);
                continue;
            };
            let join = |pieces: &VecDeque<Shared>| {
                pieces.iter().map(|it| &it[..]).collect::<Vec<_>>().concat()
            };
            let after = join(&call.pieces.split_off(at + 1));
            let body = call.pieces.pop_back().and_then(Shared::into_buffer);
            let ((buffer, body), before) = (body.expect("it is unique"), join(&call.pieces));
            self.charges.insert(call.ticket, budget.charge(call.length));
            call.submit(core, now, LongCall { before, buffer, body, after, ..LongCall::default() });
        }
    }

    /// Does one turn's gathering.
    pub(crate) fn gather(&mut self, core: &mut Core, budget: &Budget, now: Time) {
        let mut left = GATHERED_MAX;
        while left > 0
            && let Some(call) = self.scattered.front_mut()
        {
            self.buffer.reserve_exact(call.length - self.buffer.len());
            while left > 0
                && let Some(piece) = call.pieces.pop_front()
            {
                let count = piece.len().min(left);
                self.buffer.extend_from_slice(&piece[..count]);
                left -= count;
                if count < piece.len() {
                    call.pieces.push_front(piece.slice(count..piece.len()));
                }
            }
            self.charges.insert(call.ticket, budget.charge(self.buffer.len()));
            if let Some(call) = self.scattered.pop_front_if(|call| call.pieces.is_empty()) {
                let (buffer, body) = (std::mem::take(&mut self.buffer), 0..call.length);
                call.submit(core, now, LongCall { buffer, body, ..LongCall::default() });
            }
        }
    }
}

impl Unsubmitted {
    fn submit(self, core: &mut Core, now: Time, bytes: LongCall) {
        let call = LongCall { slot: self.slot, reads: self.reads, ..bytes };
        core.submit_long(now, self.ticket as u64, call).expect("its length was checked");
    }
}
