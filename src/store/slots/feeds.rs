//! Feeds: the histories of the changes to keys with some prefix (`schema/feeds.md`).
//!
//! ```text
//! a cursor changes a key ─▶ note ── seal: look at the key ─▶ events ── the call's end ─▶ a revision in the history
//!                            └────────── a rollback drops both ──┘
//! ```
//!
//! The history is a record in the slot of its keys, so it is replicated, snapshotted and moved with them. It is appended
//! to after the journal is closed and all limits are checked. So no call fails for it, and no revision is ever undone.

use std::collections::BTreeSet;
use std::mem;
use std::ops::Range;

use sunstar_base::Slot;
use sunstar_meter as meter;

use super::feed_changes::FirstChange;
use super::feed_history::{self, FeedCursor, FeedEvent, FeedHistory, new_history};
use super::log_context::LogEntryContext;
use super::tables::SlotTables;
use crate::collection::Kind;
use crate::encoding::content_hash;
use crate::indexes::FeedId;
use crate::table::{Entry, Location, Name};

/// Methods that define and read feeds.
impl SlotTables {
    /// Returns whether any slot has a feed.
    #[inline]
    pub fn has_feeds(&self) -> bool {
        !self.feeds.is_empty()
    }

    /// Returns the feeds of `slot`, in all databases.
    #[inline]
    pub fn feeds_in(&self, slot: Slot) -> &[FeedId] {
        self.feeds.in_slot(slot)
    }

    /// Returns whether a feed of any database covers `key`.
    #[inline]
    pub fn is_in_feed(&self, slot: Slot, key: &[u8]) -> bool {
        self.feeds_in(slot).iter().any(|feed| key.starts_with(&feed.prefix))
    }

    /// Returns the history of `feed`, if that feed exists.
    pub fn feed_history(&self, feed: &FeedId) -> Option<FeedHistory<'_>> {
        let record = |name: &[u8]| self.table(feed.slot)?.get(Name::of_internal_record(name));
        let definition = record(&feed.definition_name())?;
        let bytes_max = u64::from_le_bytes(*definition.short_value().first_chunk()?);
        // A restore brings no history, and gives the definition a new version, which its hash covers.
        let restored = || new_history(FeedCursor { number: 0, hash: definition.content_hash() });
        let list =
            record(&feed.history_name()).and_then(Entry::collection).unwrap_or_else(restored);
        Some(FeedHistory { bytes_max: usize::try_from(bytes_max).ok()?, list })
    }

    /// Creates a feed, or changes its size. `position` is the call's within its log entry.
    pub fn define_feed(&mut self, feed: &FeedId, bytes_max: usize, position: u32) {
        let known = self.feed_history(feed).map(|it| it.oldest_cursor().hash);
        let hash = known.unwrap_or_else(|| self.hash_with_log_entry(position.into()));
        let name = feed.history_name();
        let mut record = self.raw_cursor(feed.slot, Name::of_internal_record(&name));
        if record.entry().is_none() {
            record.put_collection(new_history(FeedCursor { number: 0, hash }), 0);
        }
        record.edit(Kind::List, |list| feed_history::trim(list, bytes_max));
        self.raw_cursor(feed.slot, Name::of_internal_record(&feed.definition_name()))
            .put(&(bytes_max as u64).to_le_bytes());
    }

    /// Removes a feed with its history.
    pub fn drop_feed(&mut self, feed: FeedId) {
        for name in [feed.definition_name(), feed.history_name()] {
            self.raw_cursor(feed.slot, Name::of_internal_record(&name)).remove();
        }
        self.feed_changes.changed_feeds.insert(feed);
    }

    /// Takes the feeds that were appended to or dropped since the last call, if there are any.
    #[inline]
    pub fn take_changed_feeds(&mut self) -> Option<BTreeSet<FeedId>> {
        let changed = &mut self.feed_changes.changed_feeds;
        (!changed.is_empty()).then(|| mem::take(changed))
    }

    /// Mixes the current log entry into `hash`, so that two logs with the same events still give different cursors.
    fn hash_with_log_entry(&self, hash: u64) -> u64 {
        let LogEntryContext { key_version, now_ms, group_and_term_id, .. } = self.log_context;
        content_hash::of_words(0, &[hash, key_version, now_ms, group_and_term_id])
    }
}

/// Methods that turn changes into revisions.
impl SlotTables {
    /// Makes changes enter feeds from now on. Call it once the tables are a replica's complete state.
    pub const fn start_recording_feeds(&mut self) {
        self.feed_changes.is_recording = true;
    }

    /// Returns whether changes enter feeds, which they do not in scratch copies.
    pub const fn records_feeds(&self) -> bool {
        self.feed_changes.is_recording
    }

    /// Says whether the following edits only change TTLs. Feeds then ignore them, but not a key that is found expired.
    #[inline]
    pub const fn set_edits_only_ttls(&mut self, only_ttls: bool) {
        self.feed_changes.edits_only_ttls = only_ttls;
    }

