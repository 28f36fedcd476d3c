//! A group's leader fetches the slots that an epoch gives its group.
//!
//! ```text
//!  Arriving ── Pull(next) ──▶ old owner's leader
//!           ◀── piece ────── through our log ── next + 1 … ── the last of a frozen source ──▶ Served ── Taken ──▶
//! ```
//!
//! The leader asks for the piece that the state says is missing, so nothing here need outlive it:
//! the next leader asks again. So does this one if there is no answer for a while (`source`), unless the
//! old owner has queued the slot (`turns`).
//!
//! A slot is asked for only once it has been promised room (`room`), and the old owner freezes no
//! slot without that. A slot that is frozen already, even for an earlier leader, is fetched at once
//! and in any case.

use std::collections::BTreeSet;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, Slot, Time};
use sunstar_kv::{Arrival, PiecePlace, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::effects::MoveEffects;
use super::pace::SmallPieces;
use super::pull::{Pull, RETRY_AFTER, Step};
use super::room::Room;
use super::source::Source;
use super::state::{NOBODY, Verdict, runs_of, slots_of};
use super::view::View;
use crate::planted::{PlantedBug, is_planted};

/// How many slots are fetched at a time: if they are large, and if they are small.
const SLOTS_MAX: (usize, usize) = (32, 128);

/// What a leader knows of the slots on their way in.
#[derive(Debug, Default)]
pub(crate) struct Gaining {
    /// The slots being fetched: `SLOTS_MAX` at most, and those that are served by nobody.
    pulls: VecMap<Slot, Pull>,
    /// The groups from which slots were fetched.
    sources: VecMap<GroupId, Source>,
    small_pieces: SmallPieces,
    /// The last slot whose fetch was begun. The slots after it have their turn next.
    cursor: Slot,
    /// Groups that did not answer for some slot: they are down, or have not got all that they are thought to have.
    silent: VecSet<GroupId>,
    /// The slots that the groups in `silent` have offered after failing to answer. Their other
    /// slots are not fetched, so that they take no slot's turn.
    offered: BTreeSet<Slot>,
}

impl View<'_> {
    /// Whether the group goes straight to the newest map, as it does from version 2 of the cluster on.
    pub(super) fn skips_epochs(self) -> bool {
        self.machine.rules().skips_epochs() && !is_planted(PlantedBug::EpochsOneByOne)
    }

    /// The part of `slots` whose freeze with this `number` has this `verdict`.
    pub(super) fn judged(self, slots: &[SlotRun], number: u64, verdict: Verdict) -> Vec<SlotRun> {
        let has_it = |slot: &Slot| self.slots.verdict(*slot, number, self.machine) == verdict;
        runs_of(slots_of(slots).filter(has_it).map(|slot| (slot, self.group)))
    }
}

impl Gaining {
    /// Asks for missing pieces, and tells the old owners which slots have arrived.
    pub(super) fn go_on(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        self.tell_taken(view, effects);
        self.fill_up(view);
        let crowded = view.slots.arriving().len() > self.pulls.len();
        let mut room = view.resources.room;
        let mut yielding = Vec::new();
        for (&slot, pull) in &mut self.pulls {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let source = self.sources.entry(pull.from).or_default();
            go_on(pull, source, view, (slot, arrival), &mut room, now, effects);
            if pull.is_overdue() {
                self.small_pieces.forget();
            }
            if crowded && pull.is_to_yield(now) {
                yielding.push(slot);
                self.silent.extend(view.skips_epochs().then_some(pull.from));
            }
        }
        for slot in yielding {
            effects.wake(now + RETRY_AFTER);
            self.pulls.remove(&slot);
        }
    }

    /// Notes that `holder` offers `slots`, so that it awaits requests for them.
    pub(super) fn offered(&mut self, holder: GroupId, slots: &[SlotRun], now: Time) {
        self.sources.entry(holder).or_default().heard(now);
        for slot in slots_of(slots) {
            self.pulls.get_mut(&slot).into_iter().for_each(Pull::invited);
        }
        if self.silent.contains(&holder) {
            self.offered.extend(slots_of(slots));
        }
    }

