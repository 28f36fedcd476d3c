//! Proposes this member's requests to one of the group's Raft logs (lanes). A leader also accepts forwarded requests.
//!
//! All membership changes go through lane 0, one at a time. Its leader therefore knows the membership that each change
//! applies to, and checks vetoes and preconditions before proposing. Replicas need not check them when applying.

use sunstar_base::is_majority;
use sunstar_raft::{Forwarded, WaitFor};

use super::lane::{Lane, is_membership_change};
use super::pending_work::Backlog;
use super::replica::Replica;
use crate::api::error::Reason;
use crate::api::members::Members;
use crate::protocol::context::Context;
use crate::protocol::frame::{GroupMsg, MembershipDenial};
use crate::protocol::panics::catch_panic;
use crate::protocol::payload::{Payload, ProposalId};
use crate::protocol::roster::MembershipChange;

const VETO_MESSAGE_CHARS_MAX: usize = 4096;

impl Replica {
    /// Submits queued commands and reads to one of the group's Raft logs (lanes), preferably one led by this server.
    pub(super) fn dispatch_queued(
        &mut self,
        context: &Context,
        Backlog { commands, reads, .. }: &mut Backlog,
    ) {
        if commands.has_queued() && self.lacks_disk_space(context) {
            commands.reject_queued_commands(&Reason::DiskFull);
        }
        if !commands.has_queued() && !reads.has_queued() || self.awaits_founders() {
            return;
        }
        let led_here = self.lanes.iter().position(Lane::takes_proposals);
        let Some(at) = led_here.or_else(|| self.forwarding_lane(context)) else {
            for lane in self.lanes.iter_mut().filter(|lane| lane.raft.leader().is_none()) {
                // Issue a dummy read, which fails but makes Raft ask who leads. An idle leader sends nothing unprompted.
                _ = lane.raft.read(context.now, 0, &mut lane.output);
            }
            return;
        };
        while let Some(buffer) = commands.next_payload(context.now)
            && !self.is_machine_unconfirmed()
            && self.can_accept_entry(context, &self.lanes[at], buffer.len())
        {
            let may_propose = Payload::decode_expecting(buffer)
                .map(|(change, expected)| self.may_propose_change(&change, expected.as_ref()));
            let at = match may_propose {
                None => at,
                Some(Ok(true)) => 0,
                Some(Ok(false)) => break,
                Some(Err(reason)) => {
                    commands.reject_next_unsent_batch(&reason);
                    continue;
                }
            };
            let stamp = self.next_timestamp(context, at);
            let Lane { number, raft, output, .. } = &mut self.lanes[at];
            let (attempt, payload) = commands.take_next_proposal(context.now, *number, raft.term());
            raft.submit(context.now, stamp, payload, WaitFor::Committed, attempt, output);
        }
        let Lane { raft, output, .. } = &mut self.lanes[at];
        reads.begin_round(context.now, |round| raft.read(context.now, round, output).is_ok());
    }

    /// Chooses which of the group's Raft logs (lanes) gets the requests of this server, which leads none. Such servers
    /// are spread over the logs round-robin by ID.
    fn forwarding_lane(&self, context: &Context) -> Option<usize> {
        let count = self.lanes.len();
        let leads = |node| self.lanes.iter().any(|lane| lane.raft.leader() == Some(node));
        let members = self.roster.members.all();
        let before = members.filter(|&(node, _)| node < context.node() && !leads(node));
        let first = if count == 1 { 0 } else { before.count() };
        (first..first + count).map(|at| at % count).find(|&at| self.lanes[at].forwards_proposals())
    }

    /// Whether an imported group is still waiting for its initial members to join (see `importing`).
    pub(super) fn awaits_founders(&self) -> bool {
        self.newest_roster().is_first_after_import() && !self.has_membership_converged()
    }

    /// Returns why a request has timed out. After a restart, an imported group seems to await its founders until a
    /// majority has committed its log again.
    pub(super) fn timeout_reason(&self, context: &Context) -> Reason {
        if !self.awaits_founders() {
            return Reason::TimedOut;
        }
        let voters = &self.newest_roster().members.voters;
        let have_joined = |lane: &Lane| lane.raft.configuration().voters.iter().eq(voters.keys());
        let can_reach = |node| self.can_reach(context, node);
        if self.lanes.iter().all(have_joined) || !is_majority(voters.keys(), can_reach) {
            Reason::TimedOut
        } else {
            Reason::NotFound
        }
    }

    /// Whether a membership or leader change may be proposed now. Such changes go to the first of the group's Raft logs.
    fn may_propose_change(
        &self,
        change: &MembershipChange,
        expected: Option<&Members>,
    ) -> Result<bool, Reason> {
        let lane = &self.lanes[0];
        if lane.takes_proposals() {
            return Ok(self.validate_change(change, expected)?);
        }
        Ok(lane.forwards_proposals())
    }

    /// Validates a change on the leader. Returns `Ok(false)` while earlier changes are not yet applied.
    fn validate_change(
        &self,
        change: &MembershipChange,
        expected: Option<&Members>,
    ) -> Result<bool, MembershipDenial> {
        let has_pending = |lane: &Lane| {
            let last_change = lane.last_change_index.min(lane.raft.last_index());
            self.merge.point(lane.log).is_some_and(|point| point.index < last_change)
                || lane.output.entries.iter().any(is_membership_change)
        };
        if self.lanes.iter().any(has_pending) {
            return Ok(false);
        }
        // Let a no-op or invalid membership change into the log anyway: applying it reports the result to its caller.
        let applied =
            self.roster.clone().apply(change, self.founding_record.config.lanes, |_| false);
        let Ok(Some(seen)) = applied else { return Ok(true) };
        if expected.is_some_and(|expected| *expected != seen.old) {
            return Err(MembershipDenial::MembersDiffer(seen.old));
        }
        let checked = catch_panic(|| self.machine.check_members(&seen))
            .unwrap_or_else(|panic| Err(panic.into()));
        checked.map(|()| true).map_err(|veto| {
            let message = veto.to_string().chars().take(VETO_MESSAGE_CHARS_MAX).collect();
            MembershipDenial::Veto(message)
        })
    }

    /// Appends a forwarded proposal, or rejects it so that its sender retries.
    pub(super) fn on_forwarded(&mut self, context: &mut Context, at: usize, proposal: Forwarded) {
        let payload = proposal.payload();
        let validated = Payload::decode_expecting(payload)
            .map(|(change, expected)| self.validate_change(&change, expected.as_ref()));
        let is_taken = match validated.unwrap_or_else(|| Ok(!self.lacks_disk_space(context))) {
            Ok(is_due) => is_due && self.can_accept_entry(context, &self.lanes[at], payload.len()),
            Err(denial) => {
                let proposal_id = ProposalId::from_payload(payload).expect("the change was read");
                self.send(context, proposal.from(), GroupMsg::ChangeDenied { proposal_id, denial });
                false
            }
        };
        let stamp = self.next_timestamp(context, at);
        let Lane { raft, output, .. } = &mut self.lanes[at];
        if is_taken {
            raft.accept(context.now, stamp, proposal, output);
        } else {
            raft.refuse(proposal, output);
        }
    }
}
