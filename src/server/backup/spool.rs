//! Sorts a backup's pieces by slot in a temporary file, so that only a few slots are in memory at
//! a time.
//!
//! Each range of slots, a *bucket*, gathers its pieces in a buffer, and appends that to the file as an *extent*. So one
//! descriptor serves all buckets, and a bucket is read in large blocks however small its pieces are.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use sunstar_admin::ExportSpace;
use sunstar_base::checksum::crc32c;
use sunstar_base::{SLOT_COUNT, Slot, SlotSet};
use sunstar_cli::failure::Failure;
use sunstar_kv::{CommitDecisions, SlotContent, StreamingSlotExport, incremental_base_hash};

pub(super) const BUCKET_COUNT: usize = 256;
pub(super) const SLOTS_PER_BUCKET: usize = SLOT_COUNT as usize / BUCKET_COUNT;

/// The write buffer size of each bucket (range of slots). A larger piece is written to the file on its own.
const BUFFER_BYTES: usize = 16 << 10;

/// The size of the pieces into which a slot is cut after its changes are merged.
const PIECE_BYTES: usize = 512 << 10;

/// The size of each piece's header: the piece's length, its checksum and its slot's index in the bucket.
const PIECE_HEADER_BYTES: usize = 9;

pub(super) type SlotVisitor<'a> =
    &'a mut dyn FnMut(&StreamingSlotExport<'_>) -> Result<(), Failure>;

pub(super) struct SpoolFile {
    /// An anonymous temporary file, which is deleted when the process exits.
    file: File,
    length: u64,
    /// The free bytes that the file leaves on its volume.
    reserved_bytes: u64,
    slot_buckets: Vec<SlotBucket>,
    /// The decisions on cross-group transactions found in all pieces, even those after the last restore point.
    txn_outcomes: CommitDecisions,
    restore_point_txn_outcomes: CommitDecisions,
}

#[derive(Clone, Default)]
struct SlotBucket {
    extents: Vec<Extent>,
    buffer: Vec<u8>,
    piece_count: usize,
    /// How many of this bucket's data pieces belong to the backup up to its last complete restore point.
    restore_point_piece_count: usize,
}

#[derive(Clone, Copy)]
struct Extent {
    offset: u64,
    length: usize,
}

/// The pieces needed to rebuild one slot as of the last restore point.
#[derive(Clone, Default)]
struct SlotPieces {
    /// Where each piece is, and its checksum.
    pieces: Vec<(Extent, u32)>,
    /// Whether incremental changes follow the slot's full copy.
    has_incremental_changes: bool,
}

impl SpoolFile {
    pub(super) fn new() -> Result<Self, Failure> {
        Self::new_in(&ExportSpace { directory: tempfile::env::temp_dir(), reserved_bytes: 0 })
    }

    pub(super) fn new_in(
        &ExportSpace { ref directory, reserved_bytes }: &ExportSpace,
    ) -> Result<Self, Failure> {
        let file = with_tmpdir_hint(tempfile::tempfile_in(directory))?;
        let slot_buckets = vec![SlotBucket::default(); BUCKET_COUNT];
        let (txn_outcomes, restore_point_txn_outcomes) = Default::default();
        Ok(Self {
            file,
            length: 0,
            reserved_bytes,
            slot_buckets,
            txn_outcomes,
            restore_point_txn_outcomes,
        })
    }

    /// Returns the number of bytes that `piece` occupies in the file.
    pub(super) const fn stored_piece_size(piece: &[u8]) -> u64 {
        (PIECE_HEADER_BYTES + piece.len()) as u64
    }

    /// Returns the free space in the file system, or `None` if it does not report a size.
    pub(super) fn free_disk_bytes(&self) -> Option<u64> {
        free_disk_bytes(&self.file)
    }

    pub(super) const fn length(&self) -> u64 {
        self.length
    }

    pub(super) fn push(&mut self, slot: Slot, piece: &[u8]) -> Result<(), Failure> {
        self.txn_outcomes.collect_from_backup_piece(piece);
        self.buffer_piece(slot, piece)
    }

    /// Extracts the commit decisions from a backup piece, since other slots may need them, without storing its keys.
    pub(super) fn record_txn_outcomes(&mut self, piece: &[u8]) {
        self.txn_outcomes.collect_from_backup_piece(piece);
    }

