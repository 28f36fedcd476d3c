//! A group's leader gives away the slots that an epoch takes from its group.
//!
//! ```text
//!  Served ── export, its pieces; export, what changed since; … ── little left: Freeze ──▶ Frozen
//!  Frozen ── what changed since, the last piece ──────▶ new owner ── Taken ──▶ Drop ──▶ Absent
//!                                                              └─ Refused ──▶ Thaw ──▶ Served
//! ```
//!
//! A slot is written to while it is exported. So its content is followed by rounds of what changed
//! meanwhile, until so little is left that it can be sent with the slot frozen; a small slot is
//! frozen at once. The new owner's leader sets the pace: one piece for each request. What it has
//! been sent is remembered only in this leader's memory, so with another leader the arrival begins
//! anew.
//!
//! Clients of both groups are served meanwhile, and every piece goes through a log. So slots are
//! copied at a `pace` that those clients can bear, and new owners take `turns`. Only a frozen slot
//! waits for nothing.
//!
//! Each request says how much room the new owner has, and it is told if it needs more. A round
//! begins when there is room for what the slot has grown by: the rest replaces what has arrived.
//! The slot is frozen only when there is room for the whole last round.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Slot, Time};
use sunstar_kv::{Machine, SlotExport, SlotPieces, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::effects::MoveEffects;
use super::frozen::FrozenSlots;
use super::legs::Leg;
use super::pace::{Pace, SmallPieces};
use super::pull::RETRY_AFTER;
use super::room::FIRST_MAX;
use super::state::{runs_of, slots_of};
use super::turns::Turns;
use super::view::{Resources, View};
use crate::planted::{PlantedBug, is_planted};
use crate::state::memory::cost::{Cost, Holder, READ_WITHIN};

/// How many rounds an export may take before its slot is frozen, however much is left to send. It
/// is then written to faster than it is sent, and the rounds would never end.
const ROUNDS_MAX: u32 = 8;

/// How many slots are exported at a time: if they are large, and if they are small. Frozen slots
/// are exported beyond this limit.
const EXPORTS_MAX: (usize, usize) = (64, 512);

/// How long an export is kept without a request for its pieces.
const KEPT_FOR: Micros = Micros::from_secs(5);

/// How long an export that waits for its new owner keeps other slots from their turn.
const IDLE_AFTER: Micros = Micros::from_secs(1);

/// What a leader knows of the slots on their way out.
#[derive(Default)]
pub(crate) struct Giving {
    /// The slots being exported.
    exports: VecMap<Slot, Export>,
    pace: Pace,
    small_pieces: SmallPieces,
    turns: Turns,
    /// The epoch that the slots in `turns` were requested by.
    turns_epoch: u64,
    frozen: FrozenSlots,
    /// Slots whose exports were dropped for their cost.
    dropped: BTreeSet<Slot>,
}

/// A slot being exported for one arrival at its new owner.
struct Export {
    /// The group that fetches the slot.
    taker: GroupId,
    /// The index in the taker's log that identifies the arrival.
    arrival: Index,
    /// The freeze under which the slot was exported, if any. A last piece is not the last any more
    /// after a thaw.
    freeze: Option<Index>,
    /// The round being sent; `None` before the first piece.
    round: Option<Round>,
    /// The piece that was requested and not sent yet, because it waits for the freeze or for the
    /// pace.
    wanted: Option<u64>,
    /// Bytes that the new owner has room for; without bound if it does not say.
    room: u64,
    /// The room that the new owner was last told to make, until the next round begins.
    needed: Option<RoomNeeded>,
    /// When the order to freeze the slot was last proposed.
    freeze_asked_at: Option<Time>,
    /// When a piece was last requested.
    used_at: Time,
    /// When a piece was sent last.
    sent_at: Time,
    /// Bytes that the export held and the state did not, at the last measurement.
    cost: u64,
}

/// The room that the next round needs at the new owner.
#[derive(Clone, Copy)]
struct RoomNeeded {
    bytes: u64,
    /// Whether the next round is to be the last, with the slot frozen.
    is_to_freeze: bool,
}

/// One round of an export: the slot's content, or its changes since the round before.
struct Round {
    /// The image of the slot that the new owner has after this round.
    latest: SlotExport,
    /// The position before the last piece sent, which may be requested again.
    before: SlotPieces,
    /// The position of the next piece.
    next: SlotPieces,
    /// Bytes sent in this round.
    bytes: u64,
    /// How many rounds there were, this one included.
    number: u32,
}

/// The response to a request for a piece.
enum Answer {
    Piece(Vec<u8>),
    /// The slot is to be frozen first. Its last round has about this many bytes.
    Freeze(u64),
    /// The new owner must first make room for this many bytes.
    Room(u64),
    /// There is nothing to send, for instance because a later piece was requested since.
    Nothing,
    /// The piece belongs to a round that this leader does not know.
    Unknown,
}

impl Giving {
    /// Sends the pieces that had to wait, drops exports that are no longer requested, grants turns, and
    /// asks the new owners about frozen slots.
    pub(super) fn go_on(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        self.exports.retain(|slot, export| {
            export.is_current(view, *slot) && now < export.used_at + KEPT_FOR
        });
        self.pace.retain(now, |slot| self.exports.contains_key(slot));
        let waiting = self.exports.iter().filter(|(_, export)| export.wanted.is_some());
        let oldest_first: BTreeSet<_> = waiting.map(|(slot, it)| (it.sent_at, *slot)).collect();
        for (_, slot) in oldest_first {
            self.answer(view, slot, now, effects);
        }
        if let Some(oldest) = self.exports.values().map(|export| export.used_at).min() {
            effects.wake(oldest + KEPT_FOR);
        }
        self.grant_turns(view, now, effects);
        if is_planted(PlantedBug::DropsBeforeTaken) {
            let moving = view.machine.moving_slots();
            let slots = runs_of(moving.filter_map(|(it, _)| Some((it, view.slots.target_of(it)?))));
            return self.taken(view, view.slots.epoch(), &slots, now, effects);
        }
        self.frozen.go_on(view, now, effects);
    }

    /// Handles a request of the new owner's leader for a piece.
    pub(super) fn pulled(
        &mut self,
        view: View<'_>,
        taker: Leg,
        (slot, arrival, next, room): (Slot, Index, u64, u64),
        now: Time,
        effects: &mut MoveEffects,
    ) {
        let Some(handover) = handover_of(view, slot) else { return };
        let is_served = view.machine.slot_state(slot) == SlotState::Served;
        // Nothing is frozen by a map that either side knows to be outdated.
        let agrees =
            if is_served { taker.epoch == handover.epoch } else { taker.epoch >= handover.epoch };
        if taker.group != handover.group || !agrees {
            return;
        }
        let room = if room == 0 { u64::MAX } else { room };
        // A late request, for an arrival that has restarted since, must not undo the present
        // export.
        if self
            .exports
            .get(&slot)
            .is_some_and(|it| it.arrival < arrival || !it.is_current(view, slot))
        {
            self.exports.remove(&slot);
        }
        if is_served && next == 0 && !self.exports.contains_key(&slot) {
            let free = self.free_places(now);
            if !self.turns(view).admit(taker.group, slot, free, now) {
                effects.wake(now + RETRY_AFTER);
                return effects.send(taker.group, &Message::Queued { epoch: handover.epoch, slot });
            }
        }
        match self.exports.get_mut(&slot) {
            Some(export) if export.arrival > arrival => return,
            Some(export) => {
                if export.round.as_ref().is_some_and(|round| round.next.number() == next) {
                    self.pace.acknowledged(now, slot, taker.group);
                }
                (export.wanted, export.room, export.used_at) = (Some(next), room, now);
            }
            None if next > 0 => return Self::say_unknown(view, slot, arrival, effects),
            None => {
                let export = Export {
                    taker: taker.group,
                    arrival,
                    freeze: None,
                    round: None,
                    wanted: Some(next),
                    room,
                    needed: None,
                    freeze_asked_at: None,
                    used_at: now,
                    sent_at: now,
                    cost: 0,
                };
                self.exports.insert(slot, export);
            }
        }
        effects.wake(now + KEPT_FOR);
        self.answer(view, slot, now, effects);
    }

    pub(crate) fn has_exports(&self) -> bool {
        !self.exports.is_empty()
    }

    /// Adds to `costs` the memory held by the exports of slots that are still written to.
    pub(crate) fn measure(&mut self, now: Time, machine: &Machine, costs: &mut Vec<Cost>) {
        for (&slot, export) in self.exports.iter_mut().filter(|(_, it)| it.freeze.is_none()) {
            let Some(round) = &export.round else { continue };
            if !machine.is_suspended() {
                export.cost = round.before.overwritten_bytes(machine);
            }
            costs.push(Cost {
                group: machine.group(),
                holder: Holder::Move(slot),
                bytes: export.cost,
                bytes_max: 2 * round.latest.bytes(),
                is_kept: self.dropped.contains(&slot) && now.since(export.sent_at) < READ_WITHIN,
            });
        }
    }

    /// Drops an export that holds too much memory.
    pub(crate) fn drop_costly(&mut self, slot: Slot) {
        self.exports.remove(&slot);
        self.dropped.insert(slot);
    }

    /// Proposes to drop frozen slots that their new owner now serves.
    pub(super) fn taken(
        &mut self,
        view: View<'_>,
        epoch: u64,
        slots: &[SlotRun],
        now: Time,
        effects: &mut MoveEffects,
    ) {
        for (slot, freeze) in frozen_for(view, epoch, slots) {
            if let Some(export) = self.exports.get(&slot) {
                self.pace.acknowledged(now, slot, export.taker);
            }
            effects.order(&Order::Drop { epoch, slot, freeze });
        }
    }

    /// Proposes to thaw frozen slots that their new owner has refused for good.
    pub(super) fn refused(
        view: View<'_>,
        epoch: u64,
        slots: &[SlotRun],
        effects: &mut MoveEffects,
    ) {
        if view.skips_epochs() && !is_planted(PlantedBug::NeverThaws) {
            for (slot, freeze) in frozen_for(view, epoch, slots) {
                effects.order_if(&Order::Thaw { slot, freeze }, true);
            }
        }
    }

    fn answer(&mut self, view: View<'_>, slot: Slot, now: Time, effects: &mut MoveEffects) {
        let export = self.exports.get_mut(&slot).expect("the caller has looked");
        let Leg { group, epoch } = handover_of(view, slot).expect("its export is current");
        export.freeze = freeze_of(view, slot);
        let (arrival, is_served) = (export.arrival, export.freeze.is_none());
        if view.resources.is_hurried {
            self.pace.hurry(now);
        } else if is_served && let Some(until) = self.pace.blocked_until(now) {
            return effects.wake(until);
        }
        let is_new = export.round.as_ref().is_none_or(|it| export.wanted == Some(it.next.number()));
        match export.next(view, slot) {
            Answer::Piece(mut bytes) => {
                if is_new {
                    export.sent_at = now;
                }
                view.machine.stamp_piece(slot, &mut bytes, view.resources.time);
                self.pace.sent(now, slot, bytes.len() as u64);
                self.small_pieces.note(bytes.len());
                let bytes = &bytes[..];
                effects.send(group, &Message::PieceSent { epoch, slot, arrival, bytes });
            }
            Answer::Freeze(bytes) => {
                self.pace.reserve(now, slot, bytes.min(view.resources.piece_bytes as u64));
                let again = export.freeze_asked_at.map(|asked_at| asked_at + RETRY_AFTER);
                if again.is_none_or(|again| now >= again && !view.in_flight) {
                    export.freeze_asked_at = Some(now);
                    effects.order(&Order::Freeze { epoch, slot });
                }
                return effects.wake(now + RETRY_AFTER);
            }
            Answer::Room(bytes) => {
                effects.send(group, &Message::RoomWanted { epoch, slot, arrival, bytes });
            }
            Answer::Nothing => {}
            Answer::Unknown => {
                self.exports.remove(&slot);
                return Self::say_unknown(view, slot, arrival, effects);
            }
        }
        export.wanted = None;
    }

    /// Tells the new owners whose turn has come.
    fn grant_turns(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        let (epoch, group, free) = (view.slots.epoch(), view.group, self.free_places(now));
        while let Some((taker, slots)) = self.turns(view).grant(free, now) {
            let served = slots.into_iter().filter(|&it| view.machine.served_slots().contains(it));
            let slots = runs_of(served.map(|slot| (slot, group)));
            effects.send(taker, &Message::Offer { epoch, group, slots });
        }
        if self.turns.has_waiting() {
            // Places also become free as time passes.
            effects.wake(now + RETRY_AFTER);
        }
    }

    /// The queue of the present epoch. Another epoch may have other owners, and offers its slots anew.
    fn turns(&mut self, view: View<'_>) -> &mut Turns {
        if std::mem::replace(&mut self.turns_epoch, view.slots.epoch()) != view.slots.epoch() {
            self.turns = Turns::default();
        }
        &mut self.turns
    }

    /// How many more slots may be exported. An owner that is down or has no room must not hold up the others.
    fn free_places(&self, now: Time) -> usize {
        let is_active = |it: &&Export| it.wanted.is_some() || now < it.sent_at + IDLE_AFTER;
        let active = self.exports.values().filter(is_active).count();
        self.small_pieces.slots_max(EXPORTS_MAX).saturating_sub(active)
    }

    /// Whether `taker` is fetching a slot or waits for its turn, so that it needs no offer of it.
    pub(super) fn is_requested(&self, taker: GroupId, slot: Slot, now: Time) -> bool {
        self.exports.get(&slot).is_some_and(|it| it.taker == taker && now < it.used_at + IDLE_AFTER)
            || self.turns.knows(taker, slot, now)
    }

    fn say_unknown(view: View<'_>, slot: Slot, arrival: Index, effects: &mut MoveEffects) {
        if let Some(Leg { group, epoch }) = handover_of(view, slot) {
            effects.send(group, &Message::ArrivalUnknown { epoch, slot, arrival });
        }
    }
}

/// The index that identifies the slot's freeze, if it is frozen.
fn freeze_of(view: View<'_>, slot: Slot) -> Option<Index> {
    match view.machine.slot_state(slot) {
        SlotState::Frozen { since } => Some(since),
        _ => None,
    }
}

/// The taker and the freeze number of a slot that is frozen, or is to be.
fn handover_of(view: View<'_>, slot: Slot) -> Option<Leg> {
    let leaves = view.slots.leaving().contains(&slot) || freeze_of(view, slot).is_some();
    view.slots.handover_of(slot).filter(|_| leaves)
}

/// The part of `slots` that was frozen in `epoch` for the groups that the runs name, each slot with
/// the index of its freeze.
fn frozen_for(
    view: View<'_>,
    epoch: u64,
    slots: &[SlotRun],
) -> impl Iterator<Item = (Slot, Index)> {
    slots.iter().flat_map(move |run| {
        let meant = Some(Leg { group: run.group, epoch });
        let slots = slots_of(std::slice::from_ref(run));
        let slots = slots.filter(move |&slot| view.slots.handover_of(slot) == meant);
        slots.filter_map(move |slot| Some((slot, freeze_of(view, slot)?)))
    })
}

impl Export {
    /// Whether the slot still goes to this export's taker, and was not thawed.
    fn is_current(&self, view: View<'_>, slot: Slot) -> bool {
        handover_of(view, slot).is_some_and(|leg| leg.group == self.taker)
            && self.freeze.is_none_or(|freeze| freeze_of(view, slot) == Some(freeze))
    }

    /// Returns the requested piece, or what must happen before it can be sent.
    fn next(&mut self, view: View<'_>, slot: Slot) -> Answer {
        let Some(wanted) = self.wanted else { return Answer::Nothing };
        let Resources { piece_bytes, .. } = view.resources;
        if let Some(round) = &mut self.round {
            match wanted {
                _ if wanted == round.before.number() => {
                    let again = round.before.clone().next_piece(piece_bytes);
                    return Answer::Piece(again.expect("it was sent before"));
                }
                _ if wanted < round.before.number() => return Answer::Nothing,
                _ if wanted > round.next.number() => return Answer::Unknown,
                _ => {}
            }
            if let Some(piece) = round.advance(piece_bytes) {
                return Answer::Piece(piece);
            }
        } else if wanted > 0 {
            return Answer::Unknown;
        }
        self.begin_round(view, slot)
    }

    /// Begins the next round, once all pieces of the last one are sent.
    fn begin_round(&mut self, view: View<'_>, slot: Slot) -> Answer {
        let Ok(latest) = view.machine.export(slot) else { return Answer::Nothing };
        let Resources { piece_bytes, .. } = view.resources;
        let number = self.round.as_ref().map_or(1, |round| round.number.saturating_add(1));
        if !latest.is_final()
            && let Some(first) = self.room_or_freeze(latest.bytes(), number, piece_bytes)
        {
            return first;
        }
        self.needed = None;
        let pieces = match &self.round {
            None => latest.contents(self.arrival),
            Some(round) if is_planted(PlantedBug::SkipsLastRound) => {
                latest.changes_since(&latest, self.arrival, round.next.number())
            }
            Some(round) => latest.changes_since(&round.latest, self.arrival, round.next.number()),
        };
        let mut round = Round { latest, before: pieces.clone(), next: pieces, bytes: 0, number };
        let piece = round.advance(piece_bytes).expect("every round has a piece");
        self.round = Some(round);
        Answer::Piece(piece)
    }

    /// What must come before round `number` of a slot that is still served and has `size` bytes:
    /// more room at the new owner, or the freeze. `None` if the round may begin.
    fn room_or_freeze(&mut self, size: u64, number: u32, piece_bytes: usize) -> Option<Answer> {
        // A round is taken to be as long as the one before.
        let (arrived, length) =
            self.round.as_ref().map_or((0, size), |round| (round.latest.bytes(), round.bytes));
        let is_last = length <= piece_bytes as u64 || number > ROUNDS_MAX;
        // The room that was asked for will do: a slot that keeps growing would always need a little
        // more.
        if let Some(met) = self.needed.filter(|needed| needed.bytes <= self.room) {
            return (met.is_to_freeze && is_last).then_some(Answer::Freeze(length));
        }
        // Without room for a long last round the rounds go on: a later one may be short.
        let is_to_freeze = is_last && (self.needed.is_none() || length <= FIRST_MAX);
        let growth = size.saturating_sub(arrived);
        let bytes = if is_to_freeze { growth.max(length) } else { growth };
        if bytes > self.room {
            self.needed = Some(RoomNeeded { bytes, is_to_freeze });
            return Some(Answer::Room(bytes));
        }
        is_to_freeze.then_some(Answer::Freeze(length))
    }
}

impl Round {
    /// The next piece, if there is one.
    fn advance(&mut self, piece_bytes: usize) -> Option<Vec<u8>> {
        let before = self.next.clone();
        let piece = self.next.next_piece(piece_bytes)?;
        self.before = before;
        self.bytes += piece.len() as u64;
        Some(piece)
    }
}
