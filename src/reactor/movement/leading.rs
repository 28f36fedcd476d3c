//! Decides whether a leader has slot migration work, and gathers the state that its decisions read.

use sunstar_base::{ClusterVersion, Index, Time};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::movement::Message;

use crate::replica::Replica;
use crate::state::movement::MigrationState;
use crate::state::movement::effects::MigrationEffects;
use crate::state::movement::report::migration_progress;
use crate::state::movement::view::{MigrationInputs, MigrationResources};

impl Replica {
    /// Whether this replica is the leader that decides about its group's slots.
    pub(super) fn is_slot_migration_leader(&self) -> bool {
        let leads = self.is_trusted_leader() && self.is_hosted();
        let has_slots = self.group != META && self.group.lane() == 0;
        // Until a leader has applied an entry of its own term, earlier leaders' migration entries may be unapplied.
        leads && has_slots && self.has_applied_own_term()
    }

    /// Whether the group still has to converge to the shard map of epoch `newest`, or to report its progress.
    fn has_pending_migrations(&self, newest: u64) -> bool {
        self.slots.has_moving_slots()
            || self.slots.epoch() < newest
            || self.slot_migration.exporter.has_early_requests()
            // A membership change may complete after the slot moves, and must be reported too.
            || self.membership.was_assigned_after(self.slots.members_epoch())
            || self.slot_migration.reporter.repeats_left > 0
            // New migration progress must be sent to the shard master, even if the last report needs no more resending.
            || self.slot_migration.reporter.last_sent.is_some_and(|(reported, _)| reported != migration_progress(&self.slots))
    }

    /// Whether slot migrations are halted because, after a forced recovery, slot ownership is not yet resolved.
    fn has_halted_migrations(&self, in_force: ClusterVersion) -> bool {
        self.slots.migration_halt().is_some() || self.must_relog_quorum_recovery(in_force)
    }

    /// Whether the leader needs to run a slot migration step.
    pub(super) fn needs_migration_step(&self, newest: u64, in_force: ClusterVersion) -> bool {
        let has_work =
            || self.has_pending_migrations(newest) || self.has_halted_migrations(in_force);
        if !self.is_slot_migration_leader() || !has_work() {
            return self.slot_migration.term.is_some();
        }
        self.slot_migration.term != Some(self.raft.term())
            || self.slot_migration.seen_slot_change_count != self.slots.change_count()
    }

    /// Takes the next steps in moving the group's slots, if this replica leads, and returns their
    /// effects.
    pub(super) fn advance_slot_migrations(
        &mut self,
        map: &ShardMap,
        resources: MigrationResources,
        now: Time,
    ) -> MigrationEffects {
        let is_halted = self.has_halted_migrations(resources.cluster_version);
        if !self.is_slot_migration_leader()
            || !(self.has_pending_migrations(map.epoch) || is_halted)
        {
            self.slot_migration.reset();
            return MigrationEffects::default();
        }
        let (moves, view) = self.migration_state_and_inputs(resources);
        moves.step(view, map, is_halted, now)
    }

    /// Handles a slot migration message from another group or the shard master. Ignored unless this replica leads.
    pub(super) fn handle_migration_message(
        &mut self,
        message: Message<'_>,
        resources: MigrationResources,
        now: Time,
    ) -> MigrationEffects {
        if !self.is_slot_migration_leader() {
            return MigrationEffects::default();
        }
        let is_halted = self.has_halted_migrations(resources.cluster_version);
        let (moves, view) = self.migration_state_and_inputs(resources);
        moves.handle_message(view, message, is_halted, now)
    }

    /// Returns the leader's slot migration state for this term, and the read-only inputs of its decisions.
    fn migration_state_and_inputs(
        &mut self,
        resources: MigrationResources,
    ) -> (&mut MigrationState, MigrationInputs<'_>) {
        let term = Some(self.raft.term());
        if self.slot_migration.term != term {
            self.last_control_entry_index = Index::ZERO;
            self.slot_migration.begin_term(term);
        }
        let has_pending_control_entry = self.has_pending_control_entry();
        let Self { group, machine, slots, slot_migration, .. } = self;
        let inputs =
            MigrationInputs { group: *group, machine, slots, has_pending_control_entry, resources };
        (slot_migration, inputs)
    }
}
