//! What a group's leader decides about its slots, when time passes and when a message comes.

use sunstar_base::{ClusterVersion, Index, Time};
use sunstar_placement::{FIRST_EPOCH, META, ShardMap};
use sunstar_wire::movement::{Message, Order};

use super::Moves;
use super::doings::Doings;
use super::gaining::{Gaining, tell_verdicts};
use super::giving::Giving;
use super::legs::Leg;
use super::pull::RETRY_AFTER;
use super::report::progress_of;
use super::state::Verdict;
use super::view::{Means, View};
use crate::master::views::first_slots;
use crate::replica::Replica;

impl Replica {
    /// Whether it decides about its group's slots.
    pub(super) fn leads_movement(&self) -> bool {
        let leads = self.governs() && self.is_here();
        let has_slots = self.group != META && self.group.lane() == 0;
        // Before that there may be more of its predecessors' in its log than in its state.
        leads && has_slots && self.log_applied().1 == self.raft.term()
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
        let newest = map.epoch;
        let mut doings = Doings::default();
        let is_halted = self.is_halted(means.in_force);
        if !self.leads_movement() || !(self.is_to_move(newest) || is_halted) {
            self.moves.forget();
            return doings;
        }
        let (moves, view) = self.moves_and_view(means);
        moves.seen = view.slots.changes();
        if is_halted {
            (moves.gaining, moves.giving) = (Gaining::default(), Giving::default());
            moves.pleading.go_on(view, now, &mut doings);
            return doings;
        }
        moves.gaining.go_on(view, now, &mut doings);
        moves.giving.go_on(view, now, &mut doings);
        if view.skips_epochs() {
            moves.offers.go_on(view, map, now, &mut doings);
        }
        if view.slots.epoch() < newest && (view.skips_epochs() || view.slots.is_done()) {
            moves.advance(view, map, now, &mut doings);
        }
        moves.report.tell(view, now, &mut doings);
        doings
    }

    /// The leader of another group, or of group 0, says something to this one.
    pub(super) fn moves_told(&mut self, message: Message<'_>, means: Means, now: Time) -> Doings {
        let mut doings = Doings::default();
        if !self.leads_movement() {
            return doings;
        }
        let is_halted = self.is_halted(means.in_force);
        let (moves, view) = self.moves_and_view(means);
        match message {
            Message::Census { round } => view.counted(round, &mut doings),
            Message::Award(award) => view.awarded(award, &mut doings),
            // What it would answer may be a verdict that it has given otherwise, and forgotten.
            _ if is_halted => {}
            Message::Transition { epoch, gained, lost } => {
                let next = view.slots.goes_on_to(epoch);
                if next && view.slots.is_done() && !view.in_flight && !view.skips_epochs() {
                    doings.order(&Order::BeginEpoch { epoch, gained, lost });
                }
            }
            Message::Pull { epoch, group, slot, arrival, next, room } => {
                let (taker, wanted) = (Leg { group, epoch }, (slot, arrival, next, room));
                moves.giving.pulled(view, taker, wanted, now, &mut doings);
            }
            Message::Offer { epoch, group, slots } => {
                view.expect((group, epoch), &slots, &mut doings);
                if moves.gaining.offered(group, &slots) {
                    moves.gaining.go_on(view, now, &mut doings);
                }
            }
            Message::PieceSent { epoch, bytes, .. } => {
                moves.gaining.piece(view, epoch, bytes, &mut doings);
            }
            Message::RoomWanted { slot, arrival, bytes, .. } => {
                moves.gaining.room_wanted(view, (slot, arrival, bytes), now, &mut doings);
            }
            Message::ArrivalUnknown { slot, arrival, .. } => {
                moves.gaining.unknown(view, (slot, arrival), &mut doings);
            }
            Message::TakenAsked { epoch, group, slots } => {
                let awaited = view.judged(&slots, epoch, Verdict::Awaited);
                view.expect((group, epoch), &awaited, &mut doings);
                moves.gaining.hurry(view, &awaited, now, &mut doings);
                tell_verdicts(view, (group, epoch), &slots, &mut doings);
            }
            Message::Taken { epoch, slots } => Giving::taken(view, epoch, &slots, &mut doings),
            Message::Refused { epoch, slots } => Giving::refused(view, epoch, &slots, &mut doings),
            Message::TransitionWanted { .. }
            | Message::DiskFull { .. }
            | Message::DiskHasRoom { .. }
            | Message::LinkBroken { .. }
            | Message::Progress { .. }
            | Message::Inventory(_)
            | Message::DoneByHand { .. } => {}
        }
        doings
    }

    /// What is known of its movements in this term, and what they go by.
    fn moves_and_view(&mut self, means: Means) -> (&mut Moves, View<'_>) {
        let term = Some(self.raft.term());
        if self.moves.term != term {
            self.ordered = Index::ZERO;
            let Moves { reported_in, due, report, full, .. } = std::mem::take(&mut self.moves);
            self.moves = Moves { reported_in, term, due, full, report, ..Moves::default() };
        }
        let in_flight = self.has_orders_in_flight();
        let Self { group, machine, slots, moves, .. } = self;
        (moves, View { group: *group, machine, slots, in_flight, means })
    }
}

impl Moves {
    /// Has the group begin a later epoch, and tries again until it has.
    fn advance(&mut self, view: View<'_>, map: &ShardMap, now: Time, doings: &mut Doings) {
        let present = view.slots.epoch();
        let tried = self.advanced.filter(|&(epoch, _)| epoch == present);
        let again = tried.map(|(_, at)| at + RETRY_AFTER);
        if let Some(again) = again.filter(|&again| now < again) {
            return doings.wake(again);
        }
        doings.wake(now + RETRY_AFTER);
        // Pieces may be in flight all the time, and an adoption need not wait for them.
        if view.in_flight && (again.is_some() || !view.skips_epochs()) {
            return;
        }
        self.advanced = Some((present, now));
        if !view.skips_epochs() {
            view.begin_next_epoch(map, again.is_some(), doings);
        } else if let Some(order) = view.adoption(map) {
            doings.order(&order);
        }
    }
}

impl View<'_> {
    /// Asks what the next epoch means for the group, unless it is the first and that is known here.
    fn begin_next_epoch(self, map: &ShardMap, again: bool, doings: &mut Doings) {
        let Some(info) = map.group(self.group) else { return };
        let (group, born) = (self.group, self.slots.is_born());
        let epoch = if born { self.slots.epoch() + 1 } else { info.born };
        if !born && (epoch, map.epoch) == (FIRST_EPOCH, FIRST_EPOCH) {
            let (gained, lost) = (first_slots(map, group), Vec::new());
            doings.order(&Order::BeginEpoch { epoch, gained, lost });
        } else {
            doings.say_again(META, &Message::TransitionWanted { group, epoch }, again);
        }
    }
}
