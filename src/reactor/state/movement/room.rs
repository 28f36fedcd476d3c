//! Room for slots on their way in: in memory, and in the log while the disk is full.
//!
//! No group serves a frozen slot until the new owner has all of it. So the new owner first says how
//! much room it has, and keeps that much: what is promised is taken in even if memory or the disk
//! is full by then. On the disk, the room is part of the reserve that the log keeps for such times
//! (`disk_full`), and none of it is promised once the disk is full.

/// The log's room for promised slots is a segment divided by this. While the disk is full, half a
/// segment is left for entries, and other members may have used more of theirs.
const LOG_PART: u64 = 4;

/// One slot may have the log's room divided by this. A larger slot arrives in rounds, and the last
/// of them is small.
const SLOT_PART: u64 = 2;

/// How many slots are to get their first promise at the same time. Most slots are small.
const SLOTS: u64 = 64;

/// The most bytes that a slot is promised at first.
pub(super) const FIRST_MAX: u64 = 16 << 10;

/// The fewest bytes that a slot is promised at first.
const FIRST_MIN: u64 = 256;

/// The bytes of memory and of log that may still be promised to arriving slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Room {
    memory: u64,
    log: u64,
    /// The most bytes of `log` that one slot may take.
    log_each: u64,
    /// The bytes that every arriving slot is promised at first.
    first: u64,
}

impl Room {
    /// `memory`: the bytes that every member has reserved, and that are not promised. `segment`:
    /// the bytes of a log segment, or 0 if nothing may be promised of the disk.
    pub(crate) const fn new(memory: u64, segment: u64) -> Self {
        let log = segment / LOG_PART;
        let first = log / SLOTS;
        let first = if first > FIRST_MAX { FIRST_MAX } else { first };
        let first = if first < FIRST_MIN { FIRST_MIN } else { first };
        Self { memory, log, log_each: log / SLOT_PART, first }
    }

    /// The bytes that every arriving slot is promised at first.
    pub(super) const fn first(&self) -> u64 {
        self.first
    }

    /// How many more slots can begin, and still leave the log room for a large one to go on.
    pub(super) fn spare_slots(&self) -> usize {
        let slots = self.log.saturating_sub(self.log_each) / self.first.max(1);
        usize::try_from(slots).unwrap_or(usize::MAX)
    }

    /// Promises `bytes` to a slot, if they are left. Returns whether it did.
    pub(super) fn take(&mut self, bytes: u64) -> bool {
        let log = bytes.min(self.log_each);
        let fits = self.memory >= bytes && self.log >= log && self.log > 0;
        if fits {
            self.memory -= bytes;
            self.log -= log;
        }
        fits
    }

    /// Deducts an earlier promise from the room in the log, which the core's groups share.
    pub(crate) fn keep(&mut self, bytes: u64) {
        self.log = self.log.saturating_sub(bytes.min(self.log_each));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_promised_is_kept() {
        let mut room = Room::new(1_000, 800);
        assert!(!room.take(1_001), "more than there is memory");
        assert!(room.take(100) && room.take(60), "of 200 bytes in the log");
        assert!(!room.take(50) && room.take(40));
        let mut room = Room::new(1_000, 800);
        assert!(room.take(500), "it takes half of the log's at most");
        room.keep(400);
        assert_eq!(room, Room { memory: 500, log: 0, ..Room::new(1_000, 800) });
        assert!(!Room::new(1_000, 0).take(1), "the disk is full");
    }
}