    /// Discards all slot data, so that the temporary file can be reused, but keeps the recorded transaction outcomes.
    pub(super) fn clear(&mut self) {
        self.slot_buckets.fill(SlotBucket::default());
        self.length = 0;
    }

    /// Adds a piece of slot data that precedes the last restore point. Used to refill the temporary file after `clear`.
    pub(super) fn push_pre_restore_point_piece(
        &mut self,
        slot: Slot,
        piece: &[u8],
    ) -> Result<(), Failure> {
        self.slot_buckets[slot.position() / SLOTS_PER_BUCKET].restore_point_piece_count += 1;
        self.buffer_piece(slot, piece)
    }

    fn buffer_piece(&mut self, slot: Slot, piece: &[u8]) -> Result<(), Failure> {
        let (bucket, size) = (slot.position() / SLOTS_PER_BUCKET, PIECE_HEADER_BYTES + piece.len());
        if self.slot_buckets[bucket].buffer.len() + size > BUFFER_BYTES {
            self.flush_bucket(bucket)?;
        }
        let SlotBucket { buffer, piece_count, .. } = &mut self.slot_buckets[bucket];
        *piece_count += 1;
        buffer.reserve_exact(size.max(BUFFER_BYTES) - buffer.len());
        buffer.extend(u32::try_from(piece.len()).expect("it fits a part").to_le_bytes());
        buffer.extend(crc32c(piece).to_le_bytes());
        let position = slot.position() % SLOTS_PER_BUCKET;
        buffer.push(u8::try_from(position).expect("a bucket has few slots"));
        buffer.extend_from_slice(piece);
        if size > BUFFER_BYTES { self.flush_bucket(bucket) } else { Ok(()) }
    }

    /// Marks the pieces pushed so far as a complete restore point.
    pub(super) fn mark_restore_point(&mut self) {
        self.restore_point_txn_outcomes.clone_from(&self.txn_outcomes);
        self.slot_buckets
            .iter_mut()
            .for_each(|bucket| bucket.restore_point_piece_count = bucket.piece_count);
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        (0..BUCKET_COUNT).try_for_each(|bucket| self.flush_bucket(bucket))
    }

    /// Calls `visit` for the `slots` in `buckets`, with their keys as of the backup's last restore point. `flush` comes first.
    pub(super) fn stream_buckets(
        &self,
        mut buckets: impl Iterator<Item = usize>,
        slots: &SlotSet,
        visit: SlotVisitor<'_>,
    ) -> Result<(), Failure> {
        buckets.try_for_each(|bucket| self.stream_bucket(bucket, slots, visit))
    }

    /// Loads a slot into memory only if incremental changes or an unfinished transaction must be applied to it.
    fn stream_bucket(
        &self,
        bucket: usize,
        slots: &SlotSet,
        visit: SlotVisitor<'_>,
    ) -> Result<(), Failure> {
        for (slot, history) in self.locate_slot_pieces(bucket)?.filter(|it| slots.contains(it.0)) {
            if !history.has_incremental_changes {
                let piece =
                    |number| history.pieces.get(number).map(|it| self.read_piece(it)).transpose();
                let content = with_tmpdir_hint(StreamingSlotExport::from_pieces(slot, &piece))?;
                if !self.restore_point_txn_outcomes.affects_slot(content.internal_records()) {
                    visit(&content)?;
                    continue;
                }
            }
            let piece = self.rebuild_slot(slot, &history)?.piece_source(PIECE_BYTES);
            visit(&with_tmpdir_hint(StreamingSlotExport::from_pieces(slot, &piece))?)?;
        }
        Ok(())
    }

    fn rebuild_slot(&self, slot: Slot, history: &SlotPieces) -> Result<SlotContent, Failure> {
        let mut content = SlotContent::new(slot);
        for piece in &history.pieces {
            content.apply(&with_tmpdir_hint(self.read_piece(piece))?).map_err(|_| {
                Failure::general(format!(
                    "the backup is damaged: slot {slot} does not have the hash that it had in the cluster; try an earlier cut"
                ))
            })?;
        }
        self.restore_point_txn_outcomes.apply_committed_writes(&mut content);
        Ok(content)
    }

