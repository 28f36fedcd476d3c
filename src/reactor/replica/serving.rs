//! How a replica serves requests: it completes writes, confirms and answers reads, and rejects what it cannot serve.

use sunstar_base::{GroupId, Index, Term, Time, WallTime};
use sunstar_raft::ReadError;
use sunstar_wire::client::Outcome;

use super::Replica;
use crate::core::CoreState;
use crate::messages::requests::Waiter;
use crate::state::clients::answers::rounds::{ReadRoundProgress, SuspendedRead};
use crate::state::clients::answers::{ReplyContext, SlotLocator};
use crate::state::clients::reads::ReadRound;
use crate::state::clients::suspension::SuspendedWork;

impl Replica {
    /// Returns the group, epoch and leader that every reply of this replica carries.
    pub(crate) fn reply_context(&self, core: &CoreState) -> ReplyContext {
        let leader = self.raft.leader().or_else(|| core.known_leader(self.group));
        ReplyContext { group: self.group.base(), epoch: core.map.epoch, leader }
    }

    /// Removes and returns the requests that await the entry at this term and index. Requests whose own entry was
    /// overwritten are answered `Superseded`.
    pub(crate) fn take_entry_waiters(
        &mut self,
        core: &mut CoreState,
        term: Term,
        index: Index,
    ) -> Vec<Waiter> {
        let mut waiting = Vec::new();
        while let Some(awaited) = self.requests.proposed_entries.take_upto(index) {
            if awaited.index == index && awaited.term == term {
                waiting = awaited.waiter;
            } else {
                self.refuse_waiters(core, &awaited.waiter, Outcome::Superseded);
            }
        }
        waiting
    }

    /// Starts a read-index round, if reads are waiting and a leader is known.
    pub(crate) fn start_read_round(&mut self, core: &mut CoreState, now: Time) {
        // Process confirmations first, because a finished read round lets the next one start.
        self.confirm_reads(core);
        let Some(context) = self.requests.reads.due_round_id() else { return };
        let is_current = self.is_leader() && !self.is_multi_lane() && self.has_applied_own_term();
        if is_current && self.requests.reads.tolerates_stale_state() {
            self.requests.reads.start_round(context, None);
            return self.requests.reads.confirm(context, self.applied_index());
        }
        match self.raft.read(now, context, &mut self.raft_output) {
            Ok(()) => self.requests.reads.start_round(context, None),
            // A new leader cannot serve reads until its term's first entry commits. The reads stay queued until then.
            Err(ReadError::NotReady) => {}
            Err(ReadError::NoLeader) if self.awaits_leader() => {}
            Err(ReadError::NoLeader) => {
                let round = self.requests.reads.take_next_round();
                self.refuse_waiters(core, &round.waiters, Outcome::NotLeader);
            }
        }
    }

    pub(crate) fn confirm_reads(&mut self, core: &mut CoreState) {
        if self.lanes.take_read_indexes(&mut self.raft_output) {
            return;
        }
        for read in self.raft_output.reads.drain(..) {
            self.requests.reads.confirm(read.context, read.index);
        }
        while let Some(context) = self.raft_output.reads_failed.pop() {
            let Some(round) = self.requests.reads.take_unconfirmed_round(context) else { continue };
            if self.awaits_leader() {
                self.requests.reads.retry(round);
            } else {
                self.refuse_waiters(core, &round.waiters, Outcome::NotLeader);
            }
        }
    }

    pub(crate) fn answer_reads(&mut self, core: &mut CoreState, now: Time) {
        if self.is_multi_lane() {
            return;
        }
        let applied = self.applied_index();
        let time = self.log_time(core, now);
        self.answer_confirmed_reads(core, time, |_, index| index <= applied);
    }

    /// Answers the confirmed read rounds whose index is applied according to `is_applied`, up to the limit for one event-loop
    /// turn. Returns whether more remain.
    pub(crate) fn answer_confirmed_reads(
        &mut self,
        core: &mut CoreState,
        time: WallTime,
        is_applied: impl Fn(Option<GroupId>, Index) -> bool,
    ) -> bool {
        if !self.may_apply_or_read(core) {
            return self.requests.reads.has_confirmed_round();
        }
        let clock = self.machine.expiry_clock();
        while let Some(round) = self.requests.reads.pop_confirmed(clock, &is_applied) {
            if self.awaits_slots_after_recovery(core) {
                self.refuse_waiters(
                    core,
                    &round.waiters[round.answered_count..],
                    Outcome::NotLeader,
                );
            } else if round
                .wanted_reply
                .as_ref()
                .is_some_and(|it| !it.is_held_by(&self.machine, time))
            {
                self.requests.reads.add_to_next_round(round);
                // This turn's read round has already started. An empty round earns the replica another turn.
                self.requests.reads.put_back(ReadRound::default());
                return true;
            } else if !self.answer_read_round(core, time, round, None) {
                return true;
            }
        }
        false
    }

