//! One replica's work in an event-loop turn: processes its Raft output, interleaved with the other subsystems' steps.

use sunstar_base::Time;

use crate::core::CoreState;
use crate::replica::{ApplyDelay, Replica};
use crate::state::storage::persistence::StagingRole;

impl Replica {
    /// Processes Raft's output. Log records are only staged, since `Persistence` writes those of all groups together.
    pub(crate) fn process_output(&mut self, core: &mut CoreState, now: Time) {
        self.update_log_clock(now);
        self.propose_forwarded(core, now);
        self.log_repair_completed();
        self.report_applied_index_to_raft(core, now);
        self.update_apply_delay(now);
        let stager = self.staging_role(core, now);
        core.persistence.stage(self.group, &mut self.raft_output, stager);
        self.persist_noticed_loss(core);
        let mut messages = std::mem::take(&mut self.raft_output.messages);
        for message in messages.drain(..) {
            self.send(core, now, &message);
        }
        // Put the empty vector back to reuse its allocation.
        self.raft_output.messages = messages;
        self.begin_time_slice(core, now);
        if self.apply_delay == ApplyDelay::None
            && (self.is_multi_lane() || self.may_apply_or_read(core))
            && self.may_apply(core, now)
        {
            self.apply_committed(core, now);
        }
        if self.is_trusted_leader() {
            self.event_publisher.record_leadership(self.raft.term());
        }
        let events = self.machine.take_notifications();
        if !events.is_empty() {
            let (broker, nodes) = core.pubsub_broker_and_nodes();
            broker.submit_events(nodes, now, &events);
        }
        self.report_pending_hash(core, now);
        self.install_repair_snapshot(core, now);
        self.confirm_reads(core);
        self.answer_reads(core, now);
        core.outbox.executor.slot_locality_stats.multi_slot_calls +=
            self.machine.take_multi_slot_call_count();
        self.end_obsolete_transfers(core);
        self.replace_state_from_spool(core, now);
        core.log_retention.queue_reads_for_followers(self.group, &mut self.raft_output);
        for request in std::mem::take(&mut self.raft_output.snapshots) {
            self.send_snapshot(core, request.to, now);
        }
    }

    fn staging_role(&self, core: &CoreState, now: Time) -> StagingRole {
        if self.raft_output.entries.is_empty() || self.is_multi_lane() {
            return StagingRole::Other;
        }
        if !self.is_leader() {
            return StagingRole::Follower(now);
        }
        let members = self.raft.configuration();
        let is_other = |it| it != core.config.node && core.peers.is_up(it);
        let is_spare = !members.is_joint() && members.is_quorum(is_other);
        if is_spare { StagingRole::LeaderWithFollowerQuorum } else { StagingRole::Other }
    }

    /// Proposes the entries that other nodes' replicas have forwarded to this one.
    fn propose_forwarded(&mut self, core: &CoreState, now: Time) {
        for forwarded in std::mem::take(&mut self.raft_output.forwarded) {
            let time = self.log_time(core, now);
            self.raft.accept(now, time, forwarded, &mut self.raft_output);
        }
    }
}