    /// Notes that the old owner has queued the request for a slot.
    pub(super) fn queued(&mut self, slot: Slot, now: Time) {
        if let Some(pull) = self.pulls.get_mut(&slot) {
            self.sources.entry(pull.from).or_default().heard(now);
            pull.queued();
        }
    }

    /// Takes a piece of a slot, sent for a handover of `epoch`, and proposes it if it is the one
    /// that was asked for.
    pub(super) fn piece(
        &mut self,
        view: View<'_>,
        epoch: u64,
        bytes: &[u8],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let Ok(PiecePlace { slot, arrival, number, completes, is_final }) = PiecePlace::of(bytes)
        else {
            tracing::warn!(group = %view.group, "what came is no piece of a slot");
            return;
        };
        let Some(pull) = self.pulls.get_mut(&slot) else { return };
        if !view.slots.accepts(slot, epoch) || !pull.comes((arrival, number), bytes.len() as u64) {
            return;
        }
        let source = self.sources.entry(pull.from).or_default();
        source.heard(now);
        source.answered(now.since(pull.asked_at));
        if !pull.is_overdue() {
            self.small_pieces.note(bytes.len());
        }
        pull.frozen |= is_final;
        pull.number = Some(epoch);
        effects.order_if(&Order::Piece { epoch, bytes }, is_final);
        if completes {
            effects.order_if(&Order::Serve { epoch, slot, arrival }, true);
        }
    }

    /// Handles the old owner's request for `bytes` of room for a slot. It sends nothing until that
    /// is promised.
    pub(super) fn room_wanted(
        &mut self,
        view: View<'_>,
        slot: Slot,
        arrival: Index,
        bytes: u64,
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let SlotState::Arriving(present) = view.machine.slot_state(slot) else { return };
        let Some(pull) = self.pulls.get_mut(&slot) else { return };
        let mut room = view.resources.room;
        let source = self.sources.entry(pull.from).or_default();
        source.heard(now);
        if present.since == arrival && pull.is_promised_more(bytes, &mut room) {
            go_on(pull, source, view, (slot, present), &mut room, now, effects);
        }
    }

    /// Restarts a slot's arrival, because the old owner's leader does not know its earlier pieces.
    pub(super) fn unknown(
        &self,
        view: View<'_>,
        slot: Slot,
        arrival: Index,
        effects: &mut MoveEffects,
    ) {
        let present = match view.machine.slot_state(slot) {
            SlotState::Arriving(present) if present.since == arrival => present,
            _ => return,
        };
        if let Some(pull) = self.pulls.get(&slot).filter(|_| present.next > 0 && !view.in_flight) {
            let epoch = view.slots.epoch();
            effects.order_if(&Order::RestartArrival { epoch, slot, arrival }, pull.frozen);
        }
    }

    /// Fetches at once those of `slots` that have not arrived, whatever else is being fetched. The
    /// old owner has frozen them, so no group serves them.
    pub(super) fn hurry(
        &mut self,
        view: View<'_>,
        slots: &[SlotRun],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        for slot in slots_of(slots) {
            let SlotState::Arriving(arrival) = view.machine.slot_state(slot) else { continue };
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            let pull = self.pulls.entry(slot).or_insert_with(|| Pull::new(from));
            pull.frozen = true;
            pull.invited();
            let source = self.sources.entry(pull.from).or_default();
            source.heard(now);
            go_on(pull, source, view, (slot, arrival), &mut Room::default(), now, effects);
        }
    }

    fn tell_taken(&mut self, view: View<'_>, effects: &mut MoveEffects) {
        let mut ended: VecMap<(GroupId, u64), Vec<(Slot, GroupId)>> = VecMap::new();
        self.pulls.retain(|&slot, pull| {
            let arrives = view.slots.arriving().contains(&slot);
            if let Some(number) = pull.number.filter(|_| !arrives) {
                ended.entry((pull.from, number)).or_default().push((slot, view.group));
            }
            arrives && view.slots.source_of(slot) == Some(pull.from)
        });
        for (freeze, slots) in ended {
            tell_verdicts(view, freeze, &runs_of(slots), effects);
        }
    }

