//! Keeps the logs' contents in memory, and stages the `sunstar_wal` records for each change. No I/O.
//!
//! Segments are recycled oldest first, so a log that is written rarely would keep all of them for a few entries. Once
//! the segments are much larger than their live data, the logs that pin the oldest one are copied to the head, a part
//! with each write. A log is copied whole, so that it is copied only once in each round through the segments.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{GroupId, Index, Term};
use sunstar_raft::{Doubt, Entry, EntryKind, HardState};
use sunstar_wal::{
    BLOCK, EntryRecord, HardStateRecord, Log, LossRecord, RecoveredGroup, SnapshotPosition,
};

use crate::parts::{Record, StoredLog};

/// The bytes that a record takes in a batch, beside its payload.
const RECORD_OVERHEAD: u64 = 40;
/// Logs are rewritten to free segments once disk usage exceeds twice the live data plus this many segments.
const REWRITE_SLACK_SEGMENTS: u64 = 3;

#[derive(Default)]
pub(super) struct LogContents {
    logs: BTreeMap<GroupId, CachedLog>,
    /// The bytes that the entries of all logs take in batches.
    live_entry_bytes: u64,
    /// The size of the largest entry so far, which may have to be rewritten to free its segment.
    largest_entry_bytes: u64,
    /// The logs whose compaction is delayed until earlier writes are durable. Otherwise a crash could keep the
    /// compaction but lose those writes, and entries that they overwrote would reappear after the snapshot.
    pending_trims: Vec<GroupId>,
    pending_rewrites: VecDeque<PendingRewrite>,
}

#[derive(Default)]
struct CachedLog {
    stored_log: StoredLog,
    /// The highest index trimmed since the log was created or the storage was opened.
    trim_index: Index,
}

/// A Raft log's entries `next_index..=last_index`, which must still be copied forward to free their old segments.
struct PendingRewrite {
    log_id: GroupId,
    next_index: Index,
    last_index: Index,
}

impl LogContents {
    /// Builds the in-memory logs from the recovered groups. Fails if a log has records of a newer format.
    pub(super) fn recover(groups: BTreeMap<GroupId, RecoveredGroup>) -> Result<Self, String> {
        let mut contents = Self::default();
        for (log, group) in groups {
            // Skip a log without a reset record, because it was never created or has been removed.
            let Some(reset) = group.last_reset else { continue };
            let stored_log = to_stored_log(reset, group).ok_or_else(|| {
                format!("the log of {log} has records of an unknown kind. Use a later program")
            })?;
            contents.live_entry_bytes += stored_log.entries.iter().map(entry_bytes).sum::<u64>();
            contents.largest_entry_bytes = stored_log
                .entries
                .iter()
                .map(entry_bytes)
                .fold(contents.largest_entry_bytes, u64::max);
            contents.logs.insert(log, CachedLog { stored_log, trim_index: Index::ZERO });
        }
        Ok(contents)
    }

    pub(super) fn read(&self, log: GroupId) -> Option<StoredLog> {
        self.logs.get(&log).map(|held| held.stored_log.clone())
    }

    /// Whether a new segment has space for the largest possible write, after the state of every Raft log with which
    /// each segment starts. Logs that `records` would create count too.
    pub(super) fn has_segment_headroom(
        &self,
        records: &[(GroupId, Record)],
        segment_bytes: u64,
    ) -> bool {
        let mut logs = self.logs.len() as u64;
        let mut batch_bytes = self.largest_entry_bytes.max(segment_bytes / 4);
        for (log, record) in records {
            match record {
                Record::Entry(entry) => batch_bytes = batch_bytes.max(entry_bytes(entry)),
                Record::Reset { .. } => logs += u64::from(!self.logs.contains_key(log)),
                _ => {}
            }
        }
        // A segment needs six blocks of overhead: one for its header, one reserved at its end, and up to two each for
        // its first batch and its largest batch.
        logs * 3 * RECORD_OVERHEAD + batch_bytes + 6 * BLOCK as u64 <= segment_bytes
    }

