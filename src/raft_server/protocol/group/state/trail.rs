//! A lane's trailing log: the entries that its snapshot covers, but that another member may still lack.
//!
//! ```text
//!        parts, in the storage        recent, in memory and in the stored log
//!   ├────────┼────────┼────────┤├──────────────────────────────────────────┤ the snapshot's last entry
//! ```
//! The entries are committed, so they never change. They are consecutive, and are dropped only from the front.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::{Index, NodeId, Time};
use sunstar_raft::{EntriesRequest, Entry};

use crate::parts::TrailPart;
use crate::protocol::jobs::StoredPart;

/// The size at which a part takes no more entries. A part is written and read whole.
pub(crate) const PART_BYTES: u64 = 4 << 20;
/// The appends' worth of entries that Raft gets for one acknowledgement. With one, its pipeline would never fill.
const APPENDS_PER_READ: usize = 3;

#[derive(Default)]
pub(crate) struct Trail {
    parts: VecDeque<StoredPart>,
    /// The entries after `parts`. Empty only if `parts` is.
    recent: VecDeque<Entry>,
    recent_bytes: u64,
    /// The size of `parts` and `recent`, which `host_bytes` includes.
    bytes: u64,
    /// The size of all trailing logs of the host.
    host_bytes: Rc<Cell<u64>>,
    /// For each follower that is served from `parts`, the entries last read for it.
    read_ahead: Vec<(NodeId, Vec<Entry>)>,
    /// The parts that the storage still has to remove. A spilled part goes when it is dropped.
    pub obsolete: Vec<TrailPart>,
    /// The last entry that every member has, as the leader last reported. Zero while unknown.
    pub common_index: Index,
    /// The first entry that stayed when needed ones did not fit. A member that lacks it can only take a snapshot.
    pub overflow_index: Index,
    /// The `common_index` that this server has sent to its followers.
    pub announced_index: Option<Index>,
    /// The index up to which the stored log was trimmed for this trailing log.
    pub trimmed_index: Index,
    /// Since when `recent` has been large enough for a part.
    pub large_since: Option<Time>,
    /// Whether a job writes or removes parts. Only one does at a time.
    pub is_busy: bool,
    /// The end of the backoff after the storage has declined a part.
    pub retry_at: Time,
}

impl Trail {
    /// Joins the `entries` that the stored log still has, up to the snapshot's last, with the parts that lead up to them.
    pub(crate) fn recover(
        host_bytes: Rc<Cell<u64>>,
        identity: u64,
        mut parts: Vec<TrailPart>,
        entries: Vec<Entry>,
    ) -> Self {
        let mut trail = Self::default();
        trail.host_bytes = host_bytes;
        // A storage may have dropped trimmed entries in any order.
        let gap = entries.windows(2).rposition(|pair| pair[0].index.next() != pair[1].index);
        trail.extend(entries.into_iter().skip(gap.map_or(0, |at| at + 1)));
        parts.sort_unstable_by_key(|part| part.last);
        for name in parts.into_iter().rev() {
            let adjoins = match trail.parts.front() {
                Some(next) => name.last == next.name.first.previous(),
                None => trail.is_continued_by_recent(name),
            };
            if adjoins && name.identity == identity {
                trail.replace_recent_by(name);
                trail.parts.push_front(StoredPart { name, spill: None });
            } else {
                trail.obsolete.push(name);
            }
        }
        trail
    }

    pub(crate) fn first_index(&self) -> Option<Index> {
        self.parts.front().map(|part| part.name.first).or(self.recent.front().map(|it| it.index))
    }

