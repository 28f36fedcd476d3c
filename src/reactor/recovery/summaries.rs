//! Bounds the memory that recovery uses for the entries of a long log.
//!
//! A log may be larger than its state, so a node has no memory for both. Beyond a first part, recovery keeps only an
//! *outline* of each entry: its position, its length, and the few frames that are looked at before it is applied.
//! `storage::loading` reads the payloads again when they are to be applied.

use sunstar_base::{Bytes, Index};
use sunstar_raft::{Entry, EntryKind};
use sunstar_wal::{EntryRecord, PayloadBudget};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};
use sunstar_wire::movement::{Order, parse_order};
use sunstar_wire::peer::entry_kind_number;

use crate::convert;

/// The in-memory kind of a record whose payload was replaced by a short summary. It is never written to disk.
const SUMMARY_RECORD_KIND: u8 = u8::MAX;

/// Payloads up to this size are kept whole, because a summary would hardly be shorter.
const UNSUMMARIZED_BYTES_MAX: usize = 128;

/// Makes log recovery keep the first `bytes` of payloads in memory, and only summaries of later entries.
pub fn payload_memory_budget(bytes: u64) -> PayloadBudget {
    PayloadBudget::new(bytes, summarize_payload)
}

#[derive(Default)]
pub(super) struct RecoveredEntries {
    pub entries: Vec<Entry>,
    /// The index of the first entry whose payload was left on disk to save memory. Only a summary of it is loaded.
    pub first_unloaded_index: Option<Index>,
    /// The original payload lengths of the entries from `first_unloaded_index` on.
    pub unloaded_payload_lengths: Vec<usize>,
}

impl RecoveredEntries {
    /// Converts a group's records; `None` if one is of an unknown kind.
    pub(super) fn from_records(records: impl Iterator<Item = EntryRecord>) -> Option<Self> {
        let mut all = Self::default();
        for mut record in records {
            let mut length = record.payload.len();
            if record.kind == SUMMARY_RECORD_KIND {
                let (frames, true_length) = record.payload.split_last_chunk()?;
                length = usize::from_le_bytes(*true_length);
                record.payload = Bytes::copy_of(frames);
                record.kind = entry_kind_number(EntryKind::Command);
                all.first_unloaded_index.get_or_insert(record.index);
            }
            all.unloaded_payload_lengths.extend(all.first_unloaded_index.map(|_| length));
            all.entries.push(convert::record_to_entry(record)?);
        }
        Some(all)
    }
}

fn summarize_payload(record: &mut EntryRecord) {
    let length = record.payload.len();
    let is_command = record.kind == entry_kind_number(EntryKind::Command);
    if !is_command || length <= UNSUMMARIZED_BYTES_MAX {
        return;
    }
    let mut bytes = Vec::new();
    for frame in trusted_frames(&record.payload).filter(is_frame_needed_at_startup) {
        bytes.extend_from_slice(frame.bytes);
    }
    bytes.extend_from_slice(&length.to_le_bytes());
    (record.kind, record.payload) = (SUMMARY_RECORD_KIND, Bytes::copy_of(&bytes));
}

/// Whether this part of a log entry must be kept, because startup or `recover-quorum` reads it while unapplied.
fn is_frame_needed_at_startup(frame: &Frame<'_>) -> bool {
    frame.kind == FrameKind::Allowance
        || frame.kind == FrameKind::Order
            && matches!(
                parse_order(frame),
                Ok(Some(Order::BeginEpoch { .. } | Order::Adopt { .. } | Order::Settle(_)))
            )
}
