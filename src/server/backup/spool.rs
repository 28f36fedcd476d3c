//! Sorts a backup's pieces by slot in temporary files, so that only a few slots are in memory at a time.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use crate::base::{SLOT_COUNT, Slot};
use crate::kv::{Decisions, PiecePlace, SlotContent};
use crate::server::failure::Failure;

/// Temporary files. Each holds a range of slots.
pub(super) const BUCKETS: usize = 256;
const BUCKET_SLOTS: usize = SLOT_COUNT as usize / BUCKETS;

pub(super) struct Spool {
    buckets: Vec<Bucket>,
    /// In all pieces, and in those before the last cut.
    decisions: Decisions,
    decided: Decisions,
}

struct Bucket {
    /// Pieces, each behind its length. It has no name, and vanishes with the process.
    file: BufWriter<File>,
    pieces: u64,
    /// Those before the last cut.
    committed: u64,
}

impl Spool {
    pub(super) fn new() -> Result<Self, Failure> {
        let bucket = |file| Bucket { file: BufWriter::new(file), pieces: 0, committed: 0 };
        let buckets = (0..BUCKETS).map(|_| temporary(tempfile::tempfile()).map(bucket));
        let (decisions, decided) = Default::default();
        Ok(Self { buckets: buckets.collect::<Result<_, _>>()?, decisions, decided })
    }

    pub(super) fn push(&mut self, slot: Slot, piece: &[u8]) -> Result<(), Failure> {
        self.decisions.note(piece);
        let Bucket { file, pieces, .. } = &mut self.buckets[slot.position() / BUCKET_SLOTS];
        *pieces += 1;
        temporary(file.write_all(&piece.len().to_le_bytes()).and_then(|()| file.write_all(piece)))
    }

    /// The pieces so far lead to a cut.
    pub(super) fn commit(&mut self) {
        self.decided.clone_from(&self.decisions);
        self.buckets.iter_mut().for_each(|bucket| bucket.committed = bucket.pieces);
    }

    /// A bucket's slots at the last cut. Each must have had its source's hash after every round.
    pub(super) fn rebuild(&mut self, bucket: usize) -> Result<Vec<SlotContent>, Failure> {
        let slots = Slot::all().skip(bucket * BUCKET_SLOTS).take(BUCKET_SLOTS);
        let mut contents: Vec<_> = slots.map(SlotContent::new).collect();
        let Bucket { file, committed, .. } = &mut self.buckets[bucket];
        temporary(file.rewind())?;
        let (mut file, mut piece) = (BufReader::new(file.get_ref()), Vec::new());
        for _ in 0..*committed {
            let mut length = [0; size_of::<usize>()];
            temporary(file.read_exact(&mut length))?;
            piece.resize(usize::from_le_bytes(length), 0);
            temporary(file.read_exact(&mut piece))?;
            let slot = PiecePlace::of(&piece).map_err(Failure::failed)?.slot;
            contents[slot.position() % BUCKET_SLOTS].apply(&piece).map_err(|_| {
                Failure::failed(format!(
                    "the backup is damaged: slot {slot} does not have the hash that it had in the cluster; try an earlier cut"
                ))
            })?;
        }
        for content in &mut contents {
            self.decided.complete(content);
        }
        Ok(contents)
    }
}

fn temporary<T>(result: io::Result<T>) -> Result<T, Failure> {
    result.map_err(|error| {
        Failure::failed(format!(
            "cannot unpack the backup in {}: {error}; set TMPDIR to a directory with room for all of it",
            std::env::temp_dir().display()
        ))
    })
}
