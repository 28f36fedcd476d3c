//! The client requests pending at a replica, and the replies that a core emits in one event-loop turn.

pub(crate) mod answers;
pub(crate) mod batch_timer;
pub(crate) mod blocked_clients;
mod busy_notices;
pub(crate) mod hot_spots;
pub(crate) mod locality;
pub(crate) mod pieces;
pub(crate) mod proposed;
pub(crate) mod queue;
pub(crate) mod read_copies;
pub(crate) mod reads;
mod replies;
pub(crate) mod suspension;

use std::collections::BTreeSet;

use sunstar_base::{ConnectionId, GroupId, Index};
use sunstar_raft as raft;
use sunstar_wire::client::{Answer, Outcome, Status};
use sunstar_wire::map::SlotRun;

use self::answers::entries::EntryContext;
use self::answers::{CommandExecutor, ReplyContext};
use self::proposed::PendingProposals;
use self::queue::ProposalQueue;
use self::reads::PendingReads;
use self::replies::Replies;
use self::suspension::LongCommandState;
use super::movement::orders::ReplicatedGroupState;
use crate::effects::RepliesForGateway;
use crate::messages::requests::{ClientOrigin, Waiter};

/// The writes and reads that wait at one replica.
#[derive(Default)]
pub(crate) struct PendingRequests {
    /// Whether this replica reports all key changes for `CLIENT TRACKING`, as last announced; `None` if not yet announced.
    pub reports_key_changes: Option<bool>,
    /// Commands not yet in the log.
    pub unproposed: ProposalQueue,
    /// Proposed entries whose outcome is awaited here.
    pub proposed_entries: PendingProposals<Vec<Waiter>>,
    pub reads: PendingReads,
    pub long_command: LongCommandState,
}

impl PendingRequests {
    pub(crate) fn has_queued_commands(&self) -> bool {
        !self.unproposed.is_empty()
    }

    /// Whether a read-index round needs to start, or a confirmed one waits for its index to be applied.
    pub(crate) fn has_reads_due(&self) -> bool {
        self.reads.has_confirmed_round() || self.reads.due_round_id().is_some()
    }

    /// If reads are waiting, starts a read-index round on the group's Raft log `lane`, and returns the round's ID.
    pub(crate) fn start_lane_read_round(&mut self, lane: GroupId) -> Option<u64> {
        let context = self.reads.due_round_id()?;
        self.reads.start_round(context, Some(lane));
        Some(context)
    }

    /// In a multi-leader group: records the read index that one log returned for some reads. `None` retries them.
    pub(crate) fn finish_read_round(&mut self, context: u64, index: Option<Index>) {
        if let Some(index) = index {
            self.reads.confirm(context, index);
        } else if let Some(round) = self.reads.take_unconfirmed_round(context) {
            // The read-index request failed. None of its reads was answered, so retry them with the next one.
            self.reads.retry(round);
        }
    }

    /// The connections that await an answer.
    pub(crate) fn waiting_clients(&self) -> BTreeSet<ClientOrigin> {
        let proposed = self.proposed_entries.waiters().flatten();
        let started = self.long_command.waiters().iter().chain(proposed);
        let all = started.chain(self.unproposed.waiters()).chain(self.reads.waiters());
        all.filter(|waiting| waiting.request_id != 0).map(|waiting| waiting.origin).collect()
    }
}

/// The replies that the core has produced in the current event-loop turn.
#[derive(Default)]
pub(crate) struct ClientReplyOutbox {
    pub executor: CommandExecutor,
    pub replies: Replies,
}

impl ClientReplyOutbox {
    /// Applies a command entry that no client awaits, to its end however long that takes.
    pub(crate) fn apply_entry_without_yielding(
        &mut self,
        mut hosted: ReplicatedGroupState<'_>,
        entry: &raft::Entry,
        reply_context: ReplyContext,
    ) {
        let (entry_context, replies) =
            (EntryContext { entry, waiters: &[], reply_context }, &mut self.replies);
        let mut rest = self.executor.apply(hosted.reborrow(), entry_context, None, replies);
        while rest.is_some() {
            hosted.machine.begin_time_slice();
            rest = self.executor.apply(hosted.reborrow(), entry_context, rest, replies);
        }
    }

    /// Replies with a number and a value, or with a refusal and its reason.
    pub(crate) fn answer(
        &mut self,
        waiting: Waiter,
        result: Result<(i64, Vec<u8>), (Outcome, &str)>,
        context: ReplyContext,
    ) {
        let builder = &mut self.executor.builder;
        match result {
            Ok((number, value)) => {
                let answer = Answer { status: Status::Ok, number, index: Index::ZERO, position: 0 };
                builder.push(answer, Some(&value));
                let head = context.reply_head(waiting.request_id, Outcome::Ok);
                self.replies.send_read_reply(waiting.origin, &head, builder);
            }
            Err((outcome, why)) => {
                let head = context.reply_head(waiting.request_id, outcome);
                self.replies.send_refusal(waiting.origin, &head, Some(why), builder);
            }
        }
    }

    /// Passes another core's reply on to a connection of this one.
    pub(crate) fn relay_reply(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let origin = ClientOrigin { core: None, connection };
        self.replies.buffer_for_client(origin).frames.extend_from_slice(bytes);
    }

    /// Delivers replies to this core's Redis gateway, for requests that were forwarded to another core.
    pub(crate) fn relay_replies_to_gateway(&mut self, relayed: RepliesForGateway) {
        let origin = ClientOrigin { core: None, connection: relayed.connection };
        self.replies.buffer_for_client(origin).gateway_replies.extend(relayed.replies);
    }

    /// Replies with `outcome` to every request in `waiting`: it was rejected here, or its outcome
    /// is unknown.
    pub(crate) fn refuse_all(
        &mut self,
        waiting: &[Waiter],
        outcome: Outcome,
        context: ReplyContext,
    ) {
        for &waiting in waiting {
            let head = context.reply_head(waiting.request_id, outcome);
            self.replies.send_refusal(waiting.origin, &head, None, &mut self.executor.builder);
        }
    }

    /// Rejects a request frame, with redirects for the slots in `elsewhere`, which other groups serve.
    pub(crate) fn reject_with_redirects(
        &mut self,
        waiting: Waiter,
        outcome: Outcome,
        elsewhere: &[SlotRun],
        context: ReplyContext,
    ) {
        let head = context.reply_head(waiting.request_id, outcome);
        self.executor.builder.set_redirects(elsewhere);
        self.replies.send(waiting.origin, &head, &mut self.executor.builder);
    }
}
