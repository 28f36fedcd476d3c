//! A group's leader gives away the slots that an epoch takes from its group.
//!
//! ```text
//!  Served ── export, its pieces; export, what changed since; … ── little left: Freeze ──▶ Frozen
//!  Frozen ── what changed since, the last piece ──────▶ new owner ── Taken ──▶ Drop ──▶ Absent
//!                                                              └─ Refused ──▶ Thaw ──▶ Served
//! ```
//!
//! A slot is written to while it is read out. So after its content come rounds of what changed meanwhile, until
//! there is so little that it can be sent while nothing is served; a small slot is frozen at once. The new
//! owner's leader paces it: one piece for each question. What it has been given is remembered here, in
//! memory: with another leader its arrival begins anew.
//!
//! Clients of both groups are served meanwhile, and what is copied goes through a log. So it is copied at a
//! `pace` that they can bear; only what is frozen waits for nothing.
//!
//! The new owner says with each question how much it has room for, and is told if it needs more. A round begins when there
//! is room for what the slot has grown by: the rest replaces what has arrived. The slot is frozen only when there is room
//! for the whole last round.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, Slot, Time};
use sunstar_kv::{Machine, SlotExport, SlotPieces, SlotState};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Message, Order};

use super::doings::Doings;
use super::legs::Leg;
use super::pace::{Pace, SmallPieces};
use super::pull::RETRY_AFTER;
use super::room::FIRST_MAX;
use super::state::{runs_of, slots_of};
use super::view::{Means, View};
use crate::planted::{Mistake, makes};
use crate::state::memory::cost::{Cost, Holder, READ_WITHIN};

/// After so many rounds the slot is frozen however much there is left: it is written to faster than it is
/// sent, and that would never end.
const ROUNDS_MAX: u32 = 8;

/// Large and small slots read out at a time; what is frozen is read out whatever else is.
const EXPORTS_MAX: (usize, usize) = (64, 512);

/// What nobody asks for for so long is let go.
const KEPT_FOR: Micros = Micros::from_secs(5);

/// How often the new owner is asked whether it serves what is frozen here.
const ASK_EVERY: Micros = Micros::from_millis(200);

/// Unanswered so often, the new owner's leader may be another one than is known here.
const ASKS_TO_INQUIRE: u32 = 5;

/// What a leader knows of the slots on their way out.
#[derive(Default)]
pub(crate) struct Giving {
    /// The slots being read out.
    exports: VecMap<Slot, Export>,
    pace: Pace,
    small_pieces: SmallPieces,
    /// When the new owners were asked last what they serve.
    asked_at: Option<Time>,
    /// How often since nothing was frozen.
    asked: u32,
    /// Slots whose exports were dropped for their cost.
    dropped: BTreeSet<Slot>,
}

/// A slot being read out for one arrival.
struct Export {
    /// Whose arrival it is.
    taker: GroupId,
    /// The name of the arrival.
    arrival: Index,
    /// The freeze that it was read out under. What was the last of a slot then is not after a thaw.
    freeze: Option<Index>,
    /// Nothing before the first piece.
    round: Option<Round>,
    /// The piece that is wanted and was not sent yet: first the slot is to be frozen.
    wanted: Option<u64>,
    /// Bytes that the new owner has room for; without bound if it does not say.
    room: u64,
    /// What it was last told to make room for, until the next round begins.
    wish: Option<Wish>,
    /// When it was wanted to be frozen.
    freeze_asked_at: Option<Time>,
    /// When it was asked for last.
    used_at: Time,
    /// When a piece was sent last.
    sent_at: Time,
    /// Bytes that it held and the state did not, when that was last measured.
    cost: u64,
}

/// Room that the next round needs.
#[derive(Clone, Copy)]
struct Wish {
    bytes: u64,
    /// Whether that is to be the last round.
    is_to_freeze: bool,
}

