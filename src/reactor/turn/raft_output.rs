//! One replica's work in an event-loop turn: processes its Raft output, interleaved with the other subsystems' steps.

use sunstar_base::Time;
use sunstar_raft as raft;
use sunstar_wire::client::Outcome;

use crate::core::Core;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;
use crate::state::storage::persistence::StagingRole;

impl Replica {
    /// Processes Raft's output. Log records are only staged, since `Persistence` writes those of all groups together.
    pub(crate) fn process_output(&mut self, core: &mut Core, now: Time) {
        self.update_log_clock(now);
        self.accept_forwarded(core, now);
        if is_planted(PlantedBug::StepDownSettles) && !self.is_leader() {
            self.refuse_proposed(core, Outcome::NotLeader);
        }
        self.log_repair();
        self.report_state_index(core, now);
        self.apply_deferred = !self.apply_deferred && self.defers_applying();
        let stager = self.staging_role(core, now);
        core.persistence.stage(self.group, &mut self.output, stager);
        self.record_noticed_loss(core);
        let mut messages = std::mem::take(&mut self.output.messages);
        for message in messages.drain(..) {
            self.send(core, now, &message);
        }
        // Put the empty vector back to reuse its allocation.
        self.output.messages = messages;
        self.begin_time_slice(core, now);
        if !self.apply_deferred
            && (self.is_multi_lane() || self.may_apply_or_read(core))
            && self.may_apply(core, now)
        {
            self.apply_committed(core, now);
        }
        if self.is_trusted_leader() {
            self.publisher.record_leadership(self.raft.term());
        }
        let events = self.machine.take_notifications();
        if !events.is_empty() {
            let (broker, nodes) = core.broker_and_nodes();
            broker.submit_events(nodes, now, &events);
        }
        self.report_recorded_hash(core, now);
        self.install_repair_snapshot(core, now);
        self.confirm_reads(core);
        self.answer_reads(core, now);
        core.outbox.executor.locality.multi_slot_calls += self.machine.take_multi_slot_calls();
        self.end_transfers_of_other_terms(core);
        core.retention.queue_entry_reads(self.group, &mut self.output);
        for request in std::mem::take(&mut self.output.snapshots) {
            self.send_snapshot(core, request.to, now);
        }
    }

    fn staging_role(&self, core: &Core, now: Time) -> StagingRole {
        if self.output.entries.is_empty() || self.is_multi_lane() {
            return StagingRole::Other;
        }
        if !self.is_leader() {
            return StagingRole::Follower(now);
        }
        let members = self.raft.configuration();
        let others =
            members.voters.iter().filter(|&&it| it != core.config.node && core.peers.is_up(it));
        let is_spare = !members.is_joint() && others.count() > members.voters.len() / 2;
        if is_spare { StagingRole::LeaderWithQuorum } else { StagingRole::Other }
    }

    /// Proposes the entries that other nodes' replicas have forwarded to this one.
    fn accept_forwarded(&mut self, core: &Core, now: Time) {
        for forwarded in std::mem::take(&mut self.output.forwarded) {
            let time = self.log_time(core, now);
            self.raft.accept(now, time, forwarded, &mut self.output);
        }
    }

    /// Whether a follower defers applying to the next event-loop turn, so that it overlaps with the disk write. The
    /// leader waits for that write, while no client waits for the follower's results.
    fn defers_applying(&self) -> bool {
        let cost = || self.output.committed.iter().map(raft::Entry::cost).sum::<usize>();
        !self.output.entries.is_empty()
            && !self.is_leader()
            && !self.is_multi_lane()
            && cost() >= DEFERRED_APPLY_BYTES_MIN
    }
}

/// The minimum bytes of entries for which applying is deferred. Fewer are applied faster than an extra turn runs.
const DEFERRED_APPLY_BYTES_MIN: usize = 2 << 10;
