//! Slot ownership: which slots a group serves, and the migration state of the others.
//!
//! ```text
//!              begin_import        serve_imported_slot      freeze_slot
//!     Absent ───────────────▶ Arriving ────────────▶ Served ────────────▶ Frozen
//!      │ ▲                       │ restart_import     ▲ ▲───── thaw_slot ────┤
//!      │ └───────────────────────┴──────────────── drop_slot ────────────────┘
//!      └──────────────────── create_slot ─────────────┘
//! ```
//!
//! Only a `Served` slot accepts reads and writes. So if the old owner freezes before the new one serves, there are not
//! two owners at any moment. A freeze or an arrival is identified by the log index that began it, and the command that
//! ends it must give that index. So a late command, from a former leader or for an earlier migration, has no effect.

use std::collections::BTreeMap;

use sunstar_base::{Index, SLOT_COUNT, Slot, SlotSet};

use crate::encoding::content_hash;

const STATE_HASH_SEED: u64 = 0x0f3a_94c1_57d2_6be8;

/// The ownership state of a slot in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotState {
    /// The group has no data of the slot.
    Absent,
    /// The group owns the slot, and serves its reads and writes.
    Served,
    /// The slot is being handed to another group. Its data is complete and no longer changes.
    Frozen {
        /// The index of the log entry that froze the slot, which identifies this freeze.
        frozen_at_index: Index,
    },
    /// The slot is migrating into this group, and its data may be incomplete.
    Arriving(ImportProgress),
}

/// The progress of an incoming slot migration. [`SlotPieceProducer`](crate::transfer::SlotPieceProducer) describes the rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportProgress {
    /// The log index that started, and identifies, this migration. Pieces for another migration are rejected.
    pub id: Index,
    /// The sequence number of the next expected piece. It keeps counting across all rounds of copying the slot.
    pub next: u64,
    /// The content hash that the slot must have after the current transfer round.
    pub hash: u64,
    /// Whether the arriving copy is the final one, which the source exported after freezing the slot.
    pub is_final: bool,
    /// Whether all pieces of the current full or incremental copy have arrived. Also true before the first copy.
    pub is_round_done: bool,
}

impl ImportProgress {
    /// Creates the state of a migration that has received nothing yet.
    pub const fn new(id: Index) -> Self {
        Self { id, next: 0, hash: 0, is_final: false, is_round_done: true }
    }
}

/// The number of slots in each ownership state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotCountsByState {
    /// The number of slots that accept reads and writes.
    pub served: u32,
    /// The number of slots frozen for handover and not yet dropped.
    pub frozen: u32,
    /// The number of slots migrating into the group.
    pub arriving: u32,
}

/// The ownership state of every slot in one group: served, frozen, arriving or absent.
#[derive(Clone)]
pub struct Ownership {
    /// A bitmap of the served slots, which every command and read checks.
    served_slots: SlotSet,
    /// The size of `served_slots`, which every command on the whole keyspace checks.
    served_count: u32,
    /// The slots that are frozen or arriving. None of them is in `served_slots`.
    migrating_slots: BTreeMap<Slot, SlotState>,
    /// The sum of the hashes of all slots' ownership states. An absent slot contributes 0.
    hash: u64,
}

impl Ownership {
    /// Creates a state in which exactly the slots in `served_slots` are served.
    pub fn new(served_slots: &SlotSet) -> Self {
        let (served_slots, migrating_slots) = (served_slots.clone(), BTreeMap::new());
        let hash = served_slots.iter().map(|slot| hash_slot_state(slot, SlotState::Served));
        let hash = hash.fold(0, u64::wrapping_add);
        Self { served_count: served_slots.len(), served_slots, migrating_slots, hash }
    }

    /// Creates a state that serves all slots, without computing its hash. For scratch tables.
    pub(super) fn serving_all_without_hash() -> Self {
        let (served_slots, served_count) = (SlotSet::full(), SLOT_COUNT.into());
        Self { served_slots, served_count, migrating_slots: BTreeMap::new(), hash: 0 }
    }

    /// Returns whether this group executes commands for `slot`.
    #[inline]
    pub(crate) fn serves(&self, slot: Slot) -> bool {
        self.served_slots.contains(slot)
    }

    /// Returns the ownership state of `slot`.
    pub fn state(&self, slot: Slot) -> SlotState {
        if self.serves(slot) {
            return SlotState::Served;
        }
        self.migrating_slots.get(&slot).copied().unwrap_or(SlotState::Absent)
    }

    /// Sets the ownership state of `slot`.
    pub fn set(&mut self, slot: Slot, state: SlotState) {
        let old = hash_slot_state(slot, self.state(slot));
        self.hash = self.hash.wrapping_sub(old).wrapping_add(hash_slot_state(slot, state));
        self.served_count += u32::from(state == SlotState::Served);
        self.served_count -= u32::from(self.serves(slot));
        self.served_slots.remove(slot);
        self.migrating_slots.remove(&slot);
        match state {
            SlotState::Absent => {}
            SlotState::Served => self.served_slots.insert(slot),
            SlotState::Frozen { .. } | SlotState::Arriving(_) => {
                self.migrating_slots.insert(slot, state);
            }
        }
    }

