//! Passes this member's calls to a lane, and on a leader, takes those of the others.
//!
//! Changes of the members go through the first lane, one at a time. So its leader judges each by the roster that the
//! change will meet, and a veto or a condition needs no rule in the log.

use sunstar_raft::{Forwarded, WaitFor};

use super::desk::Desk;
use super::lane::{Lane, is_change};
use super::replica::Replica;
use crate::api::error::Reason;
use crate::api::members::Members;
use crate::protocol::context::Context;
use crate::protocol::frame::{Denial, Word};
use crate::protocol::panics::isolate;
use crate::protocol::payload::{Payload, Ticket};
use crate::protocol::roster::{Change, IMPORTED};

/// The most characters of a veto that its caller gets.
const VETO_CHARS_MAX: usize = 4096;

impl Replica {
    /// Passes queued commands and reads to a lane: one that is led here, if there is one.
    pub(super) fn dispatch(&mut self, context: &Context, Desk { commands, reads, .. }: &mut Desk) {
        if commands.has_queued() && self.lacks_space(context) {
            commands.reject_queued_commands(&Reason::DiskFull);
        }
        if !commands.has_queued() && !reads.has_queued() || self.awaits_founders() {
            return;
        }
        let led_here = self.lanes.iter().position(Lane::takes_proposals);
        let Some(at) = led_here.or_else(|| self.lane_to_forward(context)) else {
            for lane in self.lanes.iter_mut().filter(|lane| lane.raft.leader().is_none()) {
                // It fails, and makes Raft ask who leads: the leader of an idle group says nothing by itself.
                _ = lane.raft.read(context.now, 0, &mut lane.output);
            }
            return;
        };
        while let Some(draft) = commands.next_draft(context.now)
            && self.has_room(context, &self.lanes[at], draft.len())
        {
            let at = match Payload::request_in(draft).map(|it| self.may_send_change(context, &it)) {
                None => at,
                Some(Ok(true)) => 0,
                Some(Ok(false)) => break,
                Some(Err(reason)) => {
                    commands.reject_next(&reason);
                    continue;
                }
            };
            let stamp = self.stamp(context, at);
            let Lane { number, raft, output, .. } = &mut self.lanes[at];
            let (attempt, payload) = commands.send(context.now, *number, raft.term());
            raft.submit(context.now, stamp, payload, WaitFor::Committed, attempt, output);
        }
        let Lane { raft, output, .. } = &mut self.lanes[at];
        reads.begin_round(context.now, |round| raft.read(context.now, round, output).is_ok());
    }

    /// The lane to which a member that leads none forwards. Such members take the lanes in turn, in the order of their IDs.
    fn lane_to_forward(&self, context: &Context) -> Option<usize> {
        let count = self.lanes.len();
        let leads = |node| self.lanes.iter().any(|lane| lane.raft.leader() == Some(node));
        let members = self.roster.members.all();
        let before = members.filter(|&(node, _)| node < context.node() && !leads(node));
        let first = if count == 1 { 0 } else { before.count() };
        (first..first + count).map(|at| at % count).find(|&at| self.lanes[at].forwards_proposals())
    }

    /// Whether an imported group has yet to reach its first members (`importing`).
    pub(super) fn awaits_founders(&self) -> bool {
        self.newest_roster().generation == IMPORTED && !self.is_complete()
    }

    /// Whether a change of this member's may go to the first lane now.
    fn may_send_change(
        &self,
        context: &Context,
        request: &(Change, Option<Members>),
    ) -> Result<bool, Reason> {
        let (lane, peers, is_conditional) = (&self.lanes[0], &context.peers, request.1.is_some());
        let is_older =
            |&node: &_| is_conditional && peers.is_up(node) && peers.health(node).is_none();
        if let Some(node) = self.peers().find(is_older) {
            return Err(Reason::OlderMember(node));
        }
        if lane.takes_proposals() {
            return Ok(self.judge_change(request)?);
        }
        let is_judged = lane.raft.leader().is_some_and(|leader| peers.health(leader).is_some());
        Ok(lane.forwards_proposals() && (is_judged || !is_conditional))
    }

    /// Whether a leader may append a change now. It may not before the earlier ones are applied.
    fn judge_change(&self, (change, expected): &(Change, Option<Members>)) -> Result<bool, Denial> {
        let has_pending = |lane: &Lane| {
            self.merge
                .point(lane.log)
                .is_some_and(|point| point.index < lane.last_change.min(lane.raft.last_index()))
                || lane.output.entries.iter().any(is_change)
        };
        if self.lanes.iter().any(has_pending) {
            return Ok(false);
        }
        // A change that has no effect, or makes no group, gets its answer when it is applied.
        let Ok(Some(seen)) =
            self.roster.clone().apply(change, self.charter.founding.lanes, |_| false)
        else {
            return Ok(true);
        };
        if expected.as_ref().is_some_and(|expected| *expected != seen.old) {
            return Err(Denial::Members(seen.old));
        }
        let checked =
            isolate(|| self.machine.check_members(&seen)).unwrap_or_else(|panic| Err(panic.into()));
        checked
            .map(|()| true)
            .map_err(|veto| Denial::Veto(veto.to_string().chars().take(VETO_CHARS_MAX).collect()))
    }

    /// Appends what a member has forwarded, or refuses it. That member then sends it again.
    pub(super) fn take_forwarded(&mut self, context: &mut Context, at: usize, proposal: Forwarded) {
        let payload = proposal.payload();
        let judged = Payload::request_in(payload).map(|request| self.judge_change(&request));
        let is_taken = match judged.unwrap_or_else(|| Ok(!self.lacks_space(context))) {
            Ok(is_due) => is_due && self.has_room(context, &self.lanes[at], payload.len()),
            Err(denial) => {
                let ticket = Ticket::of(payload).expect("the change was read");
                self.send(context, proposal.from(), Word::Denied { ticket, denial });
                false
            }
        };
        let stamp = self.stamp(context, at);
        let Lane { raft, output, .. } = &mut self.lanes[at];
        if is_taken {
            raft.accept(context.now, stamp, proposal, output);
        } else {
            raft.refuse(proposal, output);
        }
    }
}
