//! Rewrites the pieces of a slot's backup into those that a restore loads, without rebuilding its keys in memory.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use sunstar_base::{Index, Slot, WallTime};

use super::piece::{
    EntryChange, SlotPieceHeader, mark_last_piece, set_hash_after, use_newest_format,
};
use super::streamed_slot::StreamingSlotExport;
use crate::collection::ValueFormat;
use crate::indexes::{DATABASE_MAP_RECORD, DatabaseMap};
use crate::table::{KeyMeta, Name, Table};

/// Key versions below this were written under cluster version 1. Later ones include a group ID, and so are higher.
const V1_KEY_VERSION_END: u64 = 1 << 42;

/// A piece may be this many times its usual size if it would end within a value, whose rest may have to wait for it.
const SIZE_FACTOR_WITHIN_VALUE: usize = 4;

/// A piece of a slot that is being restored.
#[derive(Debug)]
#[non_exhaustive]
pub struct RestorePiece {
    /// The encoded piece.
    pub bytes: Vec<u8>,
    /// The piece's number in its slot.
    pub sequence: u64,
    /// The pieces that must be loaded before this one. Others may overtake it.
    pub awaited: Range<u64>,
    /// Whether the previous piece's [mark](Self::marks_last_key) may stand for the replies that this one awaits.
    pub follows_mark: bool,
    /// Whether the piece's last key may carry a mark until the next piece. The mark shows that all which that one awaits
    /// is loaded, so it need not wait for the replies.
    pub marks_last_key: bool,
    /// The content hash of the whole slot, if this piece completes it.
    pub slot_hash: Option<u64>,
    /// The number of keys in this piece and all earlier ones.
    pub key_count: u64,
}

struct PieceWriter {
    slot: Slot,
    version: u64,
    /// The slot's hash, in which the entries that are still to be written have version 0.
    hash: u64,
    /// The piece in which the latest value begins, if there is a value.
    value_start: Option<u64>,
    open: RestorePiece,
    sealed: VecDeque<RestorePiece>,
}

impl StreamingSlotExport<'_> {
    /// Returns the pieces that restore this slot, at least one. The key and value `first` are in the first piece. A piece
    /// exceeds `bytes_max` only for a large value.
    ///
    /// All entries get one version, derived from `salt`. Their old versions could equal those of later writes in
    /// the new cluster, and `WATCH` would miss such a write.
    pub fn restore_pieces(
        &self,
        salt: u64,
        first: Option<(&[u8], &[u8])>,
        bytes_max: usize,
    ) -> impl Iterator<Item = io::Result<RestorePiece>> {
        let records = self.internal_records().key_table();
        let mut writer = PieceWriter::new(self, (salt % V1_KEY_VERSION_END).max(1));
        // Without the `SWAPDB` mapping, the key `first` would appear in the wrong database.
        if let Some(order) = records.get(DATABASE_MAP_RECORD) {
            writer.put(
                DATABASE_MAP_RECORD,
                order.expiry(),
                ValueFormat::String,
                order.short_value(),
            );
        }
        let database = DatabaseMap::from_table(records).stored_number(0);
        let first = first.map(|(key, value)| (Name { database, ..Name::of_user_key(key) }, value));
        if let Some((name, value)) = first {
            let added = name.content_hash_delta(ValueFormat::String, value, KeyMeta::default());
            writer.hash = writer.hash.wrapping_add(added);
            writer.put(name, 0, ValueFormat::String, value);
        }
        let mut next_source = Some(0);
        std::iter::from_fn(move || {
            if let Some(from) = next_source.take_if(|_| writer.sealed.is_empty()) {
                let read = self.for_each_piece(from, |number, changes| {
                    for &change in changes {
                        let EntryChange::Put { name, meta, format, value } = change else {
                            continue;
                        };
                        if first.is_some_and(|it| it.0 == name) {
                            let replaced = name.content_hash_delta(
                                format,
                                value,
                                KeyMeta { version: 0, ..meta },
                            );
                            writer.hash = writer.hash.wrapping_sub(replaced);
                        } else if !name.is_transient_record()
                            && !name.is_feed_record()
                            && name != DATABASE_MAP_RECORD
                        {
                            writer.make_room(name, format, value, bytes_max);
                            writer.put(name, meta.expiry, format, value);
                        }
                    }
                    next_source = (!writer.sealed.is_empty()).then_some(number + 1);
                    Ok(next_source.is_none())
                });
                match read {
                    Err(error) => return Some(Err(error)),
                    Ok(()) if next_source.is_none() => writer.finish(records),
                    Ok(()) => {}
                }
            }
            writer.sealed.pop_front().map(Ok)
        })
    }
}

