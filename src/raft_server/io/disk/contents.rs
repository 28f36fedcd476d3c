//! What the logs hold, in memory, and the records of `sunstar_wal` that store each change of it. No I/O.
//!
//! Segments are recycled oldest first, so a log that is written rarely would keep all of them for a few entries. Once
//! the segments are much larger than what is needed of them, the logs that hold the oldest one are copied to the head,
//! a part with each write. A log is copied whole, so that it is copied only once in each round through the segments.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{GroupId, Index, Term};
use sunstar_raft::{Doubt, Entry, EntryKind, HardState};
use sunstar_wal::{
    BLOCK, DoubtRecord, EntryRecord, HardStateRecord, Log, RecoveredGroup, SnapshotMark,
};

use crate::parts::{Record, StoredLog};

/// The bytes that a record takes in a batch, beside its payload.
const RECORD_BYTES: u64 = 40;
/// The segments that may be in use, beyond twice the needed bytes, before logs are copied.
const SLACK_SEGMENTS: u64 = 3;

#[derive(Default)]
pub(super) struct Contents {
    logs: BTreeMap<GroupId, Held>,
    /// The bytes that the entries of all logs take in batches.
    needed_bytes: u64,
    /// The bytes of the largest entry so far, which may have to be copied.
    entry_bytes_max: u64,
    /// Logs whose trim waits until the records before it are durable. Otherwise a crash could keep the trim and lose
    /// those records, and entries that they replace would seem to follow the snapshot.
    trims: Vec<GroupId>,
    copies: VecDeque<Copying>,
}

#[derive(Default)]
struct Held {
    stored: StoredLog,
    /// The highest trim since the log was created or the storage opened.
    trimmed: Index,
}

/// A log whose entries from `next` to `last` are yet to be copied.
struct Copying {
    log: GroupId,
    next: Index,
    last: Index,
}

impl Contents {
    /// The error says what a later format has stored.
    pub(super) fn recover(groups: BTreeMap<GroupId, RecoveredGroup>) -> Result<Self, String> {
        let mut contents = Self::default();
        for (log, group) in groups {
            // A log exists from its first reset until it is retired, which drops the reset.
            let Some(reset) = group.reset else { continue };
            let stored = decode(reset, group).ok_or_else(|| {
                format!("the log of {log} has records of an unknown kind. Use a later program")
            })?;
            contents.needed_bytes += stored.entries.iter().map(size).sum::<u64>();
            contents.entry_bytes_max =
                stored.entries.iter().map(size).fold(contents.entry_bytes_max, u64::max);
            contents.logs.insert(log, Held { stored, trimmed: Index::ZERO });
        }
        Ok(contents)
    }

    pub(super) fn read(&self, log: GroupId) -> Option<StoredLog> {
        self.logs.get(&log).map(|held| held.stored.clone())
    }

    /// Whether an empty segment has room for its preamble and for the largest batch of `records`, however many logs
    /// they create.
    pub(super) fn fits(&self, records: &[(GroupId, Record)], segment_bytes: u64) -> bool {
        let mut logs = self.logs.len() as u64;
        let mut batch_bytes = self.entry_bytes_max.max(segment_bytes / 4);
        for (log, record) in records {
            match record {
                Record::Entry(entry) => batch_bytes = batch_bytes.max(size(entry)),
                Record::Reset { .. } => logs += u64::from(!self.logs.contains_key(log)),
                _ => {}
            }
        }
        // The header and the reserve take a block each, and the two batches at most two each for headers and padding.
        logs * 3 * RECORD_BYTES + batch_bytes + 6 * BLOCK as u64 <= segment_bytes
    }

    /// # Panics
    /// If an entry or a reset goes back behind a trim: the segments would not keep the entries that follow.
    pub(super) fn stage(&mut self, wal: &mut Log, log: GroupId, record: Record) {
        if record == Record::Remove {
            if let Some(held) = self.logs.remove(&log) {
                self.needed_bytes -= held.stored.entries.iter().map(size).sum::<u64>();
                wal.stage_retirement(log);
            }
            return;
        }
        let Held { stored, trimmed } = self.logs.entry(log).or_insert_with(|| {
            // A retired log keeps its vote and is in doubt. Both go before the reset makes the log exist again.
            wal.stage_hard_state(log, HardStateRecord::default());
            wal.stage_certainty(log);
            if !matches!(record, Record::Reset { .. }) {
                wal.stage_reset(log, SnapshotMark { index: Index::ZERO, term: Term::ZERO });
            }
            Held::default()
        });
        let entries = &mut stored.entries;
        match record {
            Record::HardState(hard_state) => {
                stored.hard_state = hard_state;
                wal.stage_hard_state(log, encode_hard_state(hard_state));
            }
            Record::Entry(entry) => {
                assert!(entry.index > *trimmed, "{log}: entry {} is trimmed", entry.index);
                while let Some(replaced) = entries.pop_if(|last| last.index >= entry.index) {
                    self.needed_bytes -= size(&replaced);
                }
                self.needed_bytes += size(&entry);
                self.entry_bytes_max = self.entry_bytes_max.max(size(&entry));
                wal.stage_entry(log, encode_entry(&entry));
                entries.push(entry);
            }
            Record::Doubt(doubt) => {
                stored.doubt = doubt;
                match doubt {
                    Some(doubt) => wal.stage_doubt(log, encode_doubt(doubt)),
                    None => wal.stage_certainty(log),
                }
            }
            Record::Reset { index, term } => {
                assert!(index >= *trimmed, "{log}: a reset at {index}, trimmed at {trimmed}");
                self.needed_bytes -= std::mem::take(entries).iter().map(size).sum::<u64>();
                stored.reset = index;
                wal.stage_reset(log, SnapshotMark { index, term });
            }
            Record::Trim(index) => {
                let covered = entries.partition_point(|entry| entry.index <= index);
                self.needed_bytes -= entries.drain(..covered).map(|it| size(&it)).sum::<u64>();
                entries.shrink_to(2 * covered.max(entries.len()));
                *trimmed = index.max(*trimmed);
                self.trims.push(log);
            }
            Record::Remove => unreachable!("a removal has returned"),
        }
    }