    /// Returns the number of slots in each state.
    pub fn counts(&self) -> SlotCountsByState {
        let frozen =
            self.migrating_slots.values().filter(|state| matches!(state, SlotState::Frozen { .. }));
        let frozen = u32::try_from(frozen.count()).expect("there are SLOT_COUNT slots");
        let moving = u32::try_from(self.migrating_slots.len()).expect("there are SLOT_COUNT slots");
        SlotCountsByState { served: self.served_count(), frozen, arriving: moving - frozen }
    }

    /// The slots that are served.
    pub const fn served_slots(&self) -> &SlotSet {
        &self.served_slots
    }

    /// How many slots are served.
    #[inline]
    pub const fn served_count(&self) -> u32 {
        self.served_count
    }

    /// Returns the first and last slot of the first contiguous served range at or after `from`.
    pub fn next_served_range(&self, from: Slot) -> Option<(Slot, Slot)> {
        let first = (from.number()..).map_while(Slot::new).find(|&slot| self.serves(slot))?;
        Some((first, Slot::new(self.served_slots.end_of_run(first) - 1)?))
    }

    /// The slots at or after `from` that are frozen or arriving, ascending.
    pub fn migrating_slots_from(&self, from: Slot) -> impl Iterator<Item = (Slot, SlotState)> {
        self.migrating_slots.range(from..).map(|(&slot, &state)| (slot, state))
    }

    /// Returns a hash of the ownership states of all slots.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// Recomputes the hash from the state of every slot.
    pub fn recomputed_hash(&self) -> u64 {
        let served = self.served_slots.iter().map(|slot| (slot, SlotState::Served));
        let all = served.chain(self.migrating_slots_from(Slot::default()));
        all.map(|(slot, state)| hash_slot_state(slot, state)).fold(0, u64::wrapping_add)
    }
}

/// Returns one slot state's contribution to the ownership hash.
pub fn hash_slot_state(slot: Slot, state: SlotState) -> u64 {
    let words = match state {
        SlotState::Absent => return 0,
        SlotState::Served => [1, 0, 0, 0],
        SlotState::Frozen { frozen_at_index } => [2, frozen_at_index.0, 0, 0],
        SlotState::Arriving(ImportProgress { id, next, hash, is_final, is_round_done }) => {
            let code = 3 | u64::from(is_final) << 8 | u64::from(is_round_done) << 9;
            [code, id.0, next, hash]
        }
    };
    content_hash::of_words(STATE_HASH_SEED ^ u64::from(slot.number()), &words)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: u16) -> Slot {
        Slot::new(number).expect("in range")
    }

    #[test]
    fn each_slot_has_one_state_and_the_hash_sees_them_all() {
        let mut ownership = Ownership::new(&[slot(0), slot(9)].into_iter().collect());
        let import = ImportProgress::new(Index(4));
        let states = [
            SlotState::Absent,
            SlotState::Served,
            SlotState::Frozen { frozen_at_index: Index(4) },
            SlotState::Frozen { frozen_at_index: Index(5) },
            SlotState::Arriving(import),
            SlotState::Arriving(ImportProgress { id: Index(5), ..import }),
            SlotState::Arriving(ImportProgress { next: 1, ..import }),
            SlotState::Arriving(ImportProgress { hash: 1, ..import }),
            SlotState::Arriving(ImportProgress { is_final: true, ..import }),
            SlotState::Arriving(ImportProgress { is_round_done: false, ..import }),
        ];
        let mut seen = std::collections::BTreeSet::new();
        for number in [7, 16_383] {
            for state in states {
                ownership.set(slot(number), state);
                assert_eq!(ownership.state(slot(number)), state);
                assert_eq!(ownership.serves(slot(number)), state == SlotState::Served);
                assert_eq!(ownership.hash(), ownership.recomputed_hash(), "{state:?}");
                seen.insert(ownership.hash());
                let SlotCountsByState { served, frozen, arriving } = ownership.counts();
                let present = u32::from(state != SlotState::Absent);
                assert_eq!(served + frozen + arriving, 2 + present);
            }
            ownership.set(slot(number), SlotState::Absent);
        }
        assert_eq!(seen.len(), 2 * states.len() - 1, "absent is the same twice");
    }

    #[test]
    fn served_ranges_are_maximal() {
        let full = Ownership::new(&SlotSet::full());
        assert_eq!(full.next_served_range(slot(5)), Some((slot(5), slot(16_383))));
        let some = Ownership::new(&[3, 4, 5, 8].map(slot).into_iter().collect());
        assert_eq!(some.next_served_range(slot(0)), Some((slot(3), slot(5))));
        assert_eq!(some.next_served_range(slot(6)), Some((slot(8), slot(8))));
        assert_eq!(some.next_served_range(slot(9)), None);
        assert_eq!(Ownership::new(&SlotSet::new()).hash(), 0);
    }
}