/// A round of pieces.
struct Round {
    /// What it leads to.
    latest: SlotExport,
    /// Where it stood before the piece that was sent last: that may be asked for again.
    before: SlotPieces,
    /// Where it stands.
    next: SlotPieces,
    /// Bytes sent of it.
    bytes: u64,
    /// How many rounds there were, this one included.
    number: u32,
}

/// What is to be done about a wanted piece.
enum Answer {
    Piece(Vec<u8>),
    /// The slot is to be frozen first. Its last round has about so many bytes.
    Freeze(u64),
    /// The new owner has to have room for so much first.
    Room(u64),
    /// It was sent before, and another one was asked for since.
    Nothing,
    /// It is of a round that is not known here.
    Unknown,
}

impl Giving {
    /// Sends what waited for its slot to be frozen, lets go of what nobody wants any more, and asks the new
    /// owners what they serve.
    pub(super) fn go_on(&mut self, view: View<'_>, now: Time, doings: &mut Doings) {
        self.exports.retain(|slot, export| {
            export.is_current(view, *slot) && now < export.used_at + KEPT_FOR
        });
        self.pace.retain(|slot| self.exports.contains_key(slot));
        let waiting = self.exports.iter().filter(|(_, export)| export.wanted.is_some());
        for slot in waiting.map(|(slot, _)| *slot).collect::<Vec<_>>() {
            self.answer(view, slot, now, doings);
        }
        if let Some(oldest) = self.exports.values().map(|export| export.used_at).min() {
            doings.wake(oldest + KEPT_FOR);
        }
        self.ask(view, now, doings);
    }

    /// The new owner's leader asks for a piece.
    pub(super) fn pulled(
        &mut self,
        view: View<'_>,
        taker: Leg,
        (slot, arrival, next, room): (Slot, Index, u64, u64),
        now: Time,
        doings: &mut Doings,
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
        // One that comes late, for an arrival that began anew since, must not undo the present one.
        if self
            .exports
            .get(&slot)
            .is_some_and(|it| it.arrival < arrival || !it.is_current(view, slot))
        {
            self.exports.remove(&slot);
        }
        let full = is_served && self.exports.len() >= self.small_pieces.slots_max(EXPORTS_MAX);
        match self.exports.get_mut(&slot) {
            Some(export) if export.arrival > arrival => return,
            Some(export) => {
                if export.round.as_ref().is_some_and(|round| round.next.number() == next) {
                    self.pace.acknowledged(now, slot, taker.group);
                }
                (export.wanted, export.room, export.used_at) = (Some(next), room, now);
            }
            None if next > 0 => return Self::say_unknown(view, (slot, arrival), doings),
            None if full => return,
            None => {
                let export = Export {
                    taker: taker.group,
                    arrival,
                    freeze: None,
                    round: None,
                    wanted: Some(next),
                    room,
                    wish: None,
                    freeze_asked_at: None,
                    used_at: now,
                    sent_at: now,
                    cost: 0,
                };
                self.exports.insert(slot, export);
            }
        }
        doings.wake(now + KEPT_FOR);
        self.answer(view, slot, now, doings);
    }

    pub(crate) fn has_exports(&self) -> bool {
        !self.exports.is_empty()
    }

    /// Says what the exports of slots that are still written to cost.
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

    /// Lets go of an export that costs too much.
    pub(crate) fn drop_dear(&mut self, slot: Slot) {
        self.exports.remove(&slot);
        self.dropped.insert(slot);
    }

    /// The new owner says that it serves these slots: they may go.
    pub(super) fn taken(
        &mut self,
        view: View<'_>,
        epoch: u64,
        slots: &[SlotRun],
        now: Time,
        doings: &mut Doings,
    ) {
        for (slot, freeze) in frozen_for(view, epoch, slots) {
            if let Some(export) = self.exports.get(&slot) {
                self.pace.acknowledged(now, slot, export.taker);
            }
            doings.order(&Order::Drop { epoch, slot, freeze });
        }
    }

