//! Exports a slot to another group in *pieces*, while the slot keeps accepting writes.
//!
//! ```text
//! source   export A ──────── export B ──────── freeze, export C
//!          A.all_pieces()    B.changes_since(A)  C.changes_since(B)
//!              │ pieces 0‥8      │ 9‥10              │ 11
//! arrival  empty ──────▶ = A ────────────▶ = B ──────────▶ = C, final: can be served
//! ```
//!
//! Each row of pieces is a *round*: it leads from the content of one export to that of another. The first one begins
//! with nothing. Every piece names both contents by hash, so the destination rejects a round that does not match its
//! data, and serves the slot only once it equals the source.
//!
//! An export is a reference to the slot's table, which writers copy block by block. What two exports share is found by
//! comparing references: a round of changes costs a comparison of two words for each block of a few keys, and a look at
//! the keys of those blocks that were written. A key that only moved, because the last one takes a deleted one's place,
//! is looked at and not sent.
//!
//! While an export is held, concurrent writes copy what they touch. When it is dropped, the memory that it alone still
//! held is freed, in steps if the slot is large. What it has sent stays until then, as the base of the next round.

use std::fmt::{self, Debug, Formatter};

use sunstar_base::{Index, ReplayRules, Slot, WallTime};

use super::piece::{EntryChange, SlotPieceHeader, mark_last_piece};
use crate::collection::ValueDiffCursor;
use crate::slots::{HasSlotTables, unshared_bytes};
use crate::table::Table;

/// A copy-on-write snapshot of one slot. Cheap to create and to clone.
#[derive(Clone)]
pub struct SlotExport {
    slot: Slot,
    table: Table,
    /// Whether the slot was frozen, so that its content cannot change any more.
    is_frozen: bool,
    /// The slot's clock at the export. Keys expired by then must not reappear in a group whose clock is behind.
    slot_time: WallTime,
    rules: ReplayRules,
}

/// Names the content by its hash.
impl Debug for SlotExport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        (self.slot, self.content_hash(), self.is_frozen, self.slot_time).fmt(f)
    }
}

impl SlotExport {
    /// Creates an export of `table`. `slot_time` is the current time on the slot's clock.
    pub const fn new(slot: Slot, table: Table, is_frozen: bool, slot_time: WallTime) -> Self {
        Self { slot, table, is_frozen, slot_time, rules: ReplayRules::NEWEST }
    }

    /// Sets the cluster version whose formula this export uses to estimate the slot's memory use.
    #[must_use]
    pub fn with_memory_estimate_rules(self, rules: ReplayRules) -> Self {
        Self { rules, ..self }
    }

    /// Creates an export for a backup instead of a migration. `None` means an empty table.
    pub fn for_backup(slot: Slot, table: Option<&Table>) -> Self {
        Self::new(slot, table.map_or_else(Table::new, Table::clone), false, WallTime(0))
    }

    /// Returns whether the slot was frozen for migration when exported, so that this export is its final content.
    pub const fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// Returns the number of entries in the export.
    pub fn key_count(&self) -> u64 {
        self.table.len() as u64
    }

    /// Bytes of keys and values, with a fixed overhead for each key.
    pub fn bytes(&self) -> u64 {
        self.table.totals().memory_bytes.bytes_for(self.rules)
    }

    /// A hash of the keys and their values, whatever their order.
    pub fn content_hash(&self) -> u64 {
        self.table.totals().content_hash
    }

    /// Returns the pieces of a full transfer for the migration that started at log index `import_id`.
    pub fn all_pieces(&self, import_id: Index) -> SlotPieceProducer {
        SlotPieceProducer::new(import_id, 0, Table::new(), self)
    }

    /// Returns the pieces of the diff from `earlier`, numbered from `first`, for the migration `import_id`.
    ///
    /// # Panics
    /// If `earlier` belongs to another slot.
    pub fn changes_since(&self, earlier: &Self, import_id: Index, first: u64) -> SlotPieceProducer {
        let (slot, other) = (self.slot, earlier.slot);
        assert!(slot == other, "changes of slot {slot} asked for since an export of slot {other}");
        SlotPieceProducer::new(import_id, first, earlier.table.clone(), self)
    }
}

/// Produces the pieces of one slot transfer round. Cheap to clone; a clone yields the same remaining pieces.
#[derive(Clone)]
pub struct SlotPieceProducer {
    /// The header of the next piece.
    header: SlotPieceHeader,
    /// The slot's content that the destination already has. Only the differences from it are sent.
    old_table: Table,
    /// The slot's content that the destination will have once it has applied all these pieces.
    new_table: Table,
    /// Where the comparison of the old and new table resumes, or `None` after the last piece.
    position: Option<DiffPhase>,
}