    /// Answers a batch of reads, resuming the paused read `rest` if given. Returns whether the next batch may start.
    pub(super) fn answer_read_round(
        &mut self,
        core: &mut CoreState,
        time: WallTime,
        mut round: ReadRound,
        rest: Option<SuspendedRead>,
    ) -> bool {
        if rest.is_none() {
            let available = core.unused_memory_bytes().saturating_add(core.borrowable_read_bytes());
            let available =
                available.saturating_sub(core.read_buffers.other_groups_copy_bytes(self.group));
            // Split the read memory among the replicas, because one command may make every group buffer a reply.
            self.machine
                .set_read_memory_limit(available, available / core.memory.node_replica_count());
            let holders = core.read_buffers.groups.len().max(1) as u64;
            let room = core.pool_room_bytes.saturating_add(core.unused_memory_share());
            self.machine.limit_buffered_replies(room / holders);
            let owners = core.long_commands.slot_owning_group_count(core.config.node, &core.map);
            self.machine.split_read_budget_by_groups(owners);
        }
        let (context, replies) = (self.reply_context(core), &mut core.outbox.replies);
        let (machine, locator) =
            (&mut self.machine, SlotLocator { slots: &self.slots, map: &core.map });
        let executor = &mut core.outbox.executor;
        match executor.read(machine, locator, time, (&mut round, rest), context, replies) {
            ReadRoundProgress::Complete => return true,
            ReadRoundProgress::AwaitsKeyExpiry(due) => {
                round.awaited_log_time = due;
                self.clock_state.expirer.has_read_awaiting_expiry = true;
                self.requests.reads.put_back(round);
                return true;
            }
            ReadRoundProgress::Partial => self.requests.reads.put_back(round),
            ReadRoundProgress::Suspended(continuation) => {
                self.suspend_work(SuspendedWork::Read { round, time, continuation });
            }
        }
        false
    }

    /// Whether confirmed reads remain that exceeded the reply limit of the last event-loop turn.
    pub(crate) fn has_reads_to_answer(&self) -> bool {
        !self.is_multi_lane()
            && self
                .requests
                .reads
                .has_answerable_round(self.applied_index(), self.machine.expiry_clock())
    }

    /// Answers `Unknown` to the requests for entries up to `index`: whether an installed state
    /// includes them cannot be told.
    pub(crate) fn fail_proposed_upto(&mut self, core: &mut CoreState, index: Index) {
        while let Some(awaited) = self.requests.proposed_entries.take_upto(index) {
            self.refuse_waiters(core, &awaited.waiter, Outcome::Unknown);
        }
    }

    /// Rejects every request pending at this replica. Proposed commands get `Unknown`, which a retry in the session
    /// resolves.
    pub(crate) fn refuse_all_requests(&mut self, core: &mut CoreState) {
        self.detach_suspended_clients(core);
        self.refuse_pending_proposals(core, Outcome::Unknown);
        while let Some(proposal) = self.requests.unproposed.pop() {
            self.refuse_waiters(core, &proposal.waiters, Outcome::NotLeader);
        }
        self.refuse_reads(core);
    }

    /// Sends the clients of all waiting reads to the leader.
    pub(crate) fn refuse_reads(&mut self, core: &mut CoreState) {
        let reads = self.requests.reads.take_all();
        self.refuse_waiters(core, &reads, Outcome::NotLeader);
    }

    pub(crate) fn refuse_waiters(
        &self,
        core: &mut CoreState,
        waiting: &[Waiter],
        outcome: Outcome,
    ) {
        let context = self.reply_context(core);
        core.outbox.refuse_all(waiting, outcome, context);
    }

    /// Whether no client's request waits at this replica.
    pub(crate) fn has_no_requests(&self) -> bool {
        self.requests.unproposed.is_empty()
            && self.requests.proposed_entries.is_empty()
            && self.requests.reads.is_idle()
            && !self.machine.is_suspended()
    }

    /// Counts the keys that were expired or evicted. All replicas remove them, but only the leader
    /// counts them.
    pub(crate) fn count_removals(&mut self, core: &mut CoreState) {
        let (expired, evicted) =
            (self.machine.take_expired_count(), self.machine.take_evicted_count());
        if self.is_leader() {
            core.outbox.executor.counters.expired_key_count += expired;
            core.outbox.executor.counters.evicted_key_count += evicted;
        }
        if let Some(reserver) = self.memory.reserver.as_deref_mut().filter(|_| evicted > 0) {
            reserver.clear_memory_refusal();
        }
    }

    /// Replies with `outcome` to all requests that await entries proposed here.
    pub(crate) fn refuse_pending_proposals(&mut self, core: &mut CoreState, outcome: Outcome) {
        while let Some(awaited) = self.requests.proposed_entries.take_first() {
            self.refuse_waiters(core, &awaited.waiter, outcome);
        }
    }
}