    /// The old owner of each slot that is being fetched.
    pub(crate) fn sources(&self) -> impl Iterator<Item = GroupId> {
        self.pulls.values().map(|pull| pull.from)
    }

    /// The bytes of room promised to each slot that is being fetched.
    pub(crate) fn promised(&self) -> impl Iterator<Item = u64> {
        self.pulls.values().map(Pull::promised)
    }

    /// If slots wait for room: the fewest bytes that one of them lacks, and the bytes that all lack
    /// together.
    pub(crate) fn lacking(&self) -> Option<(u64, u64)> {
        let lacks = || self.pulls.values().map(Pull::lacking).filter(|&bytes| bytes > 0);
        Some((lacks().min()?, lacks().fold(0, u64::saturating_add)))
    }

    /// Begins to fetch further slots, round robin, up to the limit.
    fn fill_up(&mut self, view: View<'_>) {
        let with_room = self.pulls.values().filter(|pull| pull.promised() > 0).count()
            + view.resources.room.spare_slots();
        let slots_max = self.small_pieces.slots_max(SLOTS_MAX).min(with_room).max(SLOTS_MAX.0);
        let arriving = view.slots.arriving();
        let behind =
            arriving.range(self.cursor..).skip(usize::from(arriving.contains(&self.cursor)));
        for &slot in behind.chain(arriving.range(..=self.cursor)) {
            if self.pulls.len() >= slots_max {
                break;
            }
            let from = view.slots.source_of(slot).expect("what arrives comes from somewhere");
            // A slot that is still frozen here can come back only after it is dropped.
            let has_place = || matches!(view.machine.slot_state(slot), SlotState::Arriving(_));
            if from != NOBODY
                && (!self.silent.contains(&from) || self.offered.contains(&slot))
                && has_place()
                && !self.pulls.contains_key(&slot)
            {
                self.pulls.insert(slot, Pull::new(from));
                self.offered.remove(&slot);
                self.cursor = slot;
            }
        }
    }
}

/// Tells `giver` which of `slots`, frozen by it in `epoch`, are taken and which are refused.
pub(super) fn tell_verdicts(
    view: View<'_>,
    (giver, epoch): (GroupId, u64),
    slots: &[SlotRun],
    effects: &mut MoveEffects,
) {
    let [taken, refused] =
        [Verdict::Taken, Verdict::Refused].map(|it| view.judged(slots, epoch, it));
    if !taken.is_empty() {
        effects.send(giver, &Message::Taken { epoch, slots: taken });
    }
    if !refused.is_empty() {
        effects.send(giver, &Message::Refused { epoch, slots: refused });
    }
}

/// Takes the next step in fetching one slot.
fn go_on(
    pull: &mut Pull,
    source: &mut Source,
    view: View<'_>,
    (slot, arrival): (Slot, Arrival),
    room: &mut Room,
    now: Time,
    effects: &mut MoveEffects,
) {
    let (epoch, group, next) = (view.slots.epoch(), view.group, arrival.next);
    match pull.step(view, arrival, room, source, now, effects) {
        Step::Wait => {}
        Step::Ask { again, room } => {
            let arrival = arrival.since;
            let message = Message::Pull { epoch, group, slot, arrival, next, room };
            effects.send_or_resend(pull.from, &message, again);
        }
        Step::Restart => {
            tracing::warn!(%group, %slot, "what comes of a slot does not fit what is here: once more");
            let arrival = arrival.since;
            effects.order_if(&Order::RestartArrival { epoch, slot, arrival }, pull.frozen);
        }
        Step::Serve => {
            effects.order_if(&Order::Serve { epoch, slot, arrival: arrival.since }, true);
        }
    }
}
