//! Passes this member's calls to a lane, and on a leader, takes those of the others.

use sunstar_raft::{Forwarded, WaitFor};

use super::desk::Desk;
use super::lane::Lane;
use super::replica::Replica;
use crate::api::error::Reason;
use crate::protocol::context::Context;
use crate::protocol::payload::Payload;

impl Replica {
    /// Passes queued commands and reads to a lane: one that is led here, if there is one.
    pub(super) fn dispatch(&mut self, context: &Context, Desk { commands, reads, .. }: &mut Desk) {
        if commands.has_queued() && self.lacks_space(context) {
            commands.reject_queued_commands(&Reason::DiskFull);
        }
        if !commands.has_queued() && !reads.has_queued() {
            return;
        }
        let led_here = self.lanes.iter().position(Lane::takes_proposals);
        let Some(at) = led_here.or_else(|| self.lanes.iter().position(Lane::forwards_proposals))
        else {
            for lane in self.lanes.iter_mut().filter(|lane| lane.raft.leader().is_none()) {
                // It fails, and makes Raft ask who leads: the leader of an idle group says nothing by itself.
                _ = lane.raft.read(context.now, 0, &mut lane.output);
            }
            return;
        };
        while let Some(draft) = commands.next_draft(context.now)
            && self.has_room(context, &self.lanes[at], draft.len())
        {
            let stamp = self.stamp(context, at);
            let Lane { number, raft, output, .. } = &mut self.lanes[at];
            let (attempt, payload) = commands.send(*number, raft.term());
            raft.submit(context.now, stamp, payload, WaitFor::Committed, attempt, output);
        }
        let Lane { raft, output, .. } = &mut self.lanes[at];
        reads.begin_round(context.now, |round| raft.read(context.now, round, output).is_ok());
    }

    /// Appends what a member has forwarded, or refuses it. That member then sends it again.
    pub(super) fn take_forwarded(&mut self, context: &mut Context, at: usize, proposal: Forwarded) {
        let payload = proposal.payload();
        let is_taken = self.has_room(context, &self.lanes[at], payload.len())
            && (Payload::change_in(payload).is_some() || !self.lacks_space(context));
        let stamp = self.stamp(context, at);
        let Lane { raft, output, .. } = &mut self.lanes[at];
        if is_taken {
            raft.accept(context.now, stamp, proposal, output);
        } else {
            raft.refuse(proposal, output);
        }
    }
}
