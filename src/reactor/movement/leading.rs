//! Whether a replica has something to decide about its group's slots, and what it may go by.

use sunstar_base::{ClusterVersion, Index, Time};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::movement::Message;

use crate::replica::Replica;
use crate::state::movement::Moves;
use crate::state::movement::doings::Doings;
use crate::state::movement::report::progress_of;
use crate::state::movement::view::{Means, View};

impl Replica {
    /// Whether it decides about its group's slots.
    pub(super) fn leads_movement(&self) -> bool {
        let leads = self.governs() && self.is_here();
        let has_slots = self.group != META && self.group.lane() == 0;
        // Before that there may be more of its predecessors' in its log than in its state.
        leads && has_slots && self.has_applied_own_term()
    }

    /// Whether its group is not where the map of epoch `newest` has it, or not everybody was told so.
    fn is_to_move(&self, newest: u64) -> bool {
        self.slots.is_pending()
            || self.slots.epoch() < newest
            // Members on their way come late, and that is to be told then.
            || self.slots.members_epoch() < self.membership.epoch()
            || self.moves.report.left > 0
            // What was said last was said often enough, and then came the end.
            || self.moves.report.said.is_some_and(|(said, _)| said != progress_of(&self.slots))
    }

    /// Whether no slot moves until a census is over.
    fn is_halted(&self, in_force: ClusterVersion) -> bool {
        self.slots.halt().is_some() || self.owes_recovery(in_force)
    }

    /// Whether there is something new to be looked at.
    pub(super) fn has_moved(&self, newest: u64, in_force: ClusterVersion) -> bool {
        if !self.leads_movement() || !(self.is_to_move(newest) || self.is_halted(in_force)) {
            return self.moves.term.is_some();
        }
        self.moves.term != Some(self.raft.term()) || self.moves.seen != self.slots.changes()
    }

    /// Bytes that slots on their way in were promised, each.
    pub(super) fn promised(&self) -> impl Iterator<Item = u64> {
        self.moves.gaining.promised()
    }

    /// Does what is to be done about the group's slots.
    pub(super) fn move_on(&mut self, (map, means): (&ShardMap, Means), now: Time) -> Doings {
        let is_halted = self.is_halted(means.in_force);
        if !self.leads_movement() || !(self.is_to_move(map.epoch) || is_halted) {
            self.moves.forget();
            return Doings::default();
        }
        let (moves, view) = self.moves_and_view(means);
        moves.go_on(view, map, is_halted, now)
    }

    /// The leader of another group, or of group 0, says something to this one.
    pub(super) fn moves_told(&mut self, message: Message<'_>, means: Means, now: Time) -> Doings {
        if !self.leads_movement() {
            return Doings::default();
        }
        let is_halted = self.is_halted(means.in_force);
        let (moves, view) = self.moves_and_view(means);
        moves.told(view, message, is_halted, now)
    }

    /// What is known of its movements in this term, and what they go by.
    fn moves_and_view(&mut self, means: Means) -> (&mut Moves, View<'_>) {
        let term = Some(self.raft.term());
        if self.moves.term != term {
            self.ordered = Index::ZERO;
            self.moves.begin_term(term);
        }
        let in_flight = self.has_orders_in_flight();
        let Self { group, machine, slots, moves, .. } = self;
        (moves, View { group: *group, machine, slots, in_flight, means })
    }
}
