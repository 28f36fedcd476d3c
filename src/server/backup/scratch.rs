//! Rebuilds the slots of a backup within a bound on temporary disk space.
//!
//! A backup that fits is spooled while it is checked, and not read again. For a larger backup, each pass over the slots
//! rereads them into the spool, one batch at a time.

use sunstar_backup::BackupFile;
use sunstar_base::SlotSet;
use sunstar_cli::failure::Failure;
use sunstar_kv::SlotContent;

use super::batches::{SlotBatch, SlotIndex, total_part_reads};
use super::downloads::download_parts;
use super::progress::{ProgressPrinter, format_size, log};
use super::spool::{Spool, interleaved_buckets};
use super::store::Store;

type SlotVisitor<'a> = &'a mut dyn FnMut(&SlotContent) -> Result<(), Failure>;

/// Temporary storage from which a backup's slots are rebuilt as of a restore point.
pub(super) struct ScratchSpace {
    store: Store,
    spool: Spool,
    bytes_max: u64,
    /// Whether the user set `bytes_max`. The default limit may be exceeded by a single large slot.
    is_limit_explicit: bool,
    /// The spooled size of all chunks seen so far. Spooling stops once this exceeds `bytes_max`.
    bytes: u64,
    slot_index: SlotIndex,
    /// The checksum of each backup file read so far, used to detect a file that changes after verification.
    checksums: Vec<u32>,
    /// The number of backup files up to and including the selected restore point.
    committed_parts: usize,
    /// The batches in which slots are reread from the store. Empty if all slots fit in the temporary file.
    batches: Vec<SlotBatch>,
}

impl ScratchSpace {
    /// Creates empty scratch storage. `bytes_max` defaults to half of the free disk space.
    pub(super) fn new(store: &Store, bytes_max: Option<u64>) -> Result<Self, Failure> {
        let spool = Spool::new()?;
        Ok(Self {
            store: store.clone(),
            bytes_max: bytes_max.or_else(|| Some(spool.free_bytes()? / 2)).unwrap_or(u64::MAX),
            is_limit_explicit: bytes_max.is_some(),
            spool,
            bytes: 0,
            slot_index: SlotIndex::new(),
            checksums: Vec::new(),
            committed_parts: 0,
            batches: Vec::new(),
        })
    }

    /// Indexes the next backup file's chunks, and spools them while they fit within the size limit.
    pub(super) fn push(&mut self, part: &BackupFile<'_>) -> Result<(), Failure> {
        for &(slot, piece) in &part.chunks {
            self.slot_index.add(slot, self.checksums.len() as u64, Spool::stored_size(piece));
            self.bytes += Spool::stored_size(piece);
            if self.is_within_limit() {
                self.spool.push(slot, piece)?;
            } else {
                self.spool.record_txn_outcomes(piece);
            }
        }
        self.checksums.push(part.checksum);
        Ok(())
    }

    /// Marks the backup files pushed so far as a complete restore point.
    pub(super) fn commit(&mut self) {
        self.spool.commit();
        self.committed_parts = self.checksums.len();
    }

    /// Splits the slots into batches if they exceed the limit. Call it after the last part has been pushed.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        if self.is_within_limit() {
            return Ok(());
        }
        let largest = self.slot_index.slot_bytes_max();
        if self.is_limit_explicit && largest > self.bytes_max {
            return Err(Failure::general(format!(
                "the largest slot of {} takes {largest} bytes; raise --max-scratch to at least that",
                self.store
            )));
        }
        self.batches = self.slot_index.batches(self.bytes_max);
        log(&format!(
            "the backup unpacks to {}, over the {} of --max-scratch: each pass takes {} batches, with {} reads of its {} parts",
            format_size(self.bytes),
            format_size(self.bytes_max),
            self.batches.len(),
            total_part_reads(&self.batches),
            self.checksums.len()
        ));
        Ok(())
    }

    /// Returns the spool with all slots. Panics if the backup exceeded the size limit.
    pub(super) fn into_spool(self) -> Spool {
        assert!(self.is_within_limit(), "{} bytes exceed {}", self.bytes, self.bytes_max);
        self.spool
    }

    /// Rebuilds each slot once and passes it to `visit`, in an order that fills all groups evenly.
    pub(super) fn for_each_slot(&mut self, visit: SlotVisitor<'_>) -> Result<(), Failure> {
        if self.is_within_limit() {
            return self.rebuild_slots(&SlotSet::full(), visit);
        }
        for batch in 0..self.batches.len() {
            let slots = self.load_batch(batch)?;
            self.rebuild_slots(&slots, visit)?;
        }
        Ok(())
    }

    const fn is_within_limit(&self) -> bool {
        self.bytes <= self.bytes_max
    }

    fn rebuild_slots(&mut self, slots: &SlotSet, visit: SlotVisitor<'_>) -> Result<(), Failure> {
        interleaved_buckets().try_for_each(|bucket| {
            self.spool.rebuild_bucket(bucket, slots)?.try_for_each(|it| visit(&it?))
        })
    }

    /// Replaces the spool's contents with the batch at `position`. Returns the batch's slots.
    fn load_batch(&mut self, position: usize) -> Result<SlotSet, Failure> {
        let (batch, mut ticker) = (&self.batches[position], ProgressPrinter::new());
        let slots: SlotSet = batch.slots.iter().copied().collect();
        self.spool.clear();
        let numbers = batch.parts().take_while(|&it| it < self.committed_parts as u64);
        for (download, number) in download_parts(&self.store, numbers) {
            let remedy = "the backup must stay readable until the command ends";
            let failed = |cause| Failure::general(format!("{cause}; {remedy}"));
            let changed = |_| {
                failed(format!("{} has changed since it was checked", self.store.full_path(number)))
            };
            let bytes = download.map_err(|error| failed(error.cause))?.part.map_err(changed)?;
            let checksum = self.checksums[usize::try_from(number).expect("below a length")];
            for (slot, piece) in BackupFile::reread_chunks(&bytes, checksum).map_err(changed)? {
                if slots.contains(slot) {
                    self.spool.push_committed(slot, piece)?;
                }
            }
            ticker.print_if_due(|| {
                format!("reading: batch {} of {}, part {number}", position + 1, self.batches.len())
            });
        }
        Ok(slots)
    }
}