    /// It says that it never will: they are served here again.
    pub(super) fn refused(view: View<'_>, epoch: u64, slots: &[SlotRun], doings: &mut Doings) {
        if view.skips_epochs() && !makes(Mistake::NeverThaws) {
            for (slot, freeze) in frozen_for(view, epoch, slots) {
                doings.order_if(&Order::Thaw { slot, freeze }, true);
            }
        }
    }

    fn answer(&mut self, view: View<'_>, slot: Slot, now: Time, doings: &mut Doings) {
        let export = self.exports.get_mut(&slot).expect("the caller has looked");
        let Leg { group, epoch } = handover_of(view, slot).expect("its export is current");
        export.freeze = freeze_of(view, slot);
        let (arrival, is_served) = (export.arrival, export.freeze.is_none());
        if view.means.is_hurried {
            self.pace.hurry(now);
        } else if is_served && let Some(until) = self.pace.blocked_until(now) {
            return doings.wake(until);
        }
        let is_new = export.round.as_ref().is_none_or(|it| export.wanted == Some(it.next.number()));
        match export.next(view, slot) {
            Answer::Piece(mut bytes) => {
                if is_new {
                    export.sent_at = now;
                }
                view.machine.stamp_piece(slot, &mut bytes, view.means.time);
                self.pace.sent(now, slot, bytes.len() as u64);
                self.small_pieces.note(bytes.len());
                let bytes = &bytes[..];
                doings.say(group, &Message::PieceSent { epoch, slot, arrival, bytes });
            }
            Answer::Freeze(bytes) => {
                self.pace.reserve(now, slot, bytes.min(view.means.piece_bytes as u64));
                let again = export.freeze_asked_at.map(|asked_at| asked_at + RETRY_AFTER);
                if again.is_none_or(|again| now >= again && !view.in_flight) {
                    export.freeze_asked_at = Some(now);
                    doings.order(&Order::Freeze { epoch, slot });
                }
                return doings.wake(now + RETRY_AFTER);
            }
            Answer::Room(bytes) => {
                doings.say(group, &Message::RoomWanted { epoch, slot, arrival, bytes });
            }
            Answer::Nothing => {}
            Answer::Unknown => {
                self.exports.remove(&slot);
                return Self::say_unknown(view, (slot, arrival), doings);
            }
        }
        export.wanted = None;
    }

    /// Asks what became of the frozen slots. That one is being pulled says nothing: its pieces may be refused.
    fn ask(&mut self, view: View<'_>, now: Time, doings: &mut Doings) {
        let moving = view.machine.moving_slots();
        let frozen = moving.filter(|(_, state)| matches!(state, SlotState::Frozen { .. }));
        let mut frozen = frozen.map(|(slot, _)| slot).peekable();
        if frozen.peek().is_none() {
            (self.asked_at, self.asked) = (None, 0);
            return;
        }
        if makes(Mistake::DropsBeforeTaken) {
            let frozen: Vec<(Slot, GroupId)> =
                frozen.filter_map(|slot| Some((slot, view.slots.target_of(slot)?))).collect();
            return self.taken(view, view.slots.epoch(), &runs_of(frozen), now, doings);
        }
        let asked_at = *self.asked_at.get_or_insert(now);
        if now < asked_at + ASK_EVERY {
            return doings.wake(asked_at + ASK_EVERY);
        }
        self.asked_at = Some(now);
        self.asked = self.asked.saturating_add(1);
        doings.wake(now + ASK_EVERY);
        let mut by_freeze: VecMap<(GroupId, u64), Vec<(Slot, GroupId)>> = VecMap::new();
        for slot in frozen {
            let Leg { group: to, epoch } =
                handover_of(view, slot).expect("it is frozen for somebody");
            by_freeze.entry((to, epoch)).or_default().push((slot, to));
        }
        for ((to, epoch), slots) in by_freeze {
            let (group, slots) = (view.group, runs_of(slots));
            let message = Message::TakenAsked { epoch, group, slots };
            doings.say_again(to, &message, self.asked > 1);
            if self.asked.is_multiple_of(ASKS_TO_INQUIRE) {
                doings.inquire(to);
            }
        }
    }

