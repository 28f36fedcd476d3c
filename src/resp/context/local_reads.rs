//! The frames of reads that take the fast path (`dispatch/local_reads.rs`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Slot, Time};
use sunstar_commands::Command;
use sunstar_wire::client::{RequestBuilder, SealedRequest};
use sunstar_wire::resp::RequestParser;

use crate::connection::Pending;

/// A core's reads on the fast path.
#[derive(Default)]
pub(crate) struct LocalReads {
    /// Whether the driver passes frames to this node's reactors.
    pub(crate) is_enabled: bool,
    /// The group to which the batch that is being executed may take the fast path, with the reads in `offer`.
    pub(crate) offered_group: Option<GroupId>,
    pub(crate) offer: Offer,
    /// That batch's first command, from when the planner has admitted it until the others have joined it.
    pub(crate) admitted: Option<Pending>,
    /// The next frame of each group. It is kept when empty, for its buffers.
    staged: VecMap<GroupId, (RequestBuilder, FrameReads)>,
    has_unsent: bool,
    /// The frames that await their answers, oldest first.
    in_flight: VecDeque<SentFrame>,
    last_request_id: u64,
    spare_frame: SealedRequest,
    spare_reads: FrameReads,
}

/// The reads that a connection may send on the fast path.
#[derive(Default)]
pub(crate) struct Offer {
    pub(crate) reads: Vec<LocalRead>,
    /// Each read's call, or its key if it `is_get`.
    pub(crate) calls: Vec<u8>,
    /// Parses the reads after the first. It is between two commands.
    pub(crate) parser: RequestParser,
}

#[derive(Clone, Copy)]
pub(crate) struct LocalRead {
    pub(crate) command: &'static Command,
    pub(crate) slot: Slot,
    /// Whether the read is sent as the native protocol's `Get`, which is cheaper than a call.
    pub(crate) is_get: bool,
    /// Where the read ends in its batch's input, and in [`Offer::calls`].
    pub(crate) input_end: usize,
    pub(crate) call_end: usize,
}

/// One connection's batch of reads. They share the reply position of the `first`.
#[derive(Clone, Copy)]
pub(crate) struct LocalBatch {
    pub(crate) first: Pending,
    pub(crate) count: usize,
}

/// The batches of one frame, and all their reads in order.
#[derive(Default)]
pub(crate) struct FrameReads {
    pub(crate) batches: Vec<LocalBatch>,
    pub(crate) reads: Vec<LocalRead>,
}

struct SentFrame {
    request_id: u64,
    sent_at: Time,
    reads: FrameReads,
}

impl Offer {
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.reads.clear();
        self.calls.clear();
        self.parser.shrink_buffers();
    }
}

impl LocalReads {
    /// Whether the next frame for `group` can take the reads of `offer`.
    pub(crate) fn has_room(&self, group: GroupId, Offer { reads, calls, .. }: &Offer) -> bool {
        let staged = self.staged.get(&group).map(|(it, _)| (it.len(), it.data_len()));
        let (staged_count, staged_bytes) = staged.unwrap_or_default();
        let bytes = calls.len() + reads.len() * size_of::<Slot>();
        RequestBuilder::fits_frame(staged_count + reads.len(), staged_bytes + bytes)
    }

    /// Returns the first offered read if the planner has admitted it. Otherwise the offer ends.
    #[inline]
    pub(crate) fn take_admitted(&mut self) -> Option<Pending> {
        self.offered_group.take_if(|_| self.admitted.is_none());
        self.admitted.take()
    }

    /// Adds the offered reads, of which the `first` is admitted, to the next frame for their group.
    pub(crate) fn stage_offer(&mut self, first: Pending) {
        let group = self.offered_group.take().expect("they were offered");
        let ((builder, frame), mut start) = (self.staged.entry(group).or_default(), 0);
        for read in &self.offer.reads {
            let call =
                &self.offer.calls[std::mem::replace(&mut start, read.call_end)..read.call_end];
            if read.is_get {
                builder.push_get(call);
            } else {
                builder.push_read_call(read.slot, call);
            }
        }
        frame.reads.extend_from_slice(&self.offer.reads);
        frame.batches.push(LocalBatch { first, count: self.offer.reads.len() });
        self.has_unsent = true;
    }

    #[inline]
    pub(crate) const fn has_unsent(&self) -> bool {
        self.has_unsent
    }

    /// Passes each staged frame to `receive`.
    pub(crate) fn send(&mut self, now: Time, mut receive: impl FnMut(&[u8])) {
        self.has_unsent = false;
        for (&group, (builder, reads)) in
            self.staged.iter_mut().filter(|(_, it)| !it.1.reads.is_empty())
        {
            self.last_request_id += 1;
            let (request_id, spare) = (self.last_request_id, std::mem::take(&mut self.spare_frame));
            self.spare_frame = builder.seal(request_id, group, None, spare);
            receive(self.spare_frame.bytes());
            let reads = std::mem::replace(reads, std::mem::take(&mut self.spare_reads));
            self.in_flight.push_back(SentFrame { request_id, sent_at: now, reads });
        }
    }

    /// Takes the reads of a frame; `None` if it was given up, or the reply is only a notice.
    pub(crate) fn take_answered(&mut self, request_id: u64) -> Option<FrameReads> {
        let at = self.in_flight.iter().position(|it| it.request_id == request_id)?;
        self.in_flight.remove(at).map(|it| it.reads)
    }

    /// Takes back the buffers from [`Self::take_answered`].
    pub(crate) fn recycle(&mut self, mut frame: FrameReads) {
        frame.batches.clear();
        frame.reads.clear();
        self.spare_reads = frame;
    }

    /// Returns the ID of the oldest frame in flight, and when it was sent.
    pub(crate) fn oldest(&self) -> Option<(u64, Time)> {
        self.in_flight.front().map(|it| (it.request_id, it.sent_at))
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.has_unsent || !self.in_flight.is_empty()
    }
}

impl std::fmt::Debug for LocalReads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LocalReads({} frames in flight)", self.in_flight.len())
    }
}