    pub(crate) fn recent(&self) -> &VecDeque<Entry> {
        &self.recent
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of the entries that can move into parts. The last one stays in the stored log, to show where that begins.
    pub(crate) fn movable_bytes(&self) -> u64 {
        self.recent_bytes - self.recent.back().map_or(0, cost)
    }

    pub(crate) fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            let follows = self.recent.back().is_none_or(|last| last.index.next() == entry.index);
            assert!(follows, "a gap in the trailing log before {}", entry.index);
            self.recent_bytes += cost(&entry);
            self.set_bytes(self.bytes + cost(&entry));
            self.recent.push_back(entry);
        }
    }

    /// Drops the entries that every member has, and then the oldest beyond `bytes_max`.
    pub(crate) fn keep_needed(&mut self, bytes_max: u64) {
        self.prune(self.common_index, u64::MAX);
        let first_needed = self.first_index();
        self.prune(self.common_index, bytes_max);
        if let Some(first) = self.first_index().filter(|&it| Some(it) != first_needed) {
            self.overflow_index = first;
        }
    }

    /// Drops the entries before `keep_from`, and the oldest beyond `bytes_max`. The last entry always stays, because
    /// the append that follows it must name its term.
    fn prune(&mut self, keep_from: Index, bytes_max: u64) {
        while let Some(StoredPart { name, spill }) =
            self.parts.pop_front_if(|it| it.name.last < keep_from || self.bytes > bytes_max)
        {
            self.set_bytes(self.bytes - name.bytes);
            self.read_ahead.retain(|(_, entries)| entries[0].index > name.last);
            self.obsolete.extend(spill.is_none().then_some(name));
        }
        while self.recent.len() > 1 && (self.recent[0].index < keep_from || self.bytes > bytes_max)
        {
            self.pop_recent();
        }
        if self.recent.len() == 1 {
            self.recent.shrink_to_fit();
        }
    }

    /// Drops all entries, and returns the last.
    pub(crate) fn clear(&mut self) -> Option<Entry> {
        self.prune(Index(u64::MAX), 0);
        self.pop_recent()
    }

    /// Returns the entries for the next part.
    pub(crate) fn next_part(&self) -> Vec<Entry> {
        let mut entries = self.recent.range(..self.recent.len() - 1);
        take_bytes(&mut entries, PART_BYTES)
    }

    /// Frees the memory of the entries that the storage now has, unless they were dropped meanwhile.
    pub(crate) fn add_part(&mut self, part: StoredPart) {
        if self.is_continued_by_recent(part.name) {
            self.replace_recent_by(part.name);
            self.parts.push_back(part);
        } else if part.spill.is_none() {
            self.obsolete.push(part.name);
        }
    }

    /// Returns the requested entries, or none if they are not in memory.
    pub(crate) fn read_from_memory(&self, request: EntriesRequest) -> Vec<Entry> {
        let (front, back) = self.recent.as_slices();
        for run in self.read_ahead.iter().map(|(_, entries)| &entries[..]).chain([front, back]) {
            if let Ok(at) = run.binary_search_by_key(&request.from, |entry| entry.index) {
                let mut rest = run[at..].iter();
                let append = |_| take_bytes(&mut rest, request.bytes_max as u64);
                return (0..APPENDS_PER_READ).flat_map(append).collect();
            }
        }
        Vec::new()
    }

    pub(crate) fn part_with(&self, index: Index) -> Option<&StoredPart> {
        let at = self.parts.partition_point(|part| part.name.last < index);
        self.parts.get(at).filter(|part| part.name.first <= index)
    }

    /// Keeps the entries that were read from a part. If there are none, drops that part, and so the older ones too.
    pub(crate) fn note_read(&mut self, request: EntriesRequest, entries: Vec<Entry>) {
        let Some(last) = self.part_with(request.from).map(|part| part.name.last) else { return };
        self.read_ahead.retain(|(node, _)| *node != request.to);
        if entries.is_empty() {
            self.prune(last.next(), u64::MAX);
        } else {
            self.read_ahead.push((request.to, entries));
        }
    }

    /// Whether `recent` has the entry after the part's last.
    fn is_continued_by_recent(&self, part: TrailPart) -> bool {
        let ends = self.recent.front().zip(self.recent.back());
        ends.is_some_and(|(first, last)| (first.index.previous()..last.index).contains(&part.last))
    }

    fn replace_recent_by(&mut self, part: TrailPart) {
        while self.recent[0].index <= part.last {
            self.pop_recent();
        }
        self.set_bytes(self.bytes + part.bytes);
    }

    fn pop_recent(&mut self) -> Option<Entry> {
        let entry = self.recent.pop_front()?;
        self.recent_bytes -= cost(&entry);
        self.set_bytes(self.bytes - cost(&entry));
        Some(entry)
    }

    fn set_bytes(&mut self, bytes: u64) {
        self.host_bytes.update(|total| total - self.bytes + bytes);
        self.bytes = bytes;
    }
}

impl Drop for Trail {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

pub(crate) fn cost(entry: &Entry) -> u64 {
    entry.cost() as u64
}

/// Takes entries until they have reached this size.
fn take_bytes<'a>(entries: &mut impl Iterator<Item = &'a Entry>, mut bytes: u64) -> Vec<Entry> {
    let mut taken = Vec::new();
    while bytes > 0
        && let Some(entry) = entries.next()
    {
        bytes = bytes.saturating_sub(cost(entry));
        taken.push(entry.clone());
    }
    taken
}
