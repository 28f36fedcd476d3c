//! The queue of new owners that wait for a group to export their slots.
//!
//! One group may give slots to a thousand others, and exports only a few dozen at a time.
//!
//! ```text
//!  new owner ── Pull ──▶ no place is free ── Queued ──▶ it asks no more
//!            ◀── Offer ── places are free, and are kept for it
//!            ── Pull ──▶ export
//! ```
//!
//! The new owner asks anew, because the room that its first request named may be gone by its turn. A turn covers many
//! slots of one owner, so that they share messages and log entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sunstar_base::{GroupId, Micros, Slot, Time};

/// How long a place is kept for a slot whose turn has come.
const RESERVED_FOR: Micros = Micros::from_secs(1);

/// How long that slot is admitted. Over a slow path it would otherwise miss every turn.
const VALID_FOR: Micros = Micros::from_secs(5);

/// A turn begins once so many of the owner's slots have a place, or all of them.
const TURN_SLOTS: usize = 32;

/// The slots that wait for a place among the exports, and those whose turn has come.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The keys of `waiting`, in the order of their first requests.
    queue: VecDeque<GroupId>,
    waiting: BTreeMap<GroupId, BTreeSet<Slot>>,
    /// When each slot got a turn that it has not used yet.
    granted: BTreeMap<Slot, Time>,
}

impl Turns {
    /// Whether a requested slot may be exported while so many places are `free`. Otherwise it is queued.
    pub(super) fn admit(&mut self, taker: GroupId, slot: Slot, free: usize, now: Time) -> bool {
        if self.granted.remove(&slot).is_some()
            || self.queue.is_empty() && free > self.reserved(now)
        {
            return true;
        }
        let slots = self.waiting.entry(taker).or_default();
        if slots.is_empty() {
            self.queue.push_back(taker);
        }
        slots.insert(slot);
        false
    }

    /// The next turn for which enough places are `free`: an owner and its slots, ascending.
    pub(super) fn grant(&mut self, free: usize, now: Time) -> Option<(GroupId, Vec<Slot>)> {
        self.granted.retain(|_, at| now < *at + VALID_FOR);
        let (&taker, free) = (self.queue.front()?, free.saturating_sub(self.reserved(now)));
        let waiting = self.waiting.get_mut(&taker).expect("a queued owner has slots");
        if free < waiting.len().min(TURN_SLOTS) {
            return None;
        }
        let slots: Vec<Slot> = std::iter::from_fn(|| waiting.pop_first()).take(free).collect();
        if waiting.is_empty() {
            self.waiting.remove(&taker);
            self.queue.pop_front();
        }
        self.granted.extend(slots.iter().map(|&slot| (slot, now)));
        Some((taker, slots))
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether a slot waits for its turn, or has just been told of it.
    pub(super) fn knows(&self, taker: GroupId, slot: Slot, now: Time) -> bool {
        self.waiting.get(&taker).is_some_and(|slots| slots.contains(&slot))
            || self.granted.get(&slot).is_some_and(|&at| now < at + RESERVED_FOR)
    }

    fn reserved(&self, now: Time) -> usize {
        self.granted.values().filter(|&&at| now < at + RESERVED_FOR).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_get_turns_in_order_and_a_silent_one_holds_up_nobody() {
        let (mut turns, slots) = (Turns::default(), Slot::all().take(4).collect::<Vec<_>>());
        let (first, second, now) = (GroupId(9), GroupId(2), Time(0));
        assert!(turns.admit(first, slots[0], 1, now));
        assert!(!turns.admit(first, slots[1], 0, now) && !turns.admit(first, slots[2], 0, now));
        assert!(!turns.admit(second, slots[3], 1, now), "it does not pass the queue");
        assert_eq!(turns.grant(1, now), None, "the slots of one owner go together");
        assert_eq!(turns.grant(2, now), Some((first, slots[1..3].to_vec())));
        assert_eq!(turns.grant(2, now), None, "both places are kept");
        let later = now + RESERVED_FOR;
        assert_eq!(turns.grant(2, later), Some((second, vec![slots[3]])));
        assert!(!turns.knows(first, slots[1], later), "so it is offered again");
        assert!(turns.admit(first, slots[1], 0, later), "a late request keeps its turn");
    }
}
