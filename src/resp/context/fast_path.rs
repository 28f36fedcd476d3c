//! The frames of reads that take the fast path (`dispatch/fast_path.rs`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Slot, Time};
use sunstar_client::core::{Core, ForwardedReads};
use sunstar_commands::Command;
use sunstar_wire::client::{RequestBuilder, SealedRequest};
use sunstar_wire::resp::RequestParser;

use crate::connection::Pending;

/// A core's reads on the fast path.
#[derive(Default)]
pub(crate) struct FastPath {
    /// Whether the driver passes frames to this node's reactors.
    pub(crate) is_enabled: bool,
    /// Where the batch that is being executed may take the fast path to, with the reads in `offer`.
    pub(crate) offered_target: Option<Target>,
    pub(crate) offer: Offer,
    /// That batch's first command, from when the planner has admitted it until the others have joined it.
    pub(crate) admitted: Option<Pending>,
    /// The next frame of each group that is led here. It is kept when empty, for its buffers.
    staged: VecMap<GroupId, (RequestBuilder, FrameReads)>,
    has_unsent: bool,
    /// The frames that await their answers, oldest first.
    in_flight: VecDeque<SentFrame>,
    last_request_id: u64,
    spare_frame: SealedRequest,
    spare_reads: FrameReads,
}

/// A group that reads go to, by where its leader is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Local(GroupId),
    /// The client core carries the frame, because it has the connections.
    Remote(GroupId),
}

/// The reads that a connection may send on the fast path.
#[derive(Default)]
pub(crate) struct Offer {
    pub(crate) reads: Vec<FastRead>,
    /// Each read's call, or its key if it `is_get`.
    pub(crate) calls: Vec<u8>,
    /// Parses the reads after the first. It is between two commands.
    pub(crate) parser: RequestParser,
}

#[derive(Clone, Copy)]
pub(crate) struct FastRead {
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
pub(crate) struct FastBatch {
    pub(crate) first: Pending,
    pub(crate) count: usize,
}

/// The batches of one frame, and all their reads in order.
#[derive(Default)]
pub(crate) struct FrameReads {
    pub(crate) batches: Vec<FastBatch>,
    pub(crate) reads: Vec<FastRead>,
}

struct SentFrame {
    request_id: u64,
    target: Target,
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

    /// The most bytes that the reads add to a frame.
    const fn frame_bytes(&self) -> usize {
        self.calls.len() + self.reads.len() * size_of::<Slot>()
    }

    /// Adds the reads, of which the `first` is admitted, to a frame and to what is kept of it.
    fn write(&self, first: Pending, builder: &mut RequestBuilder, frame: &mut FrameReads) {
        let mut start = 0;
        for read in &self.reads {
            let call = &self.calls[std::mem::replace(&mut start, read.call_end)..read.call_end];
            if read.is_get {
                builder.push_get(call);
            } else {
                builder.push_read_call(read.slot, call);
            }
        }
        frame.reads.extend_from_slice(&self.reads);
        frame.batches.push(FastBatch { first, count: self.reads.len() });
    }
}

impl FastPath {
    /// Whether the next frame for `target` can take the reads of `offer`.
    pub(crate) fn has_room(&self, target: Target, offer: &Offer, client: &Core) -> bool {
        let (count, bytes) = (offer.reads.len(), offer.frame_bytes());
        match target {
            Target::Local(group) => {
                let staged = self.staged.get(&group).map(|(it, _)| (it.len(), it.data_len()));
                let (staged_count, staged_bytes) = staged.unwrap_or_default();
                RequestBuilder::fits_frame(staged_count + count, staged_bytes + bytes)
            }
            Target::Remote(group) => {
                client.can_forward(group, offer.reads.iter().map(|it| it.slot), bytes)
            }
        }
    }

    /// Returns the first offered read if the planner has admitted it. Otherwise the offer ends.
    #[inline]
    pub(crate) fn take_admitted(&mut self) -> Option<Pending> {
        self.offered_target.take_if(|_| self.admitted.is_none());
        self.admitted.take()
    }

    /// Adds the offered reads, of which the `first` is admitted, to the next frame for their group.
    pub(crate) fn stage_offer(&mut self, first: Pending, client: &mut Core, now: Time) {
        match self.offered_target.take().expect("they were offered") {
            Target::Local(group) => {
                let (builder, frame) = self.staged.entry(group).or_default();
                self.offer.write(first, builder, frame);
                self.has_unsent = true;
            }
            Target::Remote(group) => self.forward_offer(first, group, client, now),
        }
    }

    fn forward_offer(&mut self, first: Pending, group: GroupId, client: &mut Core, now: Time) {
        let target = Target::Remote(group);
        let newest = self.in_flight.iter_mut().rfind(|it| it.target == target);
        self.last_request_id += 1;
        let reads = ForwardedReads {
            count: self.offer.reads.len(),
            bytes: self.offer.frame_bytes(),
            open_tag: newest.as_ref().map(|it| it.request_id),
            new_tag: self.last_request_id,
        };
        let (request_id, builder) = client.frame_for_forwarding(group, reads, now);
        if let Some(frame) = newest.filter(|it| it.request_id == request_id) {
            return self.offer.write(first, builder, &mut frame.reads);
        }
        let mut reads = std::mem::take(&mut self.spare_reads);
        self.offer.write(first, builder, &mut reads);
        self.in_flight.push_back(SentFrame { request_id, target, sent_at: now, reads });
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
            self.in_flight.push_back(SentFrame {
                request_id,
                target: Target::Local(group),
                sent_at: now,
                reads,
            });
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

impl std::fmt::Debug for FastPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FastPath({} frames in flight)", self.in_flight.len())
    }
}