    /// Applies `record` in memory and stages it in `wal`.
    ///
    /// # Panics
    /// If an entry or a reset precedes the trim point, because the segments would not retain the entries after it.
    pub(super) fn apply_and_stage_record(&mut self, wal: &mut Log, log: GroupId, record: Record) {
        if record == Record::Remove {
            if let Some(held) = self.logs.remove(&log) {
                self.live_entry_bytes -=
                    held.stored_log.entries.iter().map(entry_bytes).sum::<u64>();
                wal.stage_group_retirement(log);
            }
            return;
        }
        let CachedLog { stored_log, trim_index: trimmed } =
            self.logs.entry(log).or_insert_with(|| {
                // A removed log still has its vote and a data-loss mark. Clear both before the reset recreates the log.
                wal.stage_hard_state(log, HardStateRecord::default());
                wal.stage_loss_repaired(log);
                if !matches!(record, Record::Reset { .. }) {
                    wal.stage_reset(log, SnapshotPosition { index: Index::ZERO, term: Term::ZERO });
                }
                CachedLog::default()
            });
        let entries = &mut stored_log.entries;
        match record {
            Record::HardState(hard_state) => {
                stored_log.hard_state = hard_state;
                wal.stage_hard_state(log, to_hard_state_record(hard_state));
            }
            Record::Entry(entry) => {
                assert!(entry.index > *trimmed, "{log}: entry {} is trimmed", entry.index);
                while let Some(replaced) = entries.pop_if(|last| last.index >= entry.index) {
                    self.live_entry_bytes -= entry_bytes(&replaced);
                }
                self.live_entry_bytes += entry_bytes(&entry);
                self.largest_entry_bytes = self.largest_entry_bytes.max(entry_bytes(&entry));
                wal.stage_entry(log, to_entry_record(&entry));
                entries.push(entry);
            }
            Record::Doubt(loss) => {
                stored_log.doubt = loss;
                match loss {
                    Some(loss) => wal.stage_data_loss(log, to_loss_record(loss)),
                    None => wal.stage_loss_repaired(log),
                }
            }
            Record::Reset { index, term } => {
                assert!(index >= *trimmed, "{log}: a reset at {index}, trimmed at {trimmed}");
                self.live_entry_bytes -=
                    std::mem::take(entries).iter().map(entry_bytes).sum::<u64>();
                stored_log.reset = index;
                wal.stage_reset(log, SnapshotPosition { index, term });
            }
            Record::Trim(index) => {
                let covered = entries.partition_point(|entry| entry.index <= index);
                self.live_entry_bytes -=
                    entries.drain(..covered).map(|it| entry_bytes(&it)).sum::<u64>();
                entries.shrink_to(2 * covered.max(entries.len()));
                *trimmed = index.max(*trimmed);
                self.pending_trims.push(log);
            }
            Record::Remove => unreachable!("a removal has returned"),
        }
    }

    /// Stages the pending entry rewrites, which free old segments, up to `budget` bytes.
    pub(super) fn stage_rewrites(&mut self, wal: &mut Log, budget: &mut u64) {
        while let Some(copying) = self.pending_rewrites.front_mut() {
            let entries =
                self.logs.get(&copying.log_id).map_or(&[][..], |it| &it.stored_log.entries);
            let rest =
                &entries[entries.partition_point(|entry| entry.index < copying.next_index)..];
            for entry in rest.iter().take_while(|entry| entry.index <= copying.last_index) {
                if *budget == 0 {
                    copying.next_index = entry.index;
                    return;
                }
                *budget = budget.saturating_sub(entry_bytes(entry));
                wal.stage_entry_copy(copying.log_id, to_entry_record(entry));
            }
            self.pending_rewrites.pop_front();
        }
    }

