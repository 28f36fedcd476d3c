//! Gives each piece of a long command or reply a frame of its own.
//!
//! Such frames are limited by their window (`piece_windows.rs`), and not by `frames_in_flight_max`. Other commands do not
//! wait for their replies.
//!
//! **Invariant:** they are staged only at the front of a queue, so they never split the frame of other commands.

use std::slice;

use sunstar_base::Sequence;

use super::Channel;
use crate::core::shared::SharedState;
use crate::core::unrouted::{Caller, CommandRole};
use crate::core::wire_fields::WireFields;

impl Channel {
    /// Whether writes other than pieces wait to be sent.
    pub(crate) fn has_waiting_writes(&self) -> bool {
        self.staged_writes.back().is_some_and(|last| !last.is_piece())
    }

    #[cold]
    pub(super) fn stage_piece(
        &mut self,
        piece: &WireFields<'_>,
        caller: Caller,
        shared: &mut SharedState,
    ) {
        // A write cannot pass those that wait, because they have lower sequence numbers.
        if !piece.is_read() && self.has_waiting_writes() {
            let caller = Caller { role: CommandRole::Ordinary, ..caller };
            return self.stage(slice::from_ref(piece), caller, shared);
        }
        let mut staged = shared.new_staged_batch(caller.deadline);
        shared.schedule_wakeup(caller.deadline);
        if piece.is_read() {
            staged.push(Sequence(0), piece, caller);
            let at = self.staged_reads.partition_point(|it| it.is_piece());
            self.staged_reads.insert(at, staged);
        } else {
            staged.push(self.next_sequence, piece, caller);
            self.next_sequence.0 += 1;
            self.staged_writes.push_back(staged);
        }
    }

    /// Whether the first staged frame of writes, or of reads, is within the limit on frames in flight.
    pub(super) fn may_send_staged(&self, writes: bool, shared: &SharedState) -> bool {
        let queue = if writes { &self.staged_writes } else { &self.staged_reads };
        queue.front().is_some_and(|first| {
            first.is_piece()
                || first.continuation.is_some()
                || self.count_in_flight(writes) < shared.options.frames_in_flight_max
        })
    }
}
