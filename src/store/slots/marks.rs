//! Marks of keys that are not there: what tells a `WATCH` of such a key that it came and went.
//!
//! A key's version names its last change. A key that is not there has none, and it is as before when somebody has
//! created and deleted it. So whoever watches it leaves a mark in its slot, and whatever creates the key takes the
//! mark away for good:
//!
//! ```text
//! WATCH k ──▶ mark 41.3 ───────────────────▶ EXEC finds mark 41.3: nothing has happened to k
//!                 └── SET k: no mark ─ DEL k ─▶ EXEC finds no mark, or a newer one: k has changed
//! ```
//!
//! The other way would be to remember every deleted key for a while. Then every deletion paid for a `WATCH` that
//! hardly ever comes, and what could not be remembered would fail transactions for no reason. Here a slot without
//! marks pays nothing. A mark knows how many clients rely on it, and goes with the last of them; or after a day, should
//! one never have said that it does no longer.
//!
//! A mark is a record among its slot's entries, like those of `ONCE`: so snapshots, hashes and the count of memory
//! have it, it moves with its slot, and it goes when it is due. It has the key's hash for a name: should two keys
//! of one slot share it, one's creation fails the other's transactions, and that is all.

use sunstar_base::Slot;

use super::tables::SlotTables;
use crate::planted::{PlantedBug, is_planted};
use crate::table::records::MARK;
use crate::table::{Meta, Name};

/// How long a mark stays after the last `WATCH` of its key, in milliseconds of log time.
const LIFE_MS: u64 = 24 * 3_600_000;

/// A mark, which no other one ever equals: whose key has not been there since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The version that its entry gave to what it changed.
    pub version: u64,
    /// The place of its command in that entry.
    pub position: u32,
}

/// The name of the mark of a key of this hash.
fn name_of(hash: u64) -> [u8; 9] {
    let mut name = [MARK; 9];
    name[1..].copy_from_slice(&hash.to_le_bytes());
    name
}

/// A mark as it is kept.
struct Held {
    mark: Mark,
    /// Clients that rely on it.
    watchers: u32,
    expiry: u64,
}

impl SlotTables {
    /// The mark of `key`.
    pub fn mark_of(&self, slot: Slot, key: Name<'_>) -> Option<Mark> {
        self.held(slot, self.stored_name(slot, key).hash()).map(|held| held.mark)
    }

    /// Has a mark for `key`, which is not there, and one client more that relies on it: the one that it has, or
    /// else one of the command at `position` of this entry.
    pub fn mark(&mut self, slot: Slot, key: Name<'_>, position: u32) {
        let (version, now_ms) = (self.moment().version, self.now_ms(slot));
        let hash = self.stored_name(slot, key).hash();
        let new = Held { mark: Mark { version, position }, watchers: 0, expiry: 0 };
        let held = self.held(slot, hash).unwrap_or(new);
        let (watchers, expiry) = (held.watchers.saturating_add(1), now_ms.saturating_add(LIFE_MS));
        self.keep(slot, hash, &Held { watchers, expiry, ..held });
    }

    /// One of the clients that rely on the mark of `key` does no longer.
    pub fn release(&mut self, slot: Slot, key: Name<'_>) {
        let hash = self.stored_name(slot, key).hash();
        let Some(held) = self.held(slot, hash) else { return };
        match held.watchers {
            0 | 1 => self.unmark(slot, hash),
            watchers => self.keep(slot, hash, &Held { watchers: watchers - 1, ..held }),
        }
    }

    /// Something happens to a key of this hash.
    pub fn unmark(&mut self, slot: Slot, hash: u64) {
        if !is_planted(PlantedBug::MarkOutlivesKey) {
            self.raw_cursor(slot, Name::of_record(&name_of(hash))).remove();
        }
    }

    fn held(&self, slot: Slot, hash: u64) -> Option<Held> {
        let entry = self.live(slot, Name::of_record(&name_of(hash)))?;
        let (words, _) = entry.value().as_chunks();
        let &[position, watchers] = words else { return None };
        let [position, watchers] = [position, watchers].map(u32::from_le_bytes);
        let Meta { version, expiry } = entry.meta();
        Some(Held { mark: Mark { version, position }, watchers, expiry })
    }

    fn keep(&mut self, slot: Slot, hash: u64, held: &Held) {
        let &Held { mark: Mark { version, position }, watchers, expiry } = held;
        let value = [position.to_le_bytes(), watchers.to_le_bytes()];
        let name = name_of(hash);
        let mut cursor = self.live_cursor(slot, Name::of_record(&name));
        cursor.put_as(value.as_flattened(), Meta { version, expiry });
    }
}
