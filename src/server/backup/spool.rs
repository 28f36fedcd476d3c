//! Sorts a backup's pieces by slot in a temporary file, so that only a few slots are in memory at a time.
//!
//! Each range of slots, a *bucket*, gathers its pieces in a buffer, and appends that to the file as an *extent*. So one
//! descriptor serves all buckets, and a bucket is read in large steps however small its pieces are.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use sunstar_base::{Index, SLOT_COUNT, Slot, SlotSet};
use sunstar_cli::failure::Failure;
use sunstar_kv::{Decisions, SlotContent, SlotExport, WholeRound, round_begun_by};

const BUCKETS: usize = 256;
pub(super) const BUCKET_SLOTS: usize = SLOT_COUNT as usize / BUCKETS;

/// The size of a bucket's buffer. A longer piece is an extent by itself.
const BUFFER_BYTES: usize = 16 << 10;

/// Bytes of the pieces into which a rebuilt slot is cut again.
const PIECE_BYTES: usize = 512 << 10;

/// Before each piece: its length and its slot's position in the bucket.
const HEAD_BYTES: usize = 5;

pub(super) struct Spool {
    /// It has no name, and vanishes with the process.
    file: File,
    length: u64,
    buckets: Vec<Bucket>,
    /// In all pieces, and in those before the last cut.
    decisions: Decisions,
    decided: Decisions,
}

#[derive(Clone, Default)]
struct Bucket {
    extents: Vec<Span>,
    buffer: Vec<u8>,
    pieces: usize,
    /// Those before the last cut.
    committed: usize,
}

/// Bytes of the file.
#[derive(Clone, Copy)]
struct Span {
    offset: u64,
    length: usize,
}

/// The pieces that a slot has at the last cut.
#[derive(Clone, Default)]
struct History {
    pieces: Vec<Span>,
    /// Whether rounds of changes follow the round that begins with nothing.
    has_changes: bool,
}

impl Spool {
    pub(super) fn new() -> Result<Self, Failure> {
        let (file, buckets) = (temporary(tempfile::tempfile())?, vec![Bucket::default(); BUCKETS]);
        let (decisions, decided) = Default::default();
        Ok(Self { file, length: 0, buckets, decisions, decided })
    }

    /// What a piece adds to the file.
    pub(super) const fn size_of(piece: &[u8]) -> u64 {
        (HEAD_BYTES + piece.len()) as u64
    }

