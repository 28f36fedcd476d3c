//! Whether a replica has something to decide about its group's slots, and what it may go by.

use sunstar_base::{ClusterVersion, Index, Time};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::movement::Message;

use crate::replica::Replica;
use crate::state::movement::Moves;
use crate::state::movement::effects::MoveEffects;
use crate::state::movement::report::progress_of;
use crate::state::movement::view::{Resources, View};

impl Replica {
    /// Whether this replica is the leader that decides about its group's slots.
    pub(super) fn leads_movement(&self) -> bool {
        let leads = self.governs() && self.is_here();
        let has_slots = self.group != META && self.group.lane() == 0;
        // Before it has applied an entry of its own term, its log may hold orders of earlier
        // leaders that its state lacks.
        leads && has_slots && self.has_applied_own_term()
    }

    /// Whether the group has yet to follow the map of epoch `newest`, or to report that it has.
    fn is_to_move(&self, newest: u64) -> bool {
        self.slots.is_pending()
            || self.slots.epoch() < newest
            // New members arrive late, and that has to be reported too.
            || self.slots.members_epoch() < self.membership.epoch()
            || self.moves.report.left > 0
            // The last report may have been repeated often enough before the move ended.
            || self.moves.report.said.is_some_and(|(said, _)| said != progress_of(&self.slots))
    }

    /// Whether the group's slots stay put until a reconciliation is over.
    fn is_halted(&self, in_force: ClusterVersion) -> bool {
        self.slots.halt().is_some() || self.owes_recovery(in_force)
    }

    /// Whether the leader has something new to decide about its group's slots.
    pub(super) fn has_moved(&self, newest: u64, in_force: ClusterVersion) -> bool {
        if !self.leads_movement() || !(self.is_to_move(newest) || self.is_halted(in_force)) {
            return self.moves.term.is_some();
        }
        self.moves.term != Some(self.raft.term()) || self.moves.seen != self.slots.changes()
    }

    /// The bytes of room promised to each arriving slot.
    pub(super) fn promised(&self) -> impl Iterator<Item = u64> {
        self.moves.gaining.promised()
    }

    /// Takes the next steps in moving the group's slots, if this replica leads, and returns their
    /// effects.
    pub(super) fn move_on(
        &mut self,
        map: &ShardMap,
        resources: Resources,
        now: Time,
    ) -> MoveEffects {
        let is_halted = self.is_halted(resources.in_force);
        if !self.leads_movement() || !(self.is_to_move(map.epoch) || is_halted) {
            self.moves.forget();
            return MoveEffects::default();
        }
        let (moves, view) = self.moves_and_view(resources);
        moves.go_on(view, map, is_halted, now)
    }

    /// Handles a message from the leader of another group, or of group 0, if this replica leads.
    pub(super) fn moves_told(
        &mut self,
        message: Message<'_>,
        resources: Resources,
        now: Time,
    ) -> MoveEffects {
        if !self.leads_movement() {
            return MoveEffects::default();
        }
        let is_halted = self.is_halted(resources.in_force);
        let (moves, view) = self.moves_and_view(resources);
        moves.told(view, message, is_halted, now)
    }

    /// The leader's state of moves in this term, and the view that its decisions read.
    fn moves_and_view(&mut self, resources: Resources) -> (&mut Moves, View<'_>) {
        let term = Some(self.raft.term());
        if self.moves.term != term {
            self.ordered = Index::ZERO;
            self.moves.begin_term(term);
        }
        let in_flight = self.has_orders_in_flight();
        let Self { group, machine, slots, moves, .. } = self;
        (moves, View { group: *group, machine, slots, in_flight, resources })
    }
}