    /// Locates each slot's pieces for one bucket (slot range). A full copy of a slot supersedes its earlier pieces.
    fn locate_slot_pieces(
        &self,
        bucket: usize,
    ) -> Result<impl Iterator<Item = (Slot, SlotPieces)> + use<>, Failure> {
        let SlotBucket { extents, buffer, restore_point_piece_count, .. } =
            &self.slot_buckets[bucket];
        assert!(buffer.is_empty(), "bucket {bucket} was not flushed");
        let (mut histories, mut left) =
            (vec![SlotPieces::default(); SLOTS_PER_BUCKET], *restore_point_piece_count);
        for &extent in extents {
            // A larger extent has a single piece, of which only the start matters here.
            let head = Extent { length: extent.length.min(BUFFER_BYTES), ..extent };
            let (bytes, mut at) = (with_tmpdir_hint(self.read(head))?, 0);
            while left > 0
                && let Some(header) = bytes.get(at..at + PIECE_HEADER_BYTES)
                && let (&[length, checksum], &[position]) = header.as_chunks()
            {
                let (start, length) =
                    (at + PIECE_HEADER_BYTES, u32::from_le_bytes(length) as usize);
                (at, left) = (start + length, left - 1);
                let history = &mut histories[usize::from(position)];
                match incremental_base_hash(&bytes[start..]) {
                    Some(0) => *history = SlotPieces::default(),
                    Some(_) => history.has_incremental_changes = true,
                    None => {}
                }
                let piece = Extent { offset: extent.offset + start as u64, length };
                history.pieces.push((piece, u32::from_le_bytes(checksum)));
            }
        }
        Ok(Slot::all().skip(bucket * SLOTS_PER_BUCKET).zip(histories))
    }

    fn flush_bucket(&mut self, bucket: usize) -> Result<(), Failure> {
        let buffer = std::mem::take(&mut self.slot_buckets[bucket].buffer);
        if !buffer.is_empty() {
            let extent = self.append(&buffer)?;
            self.slot_buckets[bucket].extents.push(extent);
        }
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<Extent, Failure> {
        check_room(&self.file, self.reserved_bytes, bytes.len() as u64)?;
        let offset = self.length;
        with_tmpdir_hint(self.file.write_all_at(bytes, offset))?;
        self.length += bytes.len() as u64;
        Ok(Extent { offset, length: bytes.len() })
    }

    fn read_piece(&self, &(extent, checksum): &(Extent, u32)) -> io::Result<Vec<u8>> {
        let piece = Some(self.read(extent)?).filter(|it| crc32c(it) == checksum);
        piece.ok_or_else(|| io::Error::other("the file has changed since it was written"))
    }

    fn read(&self, Extent { offset, length }: Extent) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    }
}

/// Returns the buckets (slot ranges) in an order that fills all groups at the same rate. Otherwise the cluster would
/// migrate slots from its first groups to those that are still empty.
pub(super) fn interleaved_bucket_order() -> impl Iterator<Item = usize> {
    const { assert!(BUCKET_COUNT.is_power_of_two()) };
    (0..BUCKET_COUNT).map(|step| step.reverse_bits() >> (usize::BITS - BUCKET_COUNT.ilog2()))
}

/// Checks that the volume of `file` has room for `bytes` more beside the `reserved_bytes`, if any are reserved.
pub(super) fn check_room(file: &File, reserved_bytes: u64, bytes: u64) -> Result<(), Failure> {
    let is_short = |free| free < reserved_bytes.saturating_add(bytes);
    if reserved_bytes > 0 && free_disk_bytes(file).is_some_and(is_short) {
        return Err(Failure::general(format!(
            "the data directory's disk lacks room beside the {} MiB that the node needs free; set the node's TMPDIR to \
             another disk, or run `sunstar export` on another machine",
            reserved_bytes >> 20
        )));
    }
    Ok(())
}

fn free_disk_bytes(file: &File) -> Option<u64> {
    let found = rustix::fs::fstatvfs(file).ok().filter(|it| it.f_blocks > 0)?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

pub(super) fn with_tmpdir_hint<T>(result: io::Result<T>) -> Result<T, Failure> {
    result.map_err(|error| {
        Failure::general(format!(
            "cannot unpack the backup in {}: {error}; set TMPDIR to a directory with more room",
            tempfile::env::temp_dir().display()
        ))
    })
}

#[cfg(test)]
mod tests;
