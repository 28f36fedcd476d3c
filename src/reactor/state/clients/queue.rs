//! Commands on their way into the log.
//!
//! ```text
//! client frame ──▶ proposal (the next entry) ──propose──▶ proposed ──apply──▶ reply
//! ```
//!
//! Frames of one turn for one group share an entry; the entry's payload is the frames as they came.
//!
//! A frame is copied into a buffer of its own once, here or for its way from another core. If it is
//! alone in its proposal, that buffer is the payload. Small frames are appended to the one before;
//! large ones are joined when the proposal is taken, because a growing buffer would move them again
//! and again.

use std::collections::VecDeque;

use sunstar_base::AlignedBuf;

use crate::messages::requests::{Proposal, Waiting};

/// The most bytes of proposals that one group may queue; past it clients are told to come back
/// later.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// Room for the allowance that ends an entry, so that a proposal of one frame is not moved for it.
const ALLOWANCE_BYTES: usize = 48;

/// Bytes of the smallest frame that is not appended to the one before.
const LARGE_BYTES: usize = 4 << 10;

/// A proposal whose payload is in parts: `earlier`, then that of `proposal`.
#[derive(Debug, Default)]
struct Parts {
    earlier: Vec<AlignedBuf>,
    proposal: Proposal,
    /// Bytes of all parts together.
    bytes: usize,
}

impl Parts {
    fn appends(&self, length: usize) -> bool {
        length < LARGE_BYTES && !self.proposal.payload.is_empty()
    }

    fn begin(&mut self, part: AlignedBuf) {
        let last = std::mem::replace(&mut self.proposal.payload, part);
        if !last.is_empty() {
            self.earlier.push(last);
        }
    }

    fn join(self) -> Proposal {
        if self.earlier.is_empty() {
            return self.proposal;
        }
        let mut payload = AlignedBuf::with_capacity(self.bytes + ALLOWANCE_BYTES);
        for part in self.earlier.iter().chain([&self.proposal.payload]) {
            payload.extend_from_slice(part);
        }
        Proposal { payload, ..self.proposal }
    }
}

/// A copy of a frame that can become an entry's payload as it is.
pub(crate) fn payload_of(frame: &[u8]) -> AlignedBuf {
    let mut payload = AlignedBuf::with_capacity(frame.len() + ALLOWANCE_BYTES);
    payload.extend_from_slice(frame);
    payload
}

/// One group's proposals, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    proposals: VecDeque<Parts>,
    bytes: usize,
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.proposals.is_empty()
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Waiting> {
        self.proposals.iter().flat_map(|parts| &parts.proposal.waiting)
    }

    /// Bytes of all queued proposals.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether another frame of `length` bytes would exceed the bound.
    pub(crate) fn is_full(&self, length: usize) -> bool {
        self.bytes + length > QUEUE_BYTES_MAX
    }

    /// Adds a frame to the newest proposal, or to a new one if that would grow past `entry_max`
    /// bytes.
    pub(crate) fn push(&mut self, waiting: Waiting, frame: &[u8], entry_max: usize) {
        self.push_unawaited(frame, entry_max);
        let parts = self.proposals.back_mut().expect("pushed to just now");
        parts.proposal.waiting.push(waiting);
    }

    /// Adds a frame whose outcome no client awaits. Either all frames of a queue are awaited, or
    /// none.
    pub(crate) fn push_unawaited(&mut self, frame: &[u8], entry_max: usize) {
        let parts = self.make_room(frame.len(), entry_max);
        if parts.appends(frame.len()) {
            parts.proposal.payload.extend_from_slice(frame);
        } else {
            parts.begin(payload_of(frame));
        }
    }

    /// Adds frames in a buffer of their own: another core's frame, or another queue's proposal.
    pub(crate) fn push_owned(&mut self, waiting: &[Waiting], frames: AlignedBuf, entry_max: usize) {
        let parts = self.make_room(frames.len(), entry_max);
        if parts.appends(frames.len()) {
            parts.proposal.payload.extend_from_slice(&frames);
        } else {
            parts.begin(frames);
        }
        parts.proposal.waiting.extend_from_slice(waiting);
    }

    /// Takes the oldest proposal.
    pub(crate) fn pop(&mut self) -> Option<Proposal> {
        let parts = self.proposals.pop_front()?;
        self.bytes -= parts.bytes;
        Some(parts.join())
    }

    /// Counts `length` more bytes, and returns the proposal that takes them.
    fn make_room(&mut self, length: usize, entry_max: usize) -> &mut Parts {
        if self.proposals.back().is_none_or(|last| last.bytes + length > entry_max) {
            self.proposals.push_back(Parts::default());
        }
        let parts = self.proposals.back_mut().expect("pushed above if there was none");
        parts.bytes += length;
        self.bytes += length;
        parts
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::Bytes;

    use sunstar_base::ConnectionId;
    use sunstar_base::limits::ENTRY_BYTES_MAX;

    use super::*;
    use crate::messages::requests::Origin;

    fn waiting(request: u64) -> Waiting {
        Waiting { origin: Origin { core: None, connection: ConnectionId(1) }, request }
    }

    #[test]
    fn a_large_frame_from_another_core_becomes_the_entry_without_a_copy() {
        let (mut queue, frame) = (Queue::default(), payload_of(&[1; 16 << 10]));
        let address = frame.as_ptr();
        queue.push_owned(&[waiting(1)], frame, ENTRY_BYTES_MAX);
        let mut payload = queue.pop().expect("a proposal").payload;
        payload.extend_from_slice(&[2; ALLOWANCE_BYTES]);
        assert_eq!(Bytes::from(payload).as_ptr(), address);
    }

    #[test]
    fn frames_keep_their_order_whatever_their_size_and_origin() {
        let sizes =
            [64, LARGE_BYTES, 8, 8, 2 * LARGE_BYTES, LARGE_BYTES, ENTRY_BYTES_MAX - 64, 64, 8];
        let frames: Vec<_> = (1..).zip(sizes).map(|(byte, size)| vec![byte; size]).collect();
        let mut queue = Queue::default();
        for (request, frame) in (0..).zip(&frames) {
            if request % 2 == 0 {
                queue.push(waiting(request), frame, ENTRY_BYTES_MAX);
            } else {
                queue.push_owned(&[waiting(request)], payload_of(frame), ENTRY_BYTES_MAX);
            }
        }
        for range in [0..6, 6..8, 8..9] {
            let proposal = queue.pop().expect("a proposal");
            assert!(proposal.payload[..] == frames[range.clone()].concat(), "frames {range:?}");
            assert!(proposal.waiting.iter().map(|it| it.request).eq(range.map(|it| it as u64)));
        }
        assert_eq!((queue.is_empty(), queue.bytes()), (true, 0));
    }
}
