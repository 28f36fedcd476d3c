//! One replica's part of a turn: what its Raft asked for, and each topic's step in between.

use sunstar_base::Time;
use sunstar_raft as raft;
use sunstar_wire::client::Outcome;

use crate::core::Core;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;
use crate::state::storage::persistence::Stager;

impl Replica {
    /// Performs what Raft asked for, short of the log write that `Persistence` makes of all groups.
    pub(crate) fn perform(&mut self, core: &mut Core, now: Time) {
        self.note_log_time(now);
        self.accept_forwarded(core, now);
        if is_planted(PlantedBug::StepDownSettles) && !self.is_leader() {
            self.refuse_proposed(core, Outcome::NotLeader);
        }
        self.tell_certainty();
        self.tell_state(core, now);
        self.apply_deferred = !self.apply_deferred && self.writes_before_applying();
        let stager = self.stager(core, now);
        core.persistence.stage(self.group, &mut self.output, stager);
        self.record_noticed_loss(core);
        let mut messages = std::mem::take(&mut self.output.messages);
        for message in messages.drain(..) {
            self.send(core, now, &message);
        }
        // The vector is kept for its storage.
        self.output.messages = messages;
        self.begin_slice(core, now);
        if !self.apply_deferred
            && (self.is_merged() || self.may_begin(core))
            && self.may_apply(core, now)
        {
            self.apply_committed(core, now);
        }
        if self.governs() {
            self.publisher.lead(self.raft.term());
        }
        let events = self.machine.take_events();
        if !events.is_empty() {
            let (broker, nodes) = core.pubsub();
            broker.submit_events(nodes, now, &events);
        }
        self.tell_noted(core, now);
        self.heal(core, now);
        self.confirm_reads(core);
        self.answer_reads(core, now);
        core.outbox.answers.locality.multi_slot += self.machine.take_multi_slot_calls();
        self.end_transfers_of_other_terms(core);
        core.retention.read_back(self.group, &mut self.output);
        for request in std::mem::take(&mut self.output.snapshots) {
            self.begin_sending(core, request.to, now);
        }
    }

    fn stager(&self, core: &Core, now: Time) -> Stager {
        if self.output.entries.is_empty() || self.is_merged() {
            return Stager::Other;
        }
        if !self.is_leader() {
            return Stager::Follower(now);
        }
        let members = self.raft.configuration();
        let others =
            members.voters.iter().filter(|&&it| it != core.config.node && core.peers.is_up(it));
        let is_spare = !members.is_joint() && others.count() > members.voters.len() / 2;
        if is_spare { Stager::SpareLeader } else { Stager::Other }
    }

    /// Proposes what other nodes' replicas forwarded here.
    fn accept_forwarded(&mut self, core: &Core, now: Time) {
        for forwarded in std::mem::take(&mut self.output.forwarded) {
            let time = self.log_time(core, now);
            self.raft.accept(now, time, forwarded, &mut self.output);
        }
    }

    /// Whether a follower defers applying to the next turn. An append also commits the entries
    /// before it, and those can be applied while the disk works: the leader waits for the write,
    /// and no client for the result.
    fn writes_before_applying(&self) -> bool {
        let cost = || self.output.committed.iter().map(raft::Entry::cost).sum::<usize>();
        !self.output.entries.is_empty()
            && !self.is_leader()
            && !self.is_merged()
            && cost() >= DEFERRED_BYTES_MIN
    }
}

/// The fewest bytes of entries whose applying is deferred. Less is applied faster than another turn
/// is taken.
const DEFERRED_BYTES_MIN: usize = 2 << 10;
