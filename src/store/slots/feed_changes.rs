//! What the running call has done to the keys of feeds, until its end appends that to their histories.

use std::collections::{BTreeMap, BTreeSet};

use crate::indexes::FeedId;

/// The most bytes of one call's events. Beyond it they become gaps, so that a flush of any size needs little memory.
const CALL_BYTES_MAX: usize = 16 << 20;

/// The approximate memory use of a note or an event, without its key and value.
const EVENT_OVERHEAD: usize = 64;

/// What happened to a key first. With the key's final state, that determines its events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstChange {
    Created,
    Written,
    Expired,
    Evicted,
}

/// A feed with encoded events, or with `None` for changes that its history cannot describe.
pub(super) type FeedEvents = (FeedId, Option<Vec<u8>>);

/// Not persisted, but identical on every replica.
#[derive(Default)]
pub(super) struct FeedChanges {
    /// Whether these tables are a replica's state. Scratch copies and snapshots that are being loaded note nothing.
    pub(super) is_recording: bool,
    /// Whether the running edit only changes TTLs, which is no event.
    pub(super) edits_only_ttls: bool,
    /// The changed keys that have no events yet. Empty at each savepoint.
    pub(super) notes: BTreeMap<(FeedId, Vec<u8>), FirstChange>,
    events: Vec<FeedEvents>,
    /// The size of `notes` and `events`; 0 only if both are empty.
    bytes: usize,
    /// The feeds that the current log entry has appended to or dropped.
    pub(super) changed_feeds: BTreeSet<FeedId>,
}

#[derive(Clone, Copy)]
pub(super) struct FeedSavepoint {
    event_count: usize,
    bytes: usize,
}

impl FeedChanges {
    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn note(&mut self, feed: FeedId, key: &[u8], change: FirstChange) {
        if self.bytes > CALL_BYTES_MAX {
            return self.push_gap(feed);
        }
        self.notes.entry((feed, key.to_vec())).or_insert_with(|| {
            self.bytes += EVENT_OVERHEAD + key.len();
            change
        });
    }

    /// Adds the events of a noted key, whose value has `value_bytes`.
    pub(super) fn push_events(&mut self, feed: FeedId, events: Vec<u8>, value_bytes: usize) {
        self.bytes += value_bytes;
        if self.bytes > CALL_BYTES_MAX {
            self.push_gap(feed);
        } else if !events.is_empty() {
            self.events.push((feed, Some(events)));
        }
    }

    pub(super) fn push_gap(&mut self, feed: FeedId) {
        // A flush alternates between the feeds of one slot, so look for the gap among all of those.
        let newest = self.events.iter().rev();
        let mut gaps = newest.take_while(|(it, events)| events.is_none() && it.slot == feed.slot);
        if !gaps.any(|(it, _)| *it == feed) {
            self.bytes += EVENT_OVERHEAD;
            self.events.push((feed, None));
        }
    }

    /// Ends the call, and returns each feed's events.
    pub(super) fn take_revisions(&mut self) -> impl Iterator<Item = FeedEvents> + use<> {
        let mut revisions = BTreeMap::new();
        for (feed, events) in std::mem::take(&mut self.events) {
            match (revisions.entry(feed).or_insert(Some(Vec::new())), events) {
                (Some(revision), Some(events)) => revision.extend(events),
                (revision, _) => *revision = None,
            }
        }
        self.bytes = 0;
        revisions.into_iter()
    }

    #[inline]
    pub(super) const fn savepoint(&self) -> FeedSavepoint {
        FeedSavepoint { event_count: self.events.len(), bytes: self.bytes }
    }

    pub(super) fn roll_back(&mut self, savepoint: FeedSavepoint) {
        self.notes.clear();
        self.events.truncate(savepoint.event_count);
        self.bytes = savepoint.bytes;
    }
}
