//! How a replica serves its requests: it settles writes, confirms and answers reads, and refuses what it cannot serve.

use sunstar_base::{GroupId, Index, Term, Time, WallTime};
use sunstar_raft::ReadError;
use sunstar_wire::client::Outcome;

use super::Replica;
use crate::core::Core;
use crate::messages::requests::Waiting;
use crate::planted::{PlantedBug, is_planted};
use crate::state::clients::answers::Context;
use crate::state::clients::answers::rounds::{Answered, ReadRest};
use crate::state::clients::reads::Round;

impl Replica {
    /// What all answers of this group have in common.
    pub(crate) fn context(&self, core: &Core) -> Context {
        Context {
            group: self.group.base(),
            epoch: core.map.epoch,
            leader: self.raft.leader().or_else(|| core.known_leader(self.group)),
        }
    }

    /// Takes out the requests that await the entry at this term and index. Requests whose own entry
    /// it has replaced are answered `Superseded`.
    pub(crate) fn settle(&mut self, core: &mut Core, term: Term, index: Index) -> Vec<Waiting> {
        let mut waiting = Vec::new();
        while let Some(awaited) = self.requests.proposed.take_upto(index) {
            let same_term = awaited.term == term || is_planted(PlantedBug::SettledByIndex);
            if awaited.index == index && same_term {
                waiting = awaited.by;
            } else {
                self.refuse_all(core, &awaited.by, Outcome::Superseded);
            }
        }
        waiting
    }

    /// Begins a read round, if one is wanted and there is a leader to ask.
    pub(crate) fn ask(&mut self, core: &mut Core, now: Time) {
        // A round confirmed just now makes room for the next.
        self.confirm_reads(core);
        let Some(context) = self.requests.reads.wants_round() else { return };
        let is_current = self.is_leader() && !self.is_merged() && self.has_applied_own_term();
        if is_current && self.requests.reads.are_provisional()
            || is_planted(PlantedBug::ReadsUnasked)
        {
            self.requests.reads.begun(context, None);
            return self.requests.reads.confirmed(context, self.applied_index());
        }
        match self.raft.read(now, context, &mut self.output) {
            Ok(()) => self.requests.reads.begun(context, None),
            // The leader's first entry is in flight, and its commit gives this replica another
            // turn.
            Err(ReadError::NotReady) => {}
            Err(ReadError::NoLeader) if self.awaits_leader() => {}
            Err(ReadError::NoLeader) => {
                let round = self.requests.reads.take_gathering();
                self.refuse_all(core, &round.waiting, Outcome::NotLeader);
            }
        }
    }

    pub(crate) fn confirm_reads(&mut self, core: &mut Core) {
        if self.lanes.take_reads(&mut self.output) {
            return;
        }
        while let Some(read) = self.output.reads.pop() {
            self.requests.reads.confirmed(read.context, read.index);
        }
        while let Some(context) = self.output.reads_failed.pop() {
            let Some(round) = self.requests.reads.failed(context) else { continue };
            if self.awaits_leader() {
                self.requests.reads.ask_again(round);
            } else {
                self.refuse_all(core, &round.waiting, Outcome::NotLeader);
            }
        }
    }

    pub(crate) fn answer_reads(&mut self, core: &mut Core, now: Time) {
        if self.is_merged() {
            return;
        }
        let early = is_planted(PlantedBug::ReadBeforeApplied);
        let applied = if early { Index(u64::MAX) } else { self.applied_index() };
        let time = self.log_time(core, now);
        self.answer_confirmed(core, time, |_, index| index <= applied);
    }

    /// Answers the confirmed rounds whose read index the state `sees`, as far as one turn may. Returns whether there
    /// are more.
    pub(crate) fn answer_confirmed(
        &mut self,
        core: &mut Core,
        time: WallTime,
        sees: impl Fn(Option<GroupId>, Index) -> bool,
    ) -> bool {
        if !self.may_begin(core) {
            return self.requests.reads.has_confirmed();
        }
        let clock = self.machine.clock();
        while let Some(round) = self.requests.reads.pop_confirmed(clock, &sees) {
            if self.is_fenced(core) {
                self.refuse_all(core, &round.waiting[round.answered..], Outcome::NotLeader);
            } else if !self.answer_round(core, time, round, None) {
                return true;
            }
        }
        false
    }

