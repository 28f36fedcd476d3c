//! Carries a gateway's frames of reads to the leader as they are, without a ticket or an outcome for each read.
//!
//! Such a frame has a *tag* in place of callers. It gets its voucher and its turn like any other, and is sent again if its
//! connection breaks. Its first reply goes back whole, whatever that says. If there is none, nobody is told: the gateway
//! keeps its own time limit, and retries read by read.

use sunstar_base::ConnectionId;
use sunstar_wire::client::{Outcome as Fate, ReplyView, RequestBuilder};

use super::Channel;
use crate::core::batch::{ForwardedReads, StagedBatch};
use crate::core::shared::SharedState;

impl Channel {
    /// Returns the frame to which `reads` must be added, and its tag.
    pub(crate) fn frame_for_forwarding(
        &mut self,
        reads: ForwardedReads,
        shared: &mut SharedState,
    ) -> (u64, &mut RequestBuilder) {
        let is_open = |it: &StagedBatch| {
            // Rule: a voucher covers only reads from before its request.
            !it.precedes_voucher
                && it.tag.is_some_and(|tag| Some(tag) == reads.open_tag)
                && it.builder.len() + reads.count <= shared.options.frame_commands_max
                && it.builder.data_len() + reads.bytes <= shared.options.frame_bytes_max
        };
        let at = self.staged_reads.iter().rposition(|it| is_open(it)).unwrap_or_else(|| {
            let mut staged = shared.new_staged_batch(shared.now + shared.options.operation_timeout);
            staged.tag = Some(reads.new_tag);
            shared.schedule_wakeup(staged.deadline);
            self.staged_reads.push_back(staged);
            self.staged_reads.len() - 1
        });
        let staged = &mut self.staged_reads[at];
        (staged.tag.expect("it was found by its tag"), &mut staged.builder)
    }

    /// Hands the reply to the frame `in_flight[at]` back to the gateway.
    pub(super) fn return_forwarded_reply(
        &mut self,
        (at, tag): (usize, u64),
        link: ConnectionId,
        reply: &ReplyView<'_>,
        shared: &mut SharedState,
    ) {
        let batch = self.in_flight.remove(at).expect("found by the caller");
        shared.recycle_batch(batch.frame, batch.callers);
        shared.forwarded_replies.push_back((tag, reply.to_owned_reply()));
        match reply.head.outcome {
            Fate::Ok => self.failure_count = 0,
            Fate::NotLeader => self.on_not_leader(link, reply.head.leader, shared),
            _ => {}
        }
    }
}