#[derive(Clone, Copy, Debug)]
enum DiffPhase {
    /// The export checks whether the old and new table share this block, which is then unchanged and skipped.
    CheckBlockUnchanged(usize),
    /// Looks through the slot's previously sent content for keys deleted since. Holds the next block and offset.
    OldKeys(usize, usize),
    /// Scans the new table from this block and offset, for keys that were added or changed.
    NewKeys(usize, usize, ValueDiffCursor),
}

/// The header has the hashes of both tables.
impl Debug for SlotPieceProducer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        (self.header, self.position).fmt(f)
    }
}

impl SlotPieceProducer {
    fn new(import_id: Index, sequence: u64, old_table: Table, export: &SlotExport) -> Self {
        let header = SlotPieceHeader {
            slot: export.slot,
            ends_round: false,
            is_final: export.is_frozen,
            import_id,
            sequence,
            hash_before: old_table.totals().content_hash,
            hash_after: export.table.totals().content_hash,
            slot_time: export.slot_time,
        };
        let position = Some(DiffPhase::CheckBlockUnchanged(0));
        Self { header, old_table, new_table: export.table.clone(), position }
    }

    /// Returns the sequence number of the next piece.
    pub const fn next_sequence(&self) -> u64 {
        self.header.sequence
    }

    /// Estimates the extra memory that this export holds: its copies of data that `owner` has since changed or deleted.
    pub fn retained_bytes(&self, owner: &impl HasSlotTables) -> u64 {
        let present = owner.slot_tables().table(self.header.slot);
        unshared_bytes(&self.old_table, Some(&self.new_table))
            + unshared_bytes(&self.new_table, present)
    }

    /// Returns whether the last piece has been produced.
    pub const fn is_finished(&self) -> bool {
        self.position.is_none()
    }

    /// Returns the next piece, or `None` after the last; a round has at least one. A piece usually reaches
    /// `about_bytes`, and exceeds it by at most one key with a small value, one element or one block.
    pub fn next_piece(&mut self, about_bytes: usize) -> Option<Vec<u8>> {
        self.position?;
        let mut piece = Vec::with_capacity(about_bytes.min(INITIAL_CAPACITY_MAX));
        self.header.write(&mut piece);
        let header_bytes = piece.len();
        while let Some(next) = self.position
            && (piece.len() == header_bytes || piece.len() < about_bytes)
        {
            self.position =
                self.write_change(next, about_bytes.saturating_sub(piece.len()), &mut piece);
            // End the piece if a large value was only partly encoded, because a size or comparison limit was reached.
            if matches!(self.position, Some(DiffPhase::NewKeys(.., at)) if at != ValueDiffCursor::default())
            {
                break;
            }
        }
        self.header.sequence += 1;
        if self.position.is_none() {
            mark_last_piece(&mut piece);
            (self.old_table, self.new_table) = (Table::new(), Table::new());
        }
        Some(piece)
    }

    /// Encodes at most one change between the old and new table. Returns where to resume comparing, or `None` if done.
    fn write_change(&self, next: DiffPhase, budget: usize, out: &mut Vec<u8>) -> Option<DiffPhase> {
        let (from, to) = (&self.old_table, &self.new_table);
        let block_count = || from.block_count().max(to.block_count());
        match next {
            DiffPhase::CheckBlockUnchanged(block) if block >= block_count() => None,
            DiffPhase::CheckBlockUnchanged(block) if from.shares_block_with(to, block) => {
                Some(DiffPhase::CheckBlockUnchanged(block + 1))
            }
            DiffPhase::CheckBlockUnchanged(block) => Some(DiffPhase::OldKeys(block, 0)),
            DiffPhase::OldKeys(block, at) => {
                let Some(entry) = from.entries_in_block(block).get(at) else {
                    return Some(DiffPhase::NewKeys(block, 0, ValueDiffCursor::default()));
                };
                let name = entry.name();
                if to.get(name).is_none() {
                    EntryChange::Remove { name }.write(out);
                }
                Some(DiffPhase::OldKeys(block, at + 1))
            }
            DiffPhase::NewKeys(block, at, progress) => {
                to.prefetch_for_block_walk(block, at);
                let Some(entry) = to.entries_in_block(block).get(at) else {
                    return Some(DiffPhase::CheckBlockUnchanged(block + 1));
                };
                let name = entry.name();
                let old = from.get(name);
                if !old.is_some_and(|old| old.has_same_content(entry)) {
                    let (format, value, rest) = entry.encode_next_part(old, progress, budget);
                    EntryChange::Put { name, meta: entry.meta(), format, value: &value }.write(out);
                    if let Some(rest) = rest {
                        return Some(DiffPhase::NewKeys(block, at, rest));
                    }
                }
                Some(DiffPhase::NewKeys(block, at + 1, ValueDiffCursor::default()))
            }
        }
    }
}

const INITIAL_CAPACITY_MAX: usize = 1 << 20;