    /// Answers a round, or goes on with the `rest` of one of its frames. Returns whether the next round may follow.
    pub(super) fn answer_round(
        &mut self,
        core: &mut Core,
        time: WallTime,
        mut round: Round,
        rest: Option<ReadRest>,
    ) -> bool {
        if rest.is_none() {
            // A full node goes on serving reads, so they may use a quarter of its memory beyond what is free.
            let memory = core.config.memory_max;
            let room = memory.saturating_sub(core.node_state()).saturating_add(memory / 4);
            let room = room.saturating_sub(core.read_copies.bytes_beside(self.group));
            // One command may ask all groups at once, and each keeps its reply until that is fetched.
            self.machine.allow_reads(room, room / core.memory.node_replicas());
            self.machine.share_read_room(core.long_calls.owners_on(core.config.node, &core.map));
        }
        let (context, replies) = (self.context(core), &mut core.outbox.replies);
        let (machine, locator) = (&mut self.machine, (&self.slots, &*core.map));
        match core.outbox.answers.read(machine, locator, time, (&mut round, rest), context, replies)
        {
            Answered::Wholly => return true,
            Answered::UpTo(due) => {
                round.due = due;
                self.time.await_expiry();
                self.requests.reads.put_back(round);
                return true;
            }
            Answered::Partly => self.requests.reads.put_back(round),
            Answered::Suspended(rest) => self.suspend_read(round, time, rest),
        }
        false
    }

    /// Whether reads are ready that the last turn had no room to answer.
    pub(crate) fn has_more_to_answer(&self) -> bool {
        !self.is_merged()
            && self.requests.reads.has_applied(self.applied_index(), self.machine.clock())
    }

    /// Answers `Unknown` to the requests for entries up to `index`: whether an installed state
    /// includes them cannot be told.
    pub(crate) fn give_up_awaited(&mut self, core: &mut Core, index: Index) {
        while let Some(awaited) = self.requests.proposed.take_upto(index) {
            self.refuse_all(core, &awaited.by, Outcome::Unknown);
        }
    }

    /// Refuses every request that waits at this replica. Proposed commands get `Unknown`, and a
    /// retry within the session settles that.
    pub(crate) fn refuse_all_requests(&mut self, core: &mut Core) {
        self.disown_suspended(core);
        self.refuse_proposed(core, Outcome::Unknown);
        while let Some(proposal) = self.requests.queue.pop() {
            self.refuse_all(core, &proposal.waiting, Outcome::NotLeader);
        }
        let rounds: Vec<Round> = self.requests.reads.take_all().collect();
        for round in rounds {
            self.refuse_all(core, &round.waiting, Outcome::NotLeader);
        }
    }

    pub(crate) fn refuse_all(&self, core: &mut Core, waiting: &[Waiting], outcome: Outcome) {
        let context = self.context(core);
        core.outbox.refuse_all(waiting, outcome, context);
    }

    /// Whether no client's request waits at this replica.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.requests.queue.is_empty()
            && self.requests.proposed.is_empty()
            && self.requests.reads.is_idle()
            && !self.machine.is_suspended()
    }

    /// Counts the keys that were expired or evicted. All replicas remove them, but only the leader
    /// counts them.
    pub(crate) fn count_removals(&mut self, core: &mut Core) {
        let (expired, evicted) = (self.machine.take_expired(), self.machine.take_evicted());
        if self.is_leader() {
            core.outbox.answers.counters.expired += expired;
            core.outbox.answers.counters.evicted += evicted;
        }
        if let Some(asking) = self.room.asking.as_deref_mut().filter(|_| evicted > 0) {
            asking.forget_refusal();
        }
    }

    /// Replies with `outcome` to all requests that await entries proposed here.
    pub(crate) fn refuse_proposed(&mut self, core: &mut Core, outcome: Outcome) {
        while let Some(awaited) = self.requests.proposed.take_first() {
            self.refuse_all(core, &awaited.by, outcome);
        }
    }
}
