//! The queue of new owners that wait for a group to export their slots.
//!
//! One group may give slots to a thousand others, and exports only a few dozen at a time.
//!
//! ```text
//!  new owner ── Pull ──▶ no place is free ── SlotQueued ──▶ it asks no more
//!            ◀── Offer ── places are free, and are kept for it
//!            ── Pull ──▶ export
//! ```
//!
//! The new owner asks anew, because the capacity that its first request reported may be gone by its turn. A turn covers
//! many slots of one owner, so that they share messages and log entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sunstar_base::{GroupId, Micros, Slot, Time};

/// How long a slot keeps its place among the concurrent exports after its destination is allowed to fetch it.
const RESERVATION_TTL: Micros = Micros::from_secs(1);

/// How long a slot's new owner has to start fetching it once its turn comes. Must exceed a slow round trip.
const GRANT_TTL: Micros = Micros::from_secs(5);

/// How many slots a waiting destination group must be able to fetch at once to get its turn, unless it needs fewer.
const GRANT_SLOTS_MIN: usize = 32;

/// The slots that wait to be exported, and those that have been granted an export.
#[derive(Debug, Default)]
pub(super) struct ExportQueue {
    /// The keys of `waiting`, in the order of their first requests.
    groups_in_request_order: VecDeque<GroupId>,
    waiting: BTreeMap<GroupId, BTreeSet<Slot>>,
    /// The slots whose turn to migrate has come, and since when, that their new owner has not started to fetch.
    granted_at: BTreeMap<Slot, Time>,
}

impl ExportQueue {
    /// Returns whether `slot` may be sent to `taker` now, or else queues it. `free`: how many more exports may start.
    pub(super) fn admit(&mut self, taker: GroupId, slot: Slot, free: usize, now: Time) -> bool {
        if self.granted_at.remove(&slot).is_some()
            || self.groups_in_request_order.is_empty() && free > self.active_reservation_count(now)
        {
            return true;
        }
        let slots = self.waiting.entry(taker).or_default();
        if slots.is_empty() {
            self.groups_in_request_order.push_back(taker);
        }
        slots.insert(slot);
        false
    }

    /// Lets the first destination group in the queue fetch its slots, if enough exports can start. `free` is how many
    /// more may run at once. Returns that group and the granted slots, ascending.
    pub(super) fn grant(&mut self, free: usize, now: Time) -> Option<(GroupId, Vec<Slot>)> {
        self.granted_at.retain(|_, at| now < *at + GRANT_TTL);
        let destination = *self.groups_in_request_order.front()?;
        let free = free.saturating_sub(self.active_reservation_count(now));
        let waiting = self.waiting.get_mut(&destination).expect("a queued owner has slots");
        if free < waiting.len().min(GRANT_SLOTS_MIN) {
            return None;
        }
        let slots: Vec<Slot> = std::iter::from_fn(|| waiting.pop_first()).take(free).collect();
        if waiting.is_empty() {
            self.waiting.remove(&destination);
            self.groups_in_request_order.pop_front();
        }
        self.granted_at.extend(slots.iter().map(|&slot| (slot, now)));
        Some((destination, slots))
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.groups_in_request_order.is_empty()
    }

    /// Whether `slot` waits for its turn to be exported to `destination`, or was recently given its turn.
    pub(super) fn contains(&self, destination: GroupId, slot: Slot, now: Time) -> bool {
        self.waiting.get(&destination).is_some_and(|slots| slots.contains(&slot))
            || self.granted_at.get(&slot).is_some_and(|&at| now < at + RESERVATION_TTL)
    }

    fn active_reservation_count(&self, now: Time) -> usize {
        self.granted_at.values().filter(|&&at| now < at + RESERVATION_TTL).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_get_turns_in_order_and_a_silent_one_holds_up_nobody() {
        let (mut turns, slots) = (ExportQueue::default(), Slot::all().take(4).collect::<Vec<_>>());
        let (first, second, now) = (GroupId(9), GroupId(2), Time(0));
        assert!(turns.admit(first, slots[0], 1, now));
        assert!(!turns.admit(first, slots[1], 0, now) && !turns.admit(first, slots[2], 0, now));
        assert!(!turns.admit(second, slots[3], 1, now), "it does not pass the queue");
        assert_eq!(turns.grant(1, now), None, "the slots of one owner go together");
        assert_eq!(turns.grant(2, now), Some((first, slots[1..3].to_vec())));
        assert_eq!(turns.grant(2, now), None, "both places are kept");
        let later = now + RESERVATION_TTL;
        assert_eq!(turns.grant(2, later), Some((second, vec![slots[3]])));
        assert!(!turns.contains(first, slots[1], later), "so it is offered again");
        assert!(turns.admit(first, slots[1], 0, later), "a late request keeps its turn");
    }
}