impl PieceWriter {
    fn new(content: &StreamingSlotExport<'_>, version: u64) -> Self {
        let (slot, hash) = (content.slot(), content.restorable_digest());
        let open = RestorePiece {
            bytes: header(slot, 0),
            sequence: 0,
            awaited: 0..0,
            follows_mark: false,
            marks_last_key: false,
            slot_hash: None,
            key_count: 0,
        };
        Self { slot, version, hash, value_start: None, open, sealed: VecDeque::new() }
    }

    /// Begins another piece if the change does not fit.
    fn make_room(&mut self, name: Name<'_>, format: ValueFormat, value: &[u8], bytes_max: usize) {
        let factor = if format.is_continuation() { SIZE_FACTOR_WITHIN_VALUE } else { 1 };
        let open = &mut self.open;
        if let Some(start) = self.value_start
            && open.bytes.len() + name.key.len() + value.len() > factor * bytes_max
        {
            let has_all_earlier_parts = start == open.sequence || open.awaited.end == open.sequence;
            // Until piece 0 has emptied the slot, a mark could be that of an earlier restore.
            open.marks_last_key = open.sequence > 0
                && has_all_earlier_parts
                && format.is_continuation()
                && format.builds_on_earlier_parts(value);
            self.seal();
        }
        self.open.bytes.reserve_exact(bytes_max.saturating_sub(self.open.bytes.len()));
    }

    fn put(&mut self, name: Name<'_>, expiry: u64, format: ValueFormat, value: &[u8]) {
        let (open, meta) = (&mut self.open, KeyMeta { version: self.version, expiry });
        EntryChange::Put { name, meta, format, value }.write(&mut open.bytes);
        if !format.is_continuation() {
            self.hash = self.hash.wrapping_add(name.version_hash_delta(meta));
            self.value_start = Some(open.sequence);
            open.key_count += u64::from(!name.is_internal);
        } else if let Some(start) = self.value_start.filter(|&it| it < open.sequence) {
            let end = if format.builds_on_earlier_parts(value) { open.sequence } else { start + 1 };
            open.awaited = start..end.max(open.awaited.end);
        }
    }

    fn finish(&mut self, records: &Table) {
        // Feeds come last, so that the loaded keys are no events, and nobody lists half of them.
        for record in records.entries() {
            let name = record.name();
            if name.is_feed_record() && !name.is_transient_record() {
                self.put(name, 0, ValueFormat::String, record.short_value());
            }
        }
        mark_last_piece(&mut self.open.bytes);
        set_hash_after(&mut self.open.bytes, self.hash);
        // The reply to the last piece must show the hash of the whole slot.
        (self.open.slot_hash, self.open.awaited) = (Some(self.hash), 0..self.open.sequence);
        self.open.follows_mark = false;
        self.seal();
    }

    /// Ends the open piece, and begins the next. That awaits piece 0, which empties the slot.
    fn seal(&mut self) {
        let sequence = self.open.sequence + 1;
        let next = RestorePiece {
            bytes: header(self.slot, sequence),
            sequence,
            awaited: 0..1,
            follows_mark: self.open.marks_last_key,
            marks_last_key: false,
            ..self.open
        };
        self.sealed.push_back(std::mem::replace(&mut self.open, next));
    }
}

fn header(slot: Slot, sequence: u64) -> Vec<u8> {
    let header = SlotPieceHeader {
        slot,
        ends_round: false,
        is_final: false,
        import_id: Index::ZERO,
        sequence,
        hash_before: 0,
        hash_after: 0,
        slot_time: WallTime(0),
    };
    let mut bytes = Vec::new();
    header.write(&mut bytes);
    use_newest_format(&mut bytes);
    bytes
}