    /// Stages planned copies until they have used up `budget`, in bytes.
    pub(super) fn stage_copies(&mut self, wal: &mut Log, budget: &mut u64) {
        while let Some(copying) = self.copies.front_mut() {
            let entries = self.logs.get(&copying.log).map_or(&[][..], |it| &it.stored.entries);
            let rest = &entries[entries.partition_point(|entry| entry.index < copying.next)..];
            for entry in rest.iter().take_while(|entry| entry.index <= copying.last) {
                if *budget == 0 {
                    copying.next = entry.index;
                    return;
                }
                *budget = budget.saturating_sub(size(entry));
                wal.stage_copy(copying.log, encode_entry(entry));
            }
            self.copies.pop_front();
        }
    }

    /// Everything staged is durable: applies the trims, and plans the next copies.
    pub(super) fn settle(&mut self, wal: &mut Log) {
        assert!(!wal.has_staged() && wal.in_flight() == 0, "records are not durable yet");
        let (segments, mut trimmed) = (wal.live_segments(), None);
        for log in self.trims.drain(..) {
            let Some(held) = self.logs.get(&log) else { continue };
            wal.trim(log, held.trimmed);
            trimmed = Some((log, held.stored.hard_state));
        }
        let allowed = 2 * self.needed_bytes + SLACK_SEGMENTS * wal.segment_bytes();
        if self.copies.is_empty() && wal.live_bytes() > allowed {
            self.plan_copies(wal);
        }
        // Segments are free only once a batch says so. If no closing batch is due, a record that changes nothing does.
        if let Some((log, hard_state)) = trimmed
            && wal.live_segments() < segments
            && !wal.needs_idle_seal()
        {
            wal.stage_hard_state(log, encode_hard_state(hard_state));
        }
    }

    fn plan_copies(&mut self, wal: &mut Log) {
        let mut holders = Vec::new();
        wal.groups_holding_oldest(&mut holders);
        for holder in holders {
            let log = holder.group;
            let entries = self.logs.get(&log).map_or(&[][..], |held| &held.stored.entries);
            match entries.first().zip(entries.last()) {
                Some((first, last)) if first.index <= holder.last => {
                    self.copies.push_back(Copying { log, next: first.index, last: last.index });
                }
                // Copies that were trimmed before a restart, and that recovery has dropped for the gap behind them.
                _ => wal.trim(log, holder.last),
            }
        }
    }
}

fn size(entry: &Entry) -> u64 {
    RECORD_BYTES + entry.payload.len() as u64
}

fn encode_hard_state(HardState { term, vote }: HardState) -> HardStateRecord {
    HardStateRecord { term, vote }
}

pub(super) fn encode_entry(entry: &Entry) -> EntryRecord {
    let &Entry { term, index, timestamp, kind, ref payload } = entry;
    let kind = match kind {
        EntryKind::Command => 0,
        EntryKind::Noop => 1,
        EntryKind::Configuration => 2,
    };
    EntryRecord { term, index, timestamp, kind, payload: payload.clone() }
}

fn encode_doubt(doubt: Doubt) -> DoubtRecord {
    let kind = match doubt {
        Doubt::Entries => DoubtRecord::ENTRIES,
        Doubt::Votes => DoubtRecord::VOTES,
        Doubt::Blank => DoubtRecord::EVERYTHING,
    };
    // Any lower index would drop the entries behind it.
    DoubtRecord { kind, resume_after: Index(u64::MAX) }
}

fn decode(reset: SnapshotMark, group: RecoveredGroup) -> Option<StoredLog> {
    let HardStateRecord { term, vote } = group.hard_state.unwrap_or_default();
    let doubt = match group.doubt.map(|doubt| doubt.kind) {
        None => None,
        Some(DoubtRecord::ENTRIES) => Some(Doubt::Entries),
        Some(DoubtRecord::VOTES) => Some(Doubt::Votes),
        Some(DoubtRecord::EVERYTHING) => Some(Doubt::Blank),
        Some(_) => return None,
    };
    let entries = group.entries.into_iter().map(decode_entry).collect::<Option<_>>()?;
    Some(StoredLog { hard_state: HardState { term, vote }, doubt, reset: reset.index, entries })
}

pub(super) fn decode_entry(record: EntryRecord) -> Option<Entry> {
    let EntryRecord { term, index, timestamp, kind, payload } = record;
    let kind = match kind {
        0 => EntryKind::Command,
        1 => EntryKind::Noop,
        2 => EntryKind::Configuration,
        _ => return None,
    };
    Some(Entry { term, index, timestamp, kind, payload })
}