    fn say_unknown(view: View<'_>, (slot, arrival): (Slot, Index), doings: &mut Doings) {
        if let Some(Leg { group, epoch }) = handover_of(view, slot) {
            doings.say(group, &Message::ArrivalUnknown { epoch, slot, arrival });
        }
    }
}

/// The name of the slot's freeze, if it is frozen.
fn freeze_of(view: View<'_>, slot: Slot) -> Option<Index> {
    match view.machine.slot_state(slot) {
        SlotState::Frozen { since } => Some(since),
        _ => None,
    }
}

/// For whom and under which number a slot is frozen, or is to be.
fn handover_of(view: View<'_>, slot: Slot) -> Option<Leg> {
    let leaves = view.slots.leaving().contains(&slot) || freeze_of(view, slot).is_some();
    view.slots.handover_of(slot).filter(|_| leaves)
}

/// Those of these slots that were frozen in `epoch` for the groups that the runs name, and the names of their freezes.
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
    /// Whether the slot still goes where it went, and was not thawed.
    fn is_current(&self, view: View<'_>, slot: Slot) -> bool {
        handover_of(view, slot).is_some_and(|leg| leg.group == self.taker)
            && self.freeze.is_none_or(|freeze| freeze_of(view, slot) == Some(freeze))
    }

    /// What to do about the wanted piece.
    fn next(&mut self, view: View<'_>, slot: Slot) -> Answer {
        let Some(wanted) = self.wanted else { return Answer::Nothing };
        let Means { piece_bytes, .. } = view.means;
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

    /// All before is sent: what comes next is a round of its own.
    fn begin_round(&mut self, view: View<'_>, slot: Slot) -> Answer {
        let Ok(latest) = view.machine.export(slot) else { return Answer::Nothing };
        let Means { piece_bytes, .. } = view.means;
        let number = self.round.as_ref().map_or(1, |round| round.number.saturating_add(1));
        if !latest.is_final()
            && let Some(first) = self.room_or_freeze(latest.bytes(), number, piece_bytes)
        {
            return first;
        }
        self.wish = None;
        let pieces = match &self.round {
            None => latest.contents(self.arrival),
            Some(round) if makes(Mistake::SkipsLastRound) => {
                latest.changes_since(&latest, self.arrival, round.next.number())
            }
            Some(round) => latest.changes_since(&round.latest, self.arrival, round.next.number()),
        };
        let mut round = Round { latest, before: pieces.clone(), next: pieces, bytes: 0, number };
        let piece = round.advance(piece_bytes).expect("every round has a piece");
        self.round = Some(round);
        Answer::Piece(piece)
    }

    /// What must come before round `number` of a slot that is still served and has `size` bytes: more room at the new
    /// owner, or the freeze. Nothing if the round may begin.
    fn room_or_freeze(&mut self, size: u64, number: u32, piece_bytes: usize) -> Option<Answer> {
        // A round is taken to be as long as the one before.
        let (arrived, length) =
            self.round.as_ref().map_or((0, size), |round| (round.latest.bytes(), round.bytes));
        let is_last = length <= piece_bytes as u64 || number > ROUNDS_MAX;
        // What was asked for will do: a slot that keeps growing would always need a little more.
        if let Some(met) = self.wish.filter(|wish| wish.bytes <= self.room) {
            return (met.is_to_freeze && is_last).then_some(Answer::Freeze(length));
        }
        // Without room for a long last round the rounds go on: a later one may be short.
        let is_to_freeze = is_last && (self.wish.is_none() || length <= FIRST_MAX);
        let growth = size.saturating_sub(arrived);
        let bytes = if is_to_freeze { growth.max(length) } else { growth };
        if bytes > self.room {
            self.wish = Some(Wish { bytes, is_to_freeze });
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
