//! Watch marks, which let `WATCH` detect that an absent key was created and deleted again.
//!
//! An absent key has no version, so creating and deleting it would go unnoticed. Watching it therefore stores a mark in
//! its slot, and creating the key removes the mark:
//!
//! ```text
//! WATCH k ──▶ mark 41.3 ───────────────────▶ EXEC finds mark 41.3: nothing has happened to k
//!                 └── SET k: no mark ─ DEL k ─▶ EXEC finds no mark, or a newer one: k has changed
//! ```
//!
//! The other way would be to remember every deleted key for a while. Every deletion would then pay for a rare `WATCH`,
//! and forgotten deletions would fail transactions needlessly. Here a slot without marks pays nothing. A mark counts
//! its watchers, and is removed with the last one, or after a day if a watcher never releases it.
//!
//! A mark is a record among its slot's entries, like those of `ONCE`: it is part of snapshots, hashes and memory
//! accounting, migrates with its slot, and expires. It is named by the key's hash, so a collision within a slot only
//! fails a transaction needlessly.

use sunstar_base::Slot;

use super::tables::SlotTables;
use crate::table::records::WATCH_PREFIX;
use crate::table::{KeyMeta, Name};

/// How long the record that tracks a watched absent key lives after the last `WATCH`, in milliseconds of log time.
const MARK_TTL_MS: u64 = 24 * 3_600_000;

/// The unique ID of a *watch mark*, the record that tracks a watched absent key. Creating the key removes the mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchMarkId {
    /// The version that a key would get if written by the log entry in which `WATCH` created this record.
    pub key_version: u64,
    /// The index, within its log entry, of the `WATCH` command that created this record.
    pub command_position: u32,
}

fn watch_record_name(hash: u64) -> [u8; 9] {
    let mut name = [WATCH_PREFIX; 9];
    name[1..].copy_from_slice(&hash.to_le_bytes());
    name
}

/// The record that `WATCH` stores for an absent key, with its number of watchers and its expiry.
struct WatchRecord {
    mark_id: WatchMarkId,
    /// The number of clients that watch the key through this mark.
    watchers: u32,
    expiry: u64,
}

impl SlotTables {
    /// Returns the ID of the record that `WATCH` stored for the absent `key`, if there is one.
    pub fn watch_mark_id(&self, slot: Slot, key: Name<'_>) -> Option<WatchMarkId> {
        self.load_watch_record(slot, self.key_name_after_swapdb(slot, key).hash())
            .map(|record| record.mark_id)
    }

    /// Registers a `WATCH` on the absent `key`. The first one stores a marker for the key, with a unique ID made of the
    /// current log entry's version and `command_position`.
    pub fn add_watcher(&mut self, slot: Slot, key: Name<'_>, command_position: u32) {
        let (key_version, now_ms) = (self.log_context().key_version, self.now_ms(slot));
        let hash = self.key_name_after_swapdb(slot, key).hash();
        let mark_id = WatchMarkId { key_version, command_position };
        let new = WatchRecord { mark_id, watchers: 0, expiry: 0 };
        let record = self.load_watch_record(slot, hash).unwrap_or(new);
        let (watchers, expiry) =
            (record.watchers.saturating_add(1), now_ms.saturating_add(MARK_TTL_MS));
        self.store_watch_record(slot, hash, &WatchRecord { watchers, expiry, ..record });
    }

    /// Removes one watcher of the absent `key`. The last watcher also removes the record that tracks the key.
    pub fn remove_watcher(&mut self, slot: Slot, key: Name<'_>) {
        let hash = self.key_name_after_swapdb(slot, key).hash();
        let Some(record) = self.load_watch_record(slot, hash) else { return };
        match record.watchers.saturating_sub(1) {
            0 => self.remove_watch_mark(slot, hash),
            watchers => {
                self.store_watch_record(slot, hash, &WatchRecord { watchers, ..record });
            }
        }
    }

    /// Removes the record that `WATCH` stored for the absent key with this hash, so that its watchers see a change.
    pub fn remove_watch_mark(&mut self, slot: Slot, hash: u64) {
        self.raw_cursor(slot, Name::of_internal_record(&watch_record_name(hash))).remove();
    }

    fn load_watch_record(&self, slot: Slot, hash: u64) -> Option<WatchRecord> {
        let entry = self.live_entry(slot, Name::of_internal_record(&watch_record_name(hash)))?;
        let (words, _) = entry.short_value().as_chunks();
        let &[command_position, watchers] = words else { return None };
        let [command_position, watchers] = [command_position, watchers].map(u32::from_le_bytes);
        let KeyMeta { version, expiry } = entry.meta();
        let mark_id = WatchMarkId { key_version: version, command_position };
        Some(WatchRecord { mark_id, watchers, expiry })
    }

    fn store_watch_record(&mut self, slot: Slot, hash: u64, record: &WatchRecord) {
        let WatchRecord { mark_id, watchers, expiry } = *record;
        let WatchMarkId { key_version: version, command_position } = mark_id;
        let value = [command_position.to_le_bytes(), watchers.to_le_bytes()];
        let name = watch_record_name(hash);
        let mut cursor = self.live_key_cursor(slot, Name::of_internal_record(&name));
        cursor.put_with_meta(value.as_flattened(), KeyMeta { version, expiry });
    }
}