    /// Applies the pending trims, and picks entries to rewrite to free old segments. All staged records must be durable.
    pub(super) fn after_flush(&mut self, wal: &mut Log) {
        assert!(!wal.has_staged() && wal.in_flight() == 0, "records are not durable yet");
        let (segments, mut trimmed) = (wal.live_segment_count(), None);
        for log in self.pending_trims.drain(..) {
            let Some(held) = self.logs.get(&log) else { continue };
            wal.trim(log, held.trim_index);
            trimmed = Some((log, held.stored_log.hard_state));
        }
        let allowed = 2 * self.live_entry_bytes + REWRITE_SLACK_SEGMENTS * wal.segment_bytes();
        if self.pending_rewrites.is_empty() && wal.live_bytes() > allowed {
            self.plan_oldest_segment_rewrites(wal);
        }
        // A segment can be reused only after a later log write records that it is no longer needed. If no write is due,
        // force one by storing the unchanged hard state again.
        if let Some((log, hard_state)) = trimmed
            && wal.live_segment_count() < segments
            && !wal.needs_closing_batch()
        {
            wal.stage_hard_state(log, to_hard_state_record(hard_state));
        }
    }

    fn plan_oldest_segment_rewrites(&mut self, wal: &mut Log) {
        let mut holders = Vec::new();
        wal.groups_pinning_oldest(&mut holders);
        for holder in holders {
            let log_id = holder.group;
            let entries = self.logs.get(&log_id).map_or(&[][..], |held| &held.stored_log.entries);
            match entries.first().zip(entries.last()) {
                Some((first, last)) if first.index <= holder.last => {
                    let copy =
                        PendingRewrite { log_id, next_index: first.index, last_index: last.index };
                    self.pending_rewrites.push_back(copy);
                }
                // The log no longer needs its entries in this segment. They are copies that were trimmed before a
                // restart and then recovered, so trim them again to free the segment.
                _ => wal.trim(log_id, holder.last),
            }
        }
    }
}

fn entry_bytes(entry: &Entry) -> u64 {
    RECORD_OVERHEAD + entry.payload.len() as u64
}

fn to_hard_state_record(HardState { term, vote }: HardState) -> HardStateRecord {
    HardStateRecord { term, vote }
}

fn to_entry_record(entry: &Entry) -> EntryRecord {
    let &Entry { term, index, timestamp, kind, ref payload } = entry;
    let kind = match kind {
        EntryKind::Command => 0,
        EntryKind::Noop => 1,
        EntryKind::Configuration => 2,
    };
    EntryRecord { term, index, timestamp, kind, payload: payload.clone() }
}

fn to_loss_record(loss: Doubt) -> LossRecord {
    let kind = match loss {
        Doubt::Entries => LossRecord::LOST_ENTRIES,
        Doubt::Votes => LossRecord::LOST_VOTES,
        Doubt::Blank => LossRecord::LOST_ALL,
    };
    // Recovery drops all entries after `resume_after_index`, so use the maximum index to keep them all.
    LossRecord { kind, resume_after_index: Index(u64::MAX) }
}

fn to_stored_log(reset: SnapshotPosition, group: RecoveredGroup) -> Option<StoredLog> {
    let HardStateRecord { term, vote } = group.hard_state.unwrap_or_default();
    let doubt = match group.data_loss.map(|doubt| doubt.kind) {
        None => None,
        Some(LossRecord::LOST_ENTRIES) => Some(Doubt::Entries),
        Some(LossRecord::LOST_VOTES) => Some(Doubt::Votes),
        Some(LossRecord::LOST_ALL) => Some(Doubt::Blank),
        Some(_) => return None,
    };
    let entries = group.entries.into_iter().map(entry_from_record).collect::<Option<_>>()?;
    Some(StoredLog { hard_state: HardState { term, vote }, doubt, reset: reset.index, entries })
}

fn entry_from_record(record: EntryRecord) -> Option<Entry> {
    let EntryRecord { term, index, timestamp, kind, payload } = record;
    let kind = match kind {
        0 => EntryKind::Command,
        1 => EntryKind::Noop,
        2 => EntryKind::Configuration,
        _ => return None,
    };
    Some(Entry { term, index, timestamp, kind, payload })
}
