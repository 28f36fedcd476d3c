//! What a group's leader decides about its slots, when time passes and when a message comes.

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Time};
use sunstar_placement::{FIRST_EPOCH, META, ShardMap};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::Moves;
use super::effects::MoveEffects;
use super::gaining::{Gaining, tell_verdicts};
use super::giving::Giving;
use super::legs::Leg;
use super::pull::RETRY_AFTER;
use super::state::{Verdict, runs_of};
use super::view::View;

/// The pauses between the attempts to begin an epoch.
const ADVANCES: Backoff = Backoff::from_millis(100, 800);

impl Moves {
    /// Takes the next steps in moving the group's slots, and returns their effects.
    pub(crate) fn go_on(
        &mut self,
        view: View<'_>,
        map: &ShardMap,
        is_halted: bool,
        now: Time,
    ) -> MoveEffects {
        let (newest, mut effects) = (map.epoch, MoveEffects::default());
        self.seen = view.slots.changes();
        if is_halted {
            (self.gaining, self.giving) = (Gaining::default(), Giving::default());
            self.halt_reporter.go_on(view, now, &mut effects);
            return effects;
        }
        self.gaining.go_on(view, now, &mut effects);
        self.giving.go_on(view, now, &mut effects);
        if view.skips_epochs() {
            self.offers.go_on(view, map, &self.giving, now, &mut effects);
        }
        if view.slots.epoch() < newest && (view.skips_epochs() || view.slots.is_done()) {
            self.advance(view, map, now, &mut effects);
        }
        self.report.tell(view, now, &mut effects);
        effects
    }

    /// Handles a message from the leader of another group, or of group 0, and returns its effects.
    pub(crate) fn told(
        &mut self,
        view: View<'_>,
        message: Message<'_>,
        is_halted: bool,
        now: Time,
    ) -> MoveEffects {
        let mut effects = MoveEffects::default();
        match message {
            Message::Census { round } => view.inventory_requested(round, &mut effects),
            Message::Award(award) => view.awarded(award, &mut effects),
            // A halted group stays silent: it might contradict a verdict that it has given and
            // forgotten.
            _ if is_halted => {}
            Message::Transition { epoch, gained, lost } => {
                let next = view.slots.goes_on_to(epoch);
                if next && view.slots.is_done() && !view.in_flight && !view.skips_epochs() {
                    effects.order(&Order::BeginEpoch { epoch, gained, lost });
                }
            }
            Message::Pull { epoch, group, slot, arrival, next, room } => {
                let (taker, wanted) = (Leg { group, epoch }, (slot, arrival, next, room));
                self.giving.pulled(view, taker, wanted, now, &mut effects);
            }
            Message::Offer { epoch, group, slots } => {
                view.expect(group, epoch, &slots, &mut effects);
                self.gaining.offered(group, &slots, now);
                self.gaining.go_on(view, now, &mut effects);
            }
            Message::Queued { slot, .. } => self.gaining.queued(slot, now),
            Message::PieceSent { epoch, bytes, .. } => {
                self.gaining.piece(view, epoch, bytes, now, &mut effects);
            }
            Message::RoomWanted { slot, arrival, bytes, .. } => {
                self.gaining.room_wanted(view, slot, arrival, bytes, now, &mut effects);
            }
            Message::ArrivalUnknown { slot, arrival, .. } => {
                self.gaining.unknown(view, slot, arrival, &mut effects);
            }
            Message::TakenAsked { epoch, group, slots } => {
                let awaited = view.judged(&slots, epoch, Verdict::Awaited);
                view.expect(group, epoch, &awaited, &mut effects);
                self.gaining.hurry(view, &awaited, now, &mut effects);
                tell_verdicts(view, (group, epoch), &slots, &mut effects);
            }
            Message::Taken { epoch, slots } => {
                self.giving.taken(view, epoch, &slots, now, &mut effects);
            }
            Message::Refused { epoch, slots } => Giving::refused(view, epoch, &slots, &mut effects),
            Message::TransitionWanted { .. }
            | Message::DiskFull { .. }
            | Message::DiskHasRoom { .. }
            | Message::LinkBroken { .. }
            | Message::Progress { .. }
            | Message::Inventory(_)
            | Message::DoneByHand { .. } => {}
        }
        effects
    }

    /// Has the group begin a later epoch, and tries again until it has.
    fn advance(&mut self, view: View<'_>, map: &ShardMap, now: Time, effects: &mut MoveEffects) {
        let present = view.slots.epoch();
        let tried = self.advanced.filter(|&(epoch, ..)| epoch == present);
        let again = tried.map(|(_, at, _)| at);
        if let Some(again) = again.filter(|&again| now < again) {
            return effects.wake(again);
        }
        effects.wake(now + RETRY_AFTER);
        // Pieces may be in flight all the time, and an adoption need not wait for them.
        if view.in_flight && (again.is_some() || !view.skips_epochs()) {
            return;
        }
        let count = tried.map_or(0, |(.., count)| count);
        self.advanced = Some((present, now + ADVANCES.after(count), count.saturating_add(1)));
        if !view.skips_epochs() {
            view.begin_next_epoch(map, again.is_some(), effects);
        } else if let Some(order) = view.adoption(map) {
            effects.order(&order);
        }
    }
}

impl View<'_> {
    /// Begins the first epoch if its map is known here. Otherwise asks the shard master which slots
    /// the next epoch moves.
    fn begin_next_epoch(self, map: &ShardMap, again: bool, effects: &mut MoveEffects) {
        let Some(info) = map.group(self.group) else { return };
        let (group, born) = (self.group, self.slots.is_born());
        let epoch = if born { self.slots.epoch() + 1 } else { info.born };
        if !born && (epoch, map.epoch) == (FIRST_EPOCH, FIRST_EPOCH) {
            let (gained, lost) = (first_slots(map, group), Vec::new());
            effects.order(&Order::BeginEpoch { epoch, gained, lost });
        } else {
            effects.send_or_resend(META, &Message::TransitionWanted { group, epoch }, again);
        }
    }
}

/// The slots that the map of the first epoch gives a group. They have no former owner.
pub(crate) fn first_slots(map: &ShardMap, group: GroupId) -> Vec<SlotRun> {
    runs_of(map.owned(group).iter().map(|slot| (slot, META)))
}
