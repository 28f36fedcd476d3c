//! Decides whether a leader has slot migration work, and gathers the state that its decisions read.

use sunstar_base::{ClusterVersion, Index, Time};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::movement::Message;

use crate::replica::Replica;
use crate::state::movement::MigrationState;
use crate::state::movement::effects::MoveEffects;
use crate::state::movement::report::progress_of;
use crate::state::movement::view::{MoveInputs, MoveResources};

impl Replica {
    /// Whether this replica is the leader that decides about its group's slots.
    pub(super) fn leads_slot_moves(&self) -> bool {
        let leads = self.is_trusted_leader() && self.is_hosted();
        let has_slots = self.group != META && self.group.lane() == 0;
        // Until a leader has applied an entry of its own term, earlier leaders' migration entries may be unapplied.
        leads && has_slots && self.has_applied_own_term()
    }

    /// Whether the group still has to converge to the shard map of epoch `newest`, or to report its progress.
    fn has_pending_moves(&self, newest: u64) -> bool {
        self.slots.has_moving_slots()
            || self.slots.epoch() < newest
            // A membership change may complete after the slot moves, and must be reported too.
            || self.slots.members_epoch() < self.membership.epoch
            || self.moves.reporter.repeats_left > 0
            // Migration progress that has changed since the last report must be reported, even if no repeats are left.
            || self.moves.reporter.last_sent.is_some_and(|(reported, _)| reported != progress_of(&self.slots))
    }

    /// Whether the group's slot moves are halted until the reconciliation after a forced recovery ends.
    fn has_halted_moves(&self, in_force: ClusterVersion) -> bool {
        self.slots.migration_halt().is_some() || self.must_repeat_recovery(in_force)
    }

    /// Whether the leader needs to run a slot migration step.
    pub(super) fn needs_migration_step(&self, newest: u64, in_force: ClusterVersion) -> bool {
        let has_work = || self.has_pending_moves(newest) || self.has_halted_moves(in_force);
        if !self.leads_slot_moves() || !has_work() {
            return self.moves.term.is_some();
        }
        self.moves.term != Some(self.raft.term())
            || self.moves.last_change_count != self.slots.change_count()
    }

    /// Takes the next steps in moving the group's slots, if this replica leads, and returns their
    /// effects.
    pub(super) fn advance_moves(
        &mut self,
        map: &ShardMap,
        resources: MoveResources,
        now: Time,
    ) -> MoveEffects {
        let is_halted = self.has_halted_moves(resources.cluster_version);
        if !self.leads_slot_moves() || !(self.has_pending_moves(map.epoch) || is_halted) {
            self.moves.reset();
            return MoveEffects::default();
        }
        let (moves, view) = self.migration_and_inputs(resources);
        moves.step(view, map, is_halted, now)
    }

    /// Handles a message from the leader of another group, or of group 0, if this replica leads.
    pub(super) fn handle_move_message(
        &mut self,
        message: Message<'_>,
        resources: MoveResources,
        now: Time,
    ) -> MoveEffects {
        if !self.leads_slot_moves() {
            return MoveEffects::default();
        }
        let is_halted = self.has_halted_moves(resources.cluster_version);
        let (moves, view) = self.migration_and_inputs(resources);
        moves.handle_message(view, message, is_halted, now)
    }

    /// Returns the leader's slot migration state for this term, and the read-only inputs of its decisions.
    fn migration_and_inputs(
        &mut self,
        resources: MoveResources,
    ) -> (&mut MigrationState, MoveInputs<'_>) {
        let term = Some(self.raft.term());
        if self.moves.term != term {
            self.last_control_index = Index::ZERO;
            self.moves.begin_term(term);
        }
        let has_pending_control_entry = self.has_control_in_flight();
        let Self { group, machine, slots, moves, .. } = self;
        (moves, MoveInputs { group: *group, machine, slots, has_pending_control_entry, resources })
    }
}
