//! The frames of `GET`s that take the fast path (`dispatch/local_reads.rs`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Time};
use sunstar_wire::client::{RequestBuilder, SealedRequest};

use crate::connection::Pending;

/// A core's reads on the fast path.
#[derive(Default)]
pub(crate) struct LocalReads {
    /// Whether the driver passes frames to this node's reactors.
    pub(crate) is_enabled: bool,
    /// The group to which the batch that is being executed may take the fast path.
    pub(crate) offered_group: Option<GroupId>,
    /// That batch's first command, from when the planner has admitted it until the others have joined it.
    pub(crate) admitted: Option<Pending>,
    /// The next frame of each group. It is kept when empty, for its buffers.
    staged: VecMap<GroupId, StagedFrame>,
    has_unsent: bool,
    /// The frames that await their answers, oldest first.
    in_flight: VecDeque<SentFrame>,
    last_request_id: u64,
    spare_frame: SealedRequest,
}

/// One connection's batch of `GET`s. They share the reply position of the `first`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalBatch {
    pub(crate) first: Pending,
    pub(crate) count: usize,
}

#[derive(Default)]
struct StagedFrame {
    builder: RequestBuilder,
    batches: Vec<LocalBatch>,
}

struct SentFrame {
    request_id: u64,
    sent_at: Time,
    batches: Vec<LocalBatch>,
}

impl LocalReads {
    /// Whether the next frame for `group` can take `count` more keys of up to `bytes` together.
    pub(crate) fn has_room(&self, group: GroupId, count: usize, bytes: usize) -> bool {
        let staged = self.staged.get(&group).map(|it| (it.builder.len(), it.builder.data_len()));
        let (staged_count, staged_bytes) = staged.unwrap_or_default();
        RequestBuilder::fits_frame(staged_count + count, staged_bytes + bytes)
    }

    /// Adds the reads of `keys` to the next frame for `group`.
    pub(crate) fn stage<'k>(
        &mut self,
        group: GroupId,
        first: Pending,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        let StagedFrame { builder, batches } = self.staged.entry(group).or_default();
        let count = keys.map(|key| builder.push_get(key)).count();
        batches.push(LocalBatch { first, count });
        self.has_unsent = true;
    }

    #[inline]
    pub(crate) const fn has_unsent(&self) -> bool {
        self.has_unsent
    }

    /// Passes each staged frame to `receive`.
    pub(crate) fn send(&mut self, now: Time, mut receive: impl FnMut(&[u8])) {
        self.has_unsent = false;
        for (&group, staged) in self.staged.iter_mut().filter(|(_, it)| !it.batches.is_empty()) {
            self.last_request_id += 1;
            let (request_id, spare) = (self.last_request_id, std::mem::take(&mut self.spare_frame));
            self.spare_frame = staged.builder.seal(request_id, group, None, spare);
            receive(self.spare_frame.bytes());
            #[expect(clippy::drain_collect, reason = "the next turn reuses the allocation")]
            let batches = staged.batches.drain(..).collect();
            self.in_flight.push_back(SentFrame { request_id, sent_at: now, batches });
        }
    }

    /// Takes the batches of a frame; none if it was given up, or the reply is only a notice.
    pub(crate) fn take_answered(&mut self, request_id: u64) -> Vec<LocalBatch> {
        let at = self.in_flight.iter().position(|it| it.request_id == request_id);
        at.and_then(|at| self.in_flight.remove(at)).map_or_default(|it| it.batches)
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
