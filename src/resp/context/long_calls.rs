//! Calls that are too long for one frame. The client core takes each as one buffer, and sends it in pieces.
//!
//! A call that is mostly one long buffer is handed over without copying, once its command has released that buffer. Any
//! other call is first copied together, a few MiB per event-loop turn.
//!
//! The number of pieces in flight starts at one and adapts to the link, up to 10 MiB in each direction. The group keeps
//! the pieces of a client that has disconnected for about a minute.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Slot, Time};
use sunstar_client::core::{Core, LongCall};
use sunstar_pool::{MemoryCharge, Part, Pool};

use crate::protocol::{BYTES_AROUND_PAYLOAD_MAX, Rope, SharedBytes};

/// The maximum bytes copied per event-loop turn when the fragments of long commands are joined into one buffer.
const COPY_BYTES_PER_TURN: usize = 4 << 20;

/// One core's calls that are too long for a single frame.
#[derive(Debug, Default)]
pub(crate) struct LongCalls {
    /// The long calls that were submitted since the last poll.
    new: Vec<UnsubmittedCall>,
    /// The calls whose fragments must be concatenated before sending. The first is being copied into `buffer`.
    fragmented_calls: VecDeque<UnsubmittedCall>,
    concatenation_buffer: Vec<u8>,
    /// The memory reserved for each long request's buffer, by request ID. Held until the client core is done with it.
    memory_charges: BTreeMap<usize, MemoryCharge>,
}

#[derive(Debug)]
struct UnsubmittedCall {
    ticket: usize,
    slot: Slot,
    is_read: bool,
    length: usize,
    payload_fragments: VecDeque<SharedBytes>,
}

impl LongCalls {
    pub(super) fn push(&mut self, ticket: usize, slot: Slot, call: Rope, is_read: bool) {
        let (length, payload_fragments) = (call.len(), call.into_pieces().into());
        self.new.push(UnsubmittedCall { ticket, slot, is_read, length, payload_fragments });
    }

    #[inline]
    pub(crate) const fn has_new_calls(&self) -> bool {
        !self.new.is_empty()
    }

    pub(crate) fn has_fragmented_calls(&self) -> bool {
        !self.fragmented_calls.is_empty()
    }

    #[inline]
    pub(crate) fn release_memory(&mut self, ticket: usize) {
        if !self.memory_charges.is_empty() {
            self.memory_charges.remove(&ticket);
        }
    }

    /// Submits each new large request whose bytes are nearly all in one buffer. The other requests are queued, so that
    /// `concatenate_fragments` first copies their pieces together.
    #[cold]
    pub(crate) fn submit_new_calls(&mut self, core: &mut Core, pool: &Pool, now: Time) {
        for mut call in std::mem::take(&mut self.new) {
            let is_body = |it: &SharedBytes| {
                call.length - it.len() <= BYTES_AROUND_PAYLOAD_MAX && it.is_unique()
            };
            let fragments = &mut call.payload_fragments;
            let longest = (0..fragments.len()).max_by_key(|&at| fragments[at].len());
            let Some(at) = longest.filter(|&at| is_body(&fragments[at])) else {
                self.fragmented_calls.push_back(call);
                continue;
            };
            let join = |pieces: &VecDeque<SharedBytes>| {
                pieces.iter().map(|it| &it[..]).collect::<Vec<_>>().concat()
            };
            let after = join(&fragments.split_off(at + 1));
            let body = fragments.pop_back().and_then(SharedBytes::into_buffer);
            let ((buffer, body), before) = (body.expect("it is unique"), join(fragments));
            self.memory_charges.insert(call.ticket, pool.charge(Part::Long, call.length));
            call.submit(core, now, LongCall { before, buffer, body, after, ..LongCall::default() });
        }
    }

    /// Joins the fragments of long requests, up to `COPY_BYTES_PER_TURN` bytes, and submits each one that is complete.
    pub(crate) fn concatenate_fragments(&mut self, core: &mut Core, pool: &Pool, now: Time) {
        let mut left = COPY_BYTES_PER_TURN;
        while left > 0
            && let Some(call) = self.fragmented_calls.front_mut()
        {
            self.concatenation_buffer.reserve_exact(call.length - self.concatenation_buffer.len());
            while left > 0
                && let Some(piece) = call.payload_fragments.pop_front()
            {
                let count = piece.len().min(left);
                self.concatenation_buffer.extend_from_slice(&piece[..count]);
                left -= count;
                if count < piece.len() {
                    call.payload_fragments.push_front(piece.slice(count..piece.len()));
                }
            }
            self.memory_charges
                .insert(call.ticket, pool.charge(Part::Long, self.concatenation_buffer.len()));
            let calls = &mut self.fragmented_calls;
            if let Some(call) = calls.pop_front_if(|call| call.payload_fragments.is_empty()) {
                let (buffer, body) =
                    (std::mem::take(&mut self.concatenation_buffer), 0..call.length);
                call.submit(core, now, LongCall { buffer, body, ..LongCall::default() });
            }
        }
    }
}

impl UnsubmittedCall {
    fn submit(self, core: &mut Core, now: Time, bytes: LongCall) {
        let call = LongCall { slot: self.slot, reads: self.is_read, ..bytes };
        core.submit_long(now, self.ticket as u64, call).expect("its length was checked");
    }
}