    /// The room in the file system, if that tells its size.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        let found = rustix::fs::fstatvfs(&self.file).ok().filter(|it| it.f_blocks > 0)?;
        Some(found.f_bavail.saturating_mul(found.f_frsize))
    }

    pub(super) fn push(&mut self, slot: Slot, piece: &[u8]) -> Result<(), Failure> {
        self.decisions.note(piece);
        self.keep(slot, piece)
    }

    /// Keeps only a piece's decisions, which may concern any slot.
    pub(super) fn skip(&mut self, piece: &[u8]) {
        self.decisions.note(piece);
    }

    /// Forgets all pieces, but not their decisions. Further ones overwrite the file.
    pub(super) fn clear(&mut self) {
        self.buckets.fill(Bucket::default());
        self.length = 0;
    }

    /// Puts a piece from before the last cut into a spool that was cleared.
    pub(super) fn push_again(&mut self, slot: Slot, piece: &[u8]) -> Result<(), Failure> {
        self.buckets[slot.position() / BUCKET_SLOTS].committed += 1;
        self.keep(slot, piece)
    }

    fn keep(&mut self, slot: Slot, piece: &[u8]) -> Result<(), Failure> {
        let (bucket, size) = (slot.position() / BUCKET_SLOTS, HEAD_BYTES + piece.len());
        if self.buckets[bucket].buffer.len() + size > BUFFER_BYTES {
            self.flush(bucket)?;
        }
        let Bucket { buffer, pieces, .. } = &mut self.buckets[bucket];
        *pieces += 1;
        buffer.reserve_exact(size.max(BUFFER_BYTES) - buffer.len());
        buffer.extend(u32::try_from(piece.len()).expect("it fits a part").to_le_bytes());
        buffer.push(u8::try_from(slot.position() % BUCKET_SLOTS).expect("a bucket has few slots"));
        buffer.extend_from_slice(piece);
        if size > BUFFER_BYTES { self.flush(bucket) } else { Ok(()) }
    }

    /// The pieces so far lead to a cut.
    pub(super) fn commit(&mut self) {
        self.decided.clone_from(&self.decisions);
        self.buckets.iter_mut().for_each(|bucket| bucket.committed = bucket.pieces);
    }

    /// Those of `slots` that are in a bucket, at the last cut. Each must have had its source's hash after every round.
    pub(super) fn rebuild(
        &mut self,
        bucket: usize,
        slots: &SlotSet,
    ) -> Result<impl Iterator<Item = Result<SlotContent, Failure>>, Failure> {
        let histories = self.histories(bucket)?.filter(|it| slots.contains(it.0));
        Ok(histories.map(|(slot, history)| self.content(slot, &history)))
    }

    /// Shows `visit` all slots at the last cut, in order, and keeps their keys out of memory. Only a slot that has changed
    /// since it was copied, or has a transaction to finish, is rebuilt for a moment.
    pub(super) fn for_each_round(
        &mut self,
        mut visit: impl FnMut(Slot, &WholeRound<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for bucket in 0..BUCKETS {
            for (slot, history) in self.histories(bucket)? {
                if !history.has_changes {
                    let piece = |number| self.piece(&history.pieces, number);
                    let round = temporary(WholeRound::read(slot, &piece))?;
                    if !self.decided.concerns(round.records()) {
                        visit(slot, &round)?;
                        continue;
                    }
                }
                let length = self.length;
                let pieces = self.flatten(slot, &history)?;
                let piece = |number| self.piece(&pieces, number);
                visit(slot, &temporary(WholeRound::read(slot, &piece))?)?;
                self.length = length;
            }
        }
        Ok(())
    }

    /// Appends the slot's content at the last cut as one round.
    fn flatten(&mut self, slot: Slot, history: &History) -> Result<Vec<Span>, Failure> {
        let content = self.content(slot, history)?;
        let mut round = SlotExport::of_table(slot, Some(content.table())).contents(Index::ZERO);
        std::iter::from_fn(|| round.next_piece(PIECE_BYTES)).map(|it| self.append(&it)).collect()
    }

    fn content(&self, slot: Slot, history: &History) -> Result<SlotContent, Failure> {
        let mut content = SlotContent::new(slot);
        for &span in &history.pieces {
            content.apply(&temporary(self.read(span))?).map_err(|_| {
                Failure::failed(format!(
                    "the backup is damaged: slot {slot} does not have the hash that it had in the cluster; try an earlier cut"
                ))
            })?;
        }
        self.decided.complete(&mut content);
        Ok(content)
    }

    /// Finds the pieces of a bucket's slots. A round that begins with nothing makes those before it needless.
    fn histories(
        &mut self,
        bucket: usize,
    ) -> Result<impl Iterator<Item = (Slot, History)> + use<>, Failure> {
        self.flush(bucket)?;
        let Bucket { extents, committed, .. } = &self.buckets[bucket];
        let (mut histories, mut left) = (vec![History::default(); BUCKET_SLOTS], *committed);
        for &extent in extents {
            let (bytes, mut at) = (temporary(self.read(extent))?, 0);
            while left > 0
                && let Some(&[a, b, c, d, position]) = bytes[at..].first_chunk::<HEAD_BYTES>()
            {
                let (start, length) = (at + HEAD_BYTES, u32::from_le_bytes([a, b, c, d]) as usize);
                (at, left) = (start + length, left - 1);
                let history = &mut histories[usize::from(position)];
                match round_begun_by(&bytes[start..at]) {
                    Some(0) => *history = History::default(),
                    Some(_) => history.has_changes = true,
                    None => {}
                }
                history.pieces.push(Span { offset: extent.offset + start as u64, length });
            }
        }
        Ok(Slot::all().skip(bucket * BUCKET_SLOTS).zip(histories))
    }

    fn flush(&mut self, bucket: usize) -> Result<(), Failure> {
        let buffer = std::mem::take(&mut self.buckets[bucket].buffer);
        if !buffer.is_empty() {
            let extent = self.append(&buffer)?;
            self.buckets[bucket].extents.push(extent);
        }
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<Span, Failure> {
        let offset = self.length;
        temporary(self.file.write_all_at(bytes, offset))?;
        self.length += bytes.len() as u64;
        Ok(Span { offset, length: bytes.len() })
    }

    fn piece(&self, pieces: &[Span], number: usize) -> io::Result<Option<Vec<u8>>> {
        pieces.get(number).map(|&span| self.read(span)).transpose()
    }

    fn read(&self, Span { offset, length }: Span) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    }
}

/// The buckets in an order that fills all groups at the same pace. A cluster would otherwise move slots from its first groups
/// to those that are still empty.
pub(super) fn scattered() -> impl Iterator<Item = usize> {
    const { assert!(BUCKETS.is_power_of_two()) };
    (0..BUCKETS).map(|step| step.reverse_bits() >> (usize::BITS - BUCKETS.ilog2()))
}

fn temporary<T>(result: io::Result<T>) -> Result<T, Failure> {
    result.map_err(|error| {
        Failure::failed(format!(
            "cannot unpack the backup in {}: {error}; set TMPDIR to a directory with more room",
            std::env::temp_dir().display()
        ))
    })
}

#[cfg(test)]
mod tests;
