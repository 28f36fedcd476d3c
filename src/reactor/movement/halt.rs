//! A group's part in the census that follows `recover-quorum` (`master::census`).
//!
//! ```text
//!                 Recovered: it serves nothing either
//!  moving slots ───────────────────────────────────────▶ halted ── Settle ──▶ moving slots
//!               └─ Halt, for a census ──────────────────▶  │ ▲
//!                                                          └─┘ Halt, for another census
//! ```
//!
//! While a group is halted none of its slots changes its state, so what it reports stays true. Its leader reports until
//! it is settled: no halt is forgotten, whoever leads group 0. A `Settle` names the halt that was reported, and so
//! comes to nothing once another census has counted on the group.

use sunstar_base::{ClusterVersion, GroupId, Index, Micros, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_placement::{Held, Holding, Inventory, META};
use sunstar_wire::movement::{Award, Message, Order, Return};

use super::doings::Doings;
use super::legs::array;
use super::state::StateError;
use super::view::View;
use crate::core::Core;
use crate::replica::Replica;

/// What the annex of a halted group begins with, and the bytes before its groups.
const FORMAT: u32 = 3;
const HEADER_BYTES: usize = 25;

/// How often a halted group reports.
const REPORT_EVERY: Micros = Micros::from_millis(200);

/// Why none of a group's slots changes its state. Replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Halt {
    /// The census that asked last; 0 before the first.
    pub round: u64,
    /// The entry that said so: the name of this halt.
    pub since: Index,
    /// Whether the group may have lost entries. Its slots may be another's then, so it serves none.
    pub is_recovered: bool,
    /// The groups that were declared lost when it was recovered.
    pub abandoned: Vec<GroupId>,
}

impl Halt {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let count = u32::try_from(self.abandoned.len()).expect("an order names few groups");
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&self.round.to_le_bytes());
        out.extend_from_slice(&self.since.0.to_le_bytes());
        out.push(self.is_recovered.into());
        out.extend_from_slice(&count.to_le_bytes());
        out.extend(self.abandoned.iter().flat_map(|group| group.0.to_le_bytes()));
    }

    /// The halt that an annex begins with, if it does, and the rest.
    pub(super) fn decode(annex: &[u8]) -> Result<(Option<Self>, &[u8]), StateError> {
        if !annex.starts_with(&FORMAT.to_le_bytes()) {
            return Ok((None, annex));
        }
        let wrong = StateError::Length(annex.len());
        let (header, rest) = annex.split_at_checked(HEADER_BYTES).ok_or(wrong)?;
        let count = u32::from_le_bytes(array(header, 21)) as usize;
        let (groups, rest) = rest.split_at_checked(count * 4).ok_or(wrong)?;
        let group = |at| GroupId(u32::from_le_bytes(array(groups, at * 4)));
        let halt = Self {
            round: u64::from_le_bytes(array(header, 4)),
            since: Index(u64::from_le_bytes(array(header, 12))),
            is_recovered: header[20] != 0,
            abandoned: (0..count).map(group).collect(),
        };
        Ok((Some(halt), rest))
    }
}

impl Replica {
    /// Whether it must serve nothing, because its group was recovered and its slots may be another's.
    pub(crate) fn is_fenced(&self, core: &Core) -> bool {
        self.slots.is_fenced() || self.owes_recovery(core.peers.versions.in_force)
    }

    /// Whether its log has to say again that it was recovered: it went by rules that know no census then, but the
    /// cluster does by now.
    pub(crate) fn owes_recovery(&self, in_force: ClusterVersion) -> bool {
        self.slots.early_recovery().is_some() && in_force.reconciles()
    }
}

/// When a halted group's leader reported last, and which halt.
#[derive(Debug, Default)]
pub(super) struct Pleading(Option<(Index, Time)>);

impl Pleading {
    /// Reports a new halt at once, and an old one now and then.
    pub(super) fn go_on(&mut self, view: View<'_>, now: Time, doings: &mut Doings) {
        let name = view.slots.halt().map_or(Index::ZERO, |halt| halt.since);
        let last = self.0.filter(|&(told, _)| told == name);
        if let Some(due) = last.map(|(_, at)| at + REPORT_EVERY).filter(|&due| now < due) {
            return doings.wake(due);
        }
        self.0 = Some((name, now));
        doings.wake(now + REPORT_EVERY);
        match view.slots.early_recovery() {
            Some(_) if view.in_flight || !view.machine.version().reconciles() => {}
            Some(groups) => doings.order_if(&Order::Recovered { abandoned: groups.to_vec() }, true),
            None => doings.say_again(META, &view.census_return(), last.is_some()),
        }
    }
}

impl View<'_> {
    /// The leader of group 0 takes a census.
    pub(super) fn counted(self, round: u64, doings: &mut Doings) {
        if !self.machine.version().reconciles() || self.slots.early_recovery().is_some() {
            return;
        }
        if round == 0 || self.slots.halt().is_some_and(|halt| halt.round == round) {
            doings.say(META, &self.census_return());
        } else {
            doings.order_if(&Order::Halt { round }, true);
        }
    }

    /// It has decided.
    pub(super) fn awarded(self, award: Award, doings: &mut Doings) {
        if self.slots.is_halted_for(&award) {
            doings.order_if(&Order::Settle(award), true);
        }
    }

    fn census_return(self) -> Message<'static> {
        let Halt { round, since, is_recovered, abandoned } =
            self.slots.halt().cloned().unwrap_or_default();
        let holdings = if round == 0 { Vec::new() } else { self.holdings() };
        Message::Inventory(Return {
            group: self.group,
            epoch: self.slots.epoch(),
            map_epoch: self.means.map_epoch,
            round,
            halt: since,
            abandoned,
            inventory: Inventory { is_recovered, holdings },
        })
    }

    fn holdings(self) -> Vec<Holding> {
        let mut runs: Vec<Holding> = Vec::new();
        for slot in Slot::all() {
            let Some((held, epoch)) = self.held(slot) else { continue };
            let number = slot.number();
            match runs.last_mut() {
                Some(run) if (run.held, run.epoch, run.last + 1) == (held, epoch, number) => {
                    run.last = number;
                }
                _ => runs.push(Holding { first: number, last: number, held, epoch }),
            }
        }
        runs
    }

    fn held(self, slot: Slot) -> Option<(Held, u64)> {
        let epoch = self.slots.epoch();
        match self.machine.slot_state(slot) {
            SlotState::Absent => None,
            SlotState::Arriving(_) => self.machine.has_copy(slot).then_some((Held::Copied, epoch)),
            SlotState::Frozen { .. } => {
                Some((Held::Frozen, self.slots.handover_of(slot).map_or(epoch, |leg| leg.epoch)))
            }
            SlotState::Served if self.slots.leaving().contains(&slot) => {
                Some((Held::Leaving, epoch))
            }
            SlotState::Served => Some((Held::Served, epoch)),
        }
    }
}
