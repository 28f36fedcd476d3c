//! What recovery keeps in memory of a long log's entries.
//!
//! A log may be larger than its state, so a node has no memory for both. Beyond a first part, recovery keeps only an
//! *outline* of each entry: its position, its length, and the few frames that are looked at before it is applied.
//! `storage::loading` reads the payloads again when their turn comes.

use sunstar_base::{Bytes, Index};
use sunstar_raft::{Entry, EntryKind};
use sunstar_wal::{Abridgement, EntryRecord};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};
use sunstar_wire::movement::{Order, parse_order};

use crate::convert;

/// The kind of a record whose payload is an outline. It never leaves memory.
const OUTLINE: u8 = u8::MAX;

/// A payload of up to so many bytes is hardly longer than its outline.
const KEPT_BYTES_MAX: usize = 128;

/// Has the recovery of a log keep so many bytes of payloads, and outlines of the rest.
pub fn outlines_beyond(bytes: u64) -> Abridgement {
    Abridgement::new(bytes, outline)
}

/// A group's entries as recovery has found them.
#[derive(Default)]
pub(super) struct Outlined {
    pub entries: Vec<Entry>,
    /// The first entry that is an outline.
    pub first: Option<Index>,
    /// The true lengths of the payloads from `first` on.
    pub lengths: Vec<usize>,
}

impl Outlined {
    /// Converts a group's records; `None` if one is of an unknown kind.
    pub(super) fn of(records: impl Iterator<Item = EntryRecord>) -> Option<Self> {
        let mut all = Self::default();
        for mut record in records {
            let mut length = record.payload.len();
            if record.kind == OUTLINE {
                let (frames, true_length) = record.payload.split_last_chunk()?;
                length = usize::from_le_bytes(*true_length);
                record.payload = Bytes::copy_of(frames);
                record.kind = convert::kind_number(EntryKind::Command);
                all.first.get_or_insert(record.index);
            }
            all.lengths.extend(all.first.map(|_| length));
            all.entries.push(convert::entry_of(record)?);
        }
        Some(all)
    }
}

fn outline(record: &mut EntryRecord) {
    let length = record.payload.len();
    if record.kind != convert::kind_number(EntryKind::Command) || length <= KEPT_BYTES_MAX {
        return;
    }
    let mut bytes = Vec::new();
    for frame in trusted_frames(&record.payload).filter(is_read_early) {
        bytes.extend_from_slice(frame.bytes);
    }
    bytes.extend_from_slice(&length.to_le_bytes());
    (record.kind, record.payload) = (OUTLINE, Bytes::copy_of(&bytes));
}

/// Whether a start or `recover-quorum` looks for this frame in entries that are not applied.
fn is_read_early(frame: &Frame<'_>) -> bool {
    frame.kind == FrameKind::Allowance
        || frame.kind == FrameKind::Order
            && matches!(
                parse_order(frame),
                Ok(Some(Order::BeginEpoch { .. } | Order::Adopt { .. } | Order::Settle(_)))
            )
}