    /// Notes a change to the entry stored under `name`, if a feed covers it.
    #[inline]
    pub(super) fn note_for_feed(&mut self, slot: Slot, name: Name<'_>, change: FirstChange) {
        if self.has_feeds() {
            self.note_if_in_feed(slot, name, change);
        }
    }

    #[cold]
    fn note_if_in_feed(&mut self, slot: Slot, name: Name<'_>, change: FirstChange) {
        let is_ttl = self.feed_changes.edits_only_ttls && change == FirstChange::Written;
        // An arriving slot brings its history along.
        if name.is_internal || is_ttl || !self.records_feeds() || !self.owns(slot) {
            return;
        }
        let covers = |feed: &&FeedId| {
            name.key.starts_with(&feed.prefix)
                && self.stored_database(slot, feed.database) == name.database
        };
        if let Some(feed) = self.feeds.in_slot(slot).iter().find(covers) {
            self.feed_changes.note(feed.clone(), name.key, change);
        }
    }

    /// Gives a gap to the feeds of two databases whose keys are exchanged.
    pub(super) fn note_swap_for_feeds(&mut self, run: &Range<u16>, databases: [u8; 2]) {
        let is_swapped = |feed: &&FeedId| {
            run.contains(&feed.slot.number())
                && databases.contains(&feed.database)
                && self.has_keys_of(feed.slot, databases)
        };
        for feed in self.feeds.iter().filter(is_swapped).cloned().collect::<Vec<_>>() {
            self.feed_changes.push_gap(feed);
        }
    }

    /// Fixes the events of the keys changed so far. Call it where one client's writes may end and another's begin, or
    /// the later writes would hide the earlier ones.
    #[inline]
    pub fn seal_feed_events(&mut self) {
        if !self.feed_changes.notes.is_empty() {
            self.turn_notes_into_events();
        }
    }

    #[cold]
    fn turn_notes_into_events(&mut self) {
        for ((feed, key), first) in mem::take(&mut self.feed_changes.notes) {
            let name = Name { database: feed.database, ..Name::of_user_key(&key) };
            let at = Location { slot: feed.slot, hash: name.hash() };
            let set = self.stored_entry_hashed(at, name).map(FeedEvent::set);
            let removal = match first {
                FirstChange::Expired => Some("expired"),
                FirstChange::Evicted => Some("evicted"),
                FirstChange::Written if set.is_none() => Some("del"),
                FirstChange::Written | FirstChange::Created => None,
            };
            let mut events = Vec::new();
            for event in removal.map(|word| FeedEvent::removal(word, &key)).into_iter().chain(set) {
                event.encode(&mut events);
            }
            meter::tick(40 + events.len() as u64 / 16);
            let value_bytes = set.and_then(|it| it.value).map_or(0, <[u8]>::len);
            self.feed_changes.push_events(feed, events, value_bytes);
        }
    }

    /// Returns whether [`Self::append_feed_revisions`] has anything to do.
    #[inline]
    pub const fn has_feed_changes(&self) -> bool {
        !self.feed_changes.is_empty()
    }

    /// Ends a call: appends a revision to each feed whose keys it has changed. Old revisions go rather than grow the
    /// tables beyond `memory_max`.
    ///
    /// # Panics
    /// If the call can still be undone.
    #[cold]
    pub fn append_feed_revisions(&mut self, memory_max: u64) {
        assert!(!self.journal.is_open(), "a revision is appended within a call");
        self.seal_feed_events();
        for (feed, events) in self.feed_changes.take_revisions() {
            self.append_revision(&feed, events.as_deref(), memory_max);
            self.feed_changes.changed_feeds.insert(feed);
        }
    }

    /// Like [`Self::append_feed_revisions`], after expiry or eviction. The removed keys have made room for their events.
    pub fn append_removals_to_feeds(&mut self) {
        if self.has_feed_changes() {
            self.append_feed_revisions(u64::MAX);
        }
    }

    /// Appends a revision. Without `events` only its cursor is kept, so every reader gets a gap.
    fn append_revision(&mut self, feed: &FeedId, events: Option<&[u8]>, memory_max: u64) {
        let Some(history) = self.feed_history(feed) else { return };
        let free = usize::try_from(memory_max.saturating_sub(self.memory())).unwrap_or(usize::MAX);
        let room = history.bytes_max.min(history.bytes().saturating_add(free));
        let (events, bytes_max) = events.map_or((&[][..], 0), |events| (events, room));
        let previous = history.newest_cursor();
        drop(history);
        let hash = content_hash::of_bytes(self.hash_with_log_entry(previous.hash), events);
        let cursor = FeedCursor { number: previous.number + 1, hash };
        let name = feed.history_name();
        self.raw_cursor(feed.slot, Name::of_internal_record(&name)).edit(Kind::List, |list| {
            if list.is_empty() {
                list.insert(0, &previous.to_bytes());
            }
            list.insert(list.len(), &[&cursor.to_bytes(), events].concat());
            feed_history::trim(list, bytes_max);
        });
    }
}
