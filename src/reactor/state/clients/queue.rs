//! The queue of commands that wait to be proposed.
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

use crate::messages::requests::{Proposal, Waiter};

/// The maximum bytes of proposals queued for one group. Beyond it, clients are told to retry later.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// Spare capacity for the memory limit appended to each entry, so that appending it does not reallocate.
const ALLOWANCE_FRAME_BYTES: usize = 48;

/// The size from which a frame keeps its own buffer instead of being appended to the previous frame's.
const LARGE_FRAME: usize = 4 << 10;

/// A proposal whose payload is split into buffers: `leading_payload_buffers`, followed by the payload of `proposal`.
#[derive(Debug, Default)]
struct MultiBufferProposal {
    leading_payload_buffers: Vec<AlignedBuf>,
    proposal: Proposal,
    bytes: usize,
}

impl MultiBufferProposal {
    fn can_share_buffer(&self, length: usize) -> bool {
        length < LARGE_FRAME && !self.proposal.payload.is_empty()
    }

    fn start_payload_buffer(&mut self, part: AlignedBuf) {
        let last = std::mem::replace(&mut self.proposal.payload, part);
        if !last.is_empty() {
            self.leading_payload_buffers.push(last);
        }
    }

    fn into_proposal(self) -> Proposal {
        if self.leading_payload_buffers.is_empty() {
            return self.proposal;
        }
        let mut payload = AlignedBuf::with_capacity(self.bytes + ALLOWANCE_FRAME_BYTES);
        for part in self.leading_payload_buffers.iter().chain([&self.proposal.payload]) {
            payload.extend_from_slice(part);
        }
        Proposal { payload, ..self.proposal }
    }
}

/// Copies a frame into a buffer that can become an entry's payload without another copy.
pub(crate) fn payload_of(frame: &[u8]) -> AlignedBuf {
    let mut payload = AlignedBuf::with_capacity(frame.len() + ALLOWANCE_FRAME_BYTES);
    payload.extend_from_slice(frame);
    payload
}

/// One group's proposals, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ProposalQueue {
    proposals: VecDeque<MultiBufferProposal>,
    bytes: usize,
}

impl ProposalQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.proposals.is_empty()
    }

    pub(super) fn waiters(&self) -> impl Iterator<Item = &Waiter> {
        self.proposals.iter().flat_map(|parts| &parts.proposal.waiters)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether another frame of `length` bytes would exceed `QUEUE_BYTES_MAX`.
    pub(crate) fn is_full(&self, length: usize) -> bool {
        self.bytes + length > QUEUE_BYTES_MAX
    }

    /// Adds a frame to the newest proposal, or to a new one if that would grow past `entry_max`
    /// bytes.
    pub(crate) fn push(&mut self, waiting: Waiter, frame: &[u8], entry_max: usize) {
        self.push_without_waiter(frame, entry_max);
        let parts = self.proposals.back_mut().expect("pushed to just now");
        parts.proposal.waiters.push(waiting);
    }

    /// Queues an encoded request that needs no reply. A queue must not mix such requests with ones that need a reply.
    pub(crate) fn push_without_waiter(&mut self, frame: &[u8], entry_max: usize) {
        let parts = self.proposal_for(frame.len(), entry_max);
        if parts.can_share_buffer(frame.len()) {
            parts.proposal.payload.extend_from_slice(frame);
        } else {
            parts.start_payload_buffer(payload_of(frame));
        }
    }

    /// Queues requests by taking over their buffer, which comes from another core or from another queue's proposal.
    pub(crate) fn push_owned(&mut self, waiting: &[Waiter], frames: AlignedBuf, entry_max: usize) {
        let parts = self.proposal_for(frames.len(), entry_max);
        if parts.can_share_buffer(frames.len()) {
            parts.proposal.payload.extend_from_slice(&frames);
        } else {
            parts.start_payload_buffer(frames);
        }
        parts.proposal.waiters.extend_from_slice(waiting);
    }

    pub(crate) fn pop(&mut self) -> Option<Proposal> {
        let parts = self.proposals.pop_front()?;
        self.bytes -= parts.bytes;
        Some(parts.into_proposal())
    }

    /// Returns the proposal that the next `length` bytes go into, starting a new one if needed, and counts the bytes.
    fn proposal_for(&mut self, length: usize, entry_max: usize) -> &mut MultiBufferProposal {
        if self.proposals.back().is_none_or(|last| last.bytes + length > entry_max) {
            self.proposals.push_back(MultiBufferProposal::default());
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

    use sunstar_base::limits::ENTRY_BYTES_MAX;

    use super::*;
    use crate::state::fixtures::pending_request;

    #[test]
    fn a_large_frame_from_another_core_becomes_the_entry_without_a_copy() {
        let (mut queue, frame) = (ProposalQueue::default(), payload_of(&[1; 16 << 10]));
        let address = frame.as_ptr();
        queue.push_owned(&[pending_request(1)], frame, ENTRY_BYTES_MAX);
        let mut payload = queue.pop().expect("a proposal").payload;
        payload.extend_from_slice(&[2; ALLOWANCE_FRAME_BYTES]);
        assert_eq!(Bytes::from(payload).as_ptr(), address);
    }

    #[test]
    fn frames_keep_their_order_whatever_their_size_and_origin() {
        let sizes =
            [64, LARGE_FRAME, 8, 8, 2 * LARGE_FRAME, LARGE_FRAME, ENTRY_BYTES_MAX - 64, 64, 8];
        let frames: Vec<_> = (1..).zip(sizes).map(|(byte, size)| vec![byte; size]).collect();
        let mut queue = ProposalQueue::default();
        for (request, frame) in (0..).zip(&frames) {
            if request % 2 == 0 {
                queue.push(pending_request(request), frame, ENTRY_BYTES_MAX);
            } else {
                queue.push_owned(&[pending_request(request)], payload_of(frame), ENTRY_BYTES_MAX);
            }
        }
        for range in [0..6, 6..8, 8..9] {
            let proposal = queue.pop().expect("a proposal");
            assert!(proposal.payload[..] == frames[range.clone()].concat(), "frames {range:?}");
            assert!(proposal.waiters.iter().map(|it| it.request_id).eq(range.map(|it| it as u64)));
        }
        assert_eq!((queue.is_empty(), queue.bytes()), (true, 0));
    }
}
