//! Reads the slots of a backup within a bound on temporary disk space.
//!
//! A backup that fits is copied to a temporary file (the spool) while it is verified, and not read again. For a larger
//! backup, each pass over the slots rereads them into the spool, one batch at a time.
//!
//! One pass checks the slots and another loads them. A cluster that evicts keys can take two more. Every batch may need
//! all parts that `--follow` has added.

use std::thread;

use sunstar_backup::BackupFile;
use sunstar_base::SlotSet;
use sunstar_cli::failure::Failure;

use super::batches::{SlotBatch, SlotFileIndex, count_files_to_read};
use super::downloads::download_files;
use super::progress::{ProgressPrinter, format_size, log};
use super::spool::SpoolFile;
use super::store::Store;

/// The most bytes of slots that threads hold together, unless one slot is larger.
const READERS_BYTES_MAX: u64 = 128 << 20;

/// What a thread counts for, however small its slots are.
const READER_BYTES_MIN: u64 = 16 << 20;

/// Temporary storage from which a backup's slots are rebuilt as of a restore point.
pub(super) struct ScratchSpace {
    store: Store,
    spool: SpoolFile,
    bytes_max: u64,
    /// Whether the user set `bytes_max`. The default limit may be exceeded by a single large slot.
    is_limit_explicit: bool,
    /// The temporary disk space that all pieces so far would need. No more are stored once it exceeds `bytes_max`.
    needed_bytes: u64,
    backup_files_by_slot: SlotFileIndex,
    /// The checksum of each backup file read so far, used to detect a file that changes after verification.
    file_checksums: Vec<u32>,
    /// The number of backup files up to and including the selected restore point.
    restore_point_file_count: usize,
    /// The batches in which slots are reread from the store. Empty if all slots fit in the temporary file.
    slot_batches_to_reread: Vec<SlotBatch>,
}

impl ScratchSpace {
    /// Creates empty scratch storage. `bytes_max` defaults to half of the free disk space.
    pub(super) fn new(store: &Store, bytes_max: Option<u64>) -> Result<Self, Failure> {
        let spool = SpoolFile::new()?;
        Ok(Self {
            store: store.clone(),
            bytes_max: bytes_max.or_else(|| Some(spool.free_disk_bytes()? / 2)).unwrap_or(u64::MAX),
            is_limit_explicit: bytes_max.is_some(),
            spool,
            needed_bytes: 0,
            backup_files_by_slot: SlotFileIndex::new(),
            file_checksums: Vec::new(),
            restore_point_file_count: 0,
            slot_batches_to_reread: Vec::new(),
        })
    }

    /// Records which slots the next backup file holds, and copies its pieces to the temporary file while they fit.
    pub(super) fn push(&mut self, part: &BackupFile<'_>) -> Result<(), Failure> {
        let file_number = self.file_checksums.len() as u64;
        for &(slot, piece) in &part.pieces {
            self.backup_files_by_slot.add(slot, file_number, SpoolFile::stored_piece_size(piece));
            self.needed_bytes += SpoolFile::stored_piece_size(piece);
            if self.is_within_limit() {
                self.spool.push(slot, piece)?;
            } else {
                self.spool.record_txn_outcomes(piece);
            }
        }
        self.file_checksums.push(part.checksum);
        Ok(())
    }

    /// Marks the backup files pushed so far as a complete restore point.
    pub(super) fn mark_restore_point(&mut self) {
        self.spool.mark_restore_point();
        self.restore_point_file_count = self.file_checksums.len();
    }

    /// Splits the slots into batches if they exceed the temporary disk limit. Call it after adding the last backup file.
    pub(super) fn batch_slots_if_over_limit(&mut self) -> Result<(), Failure> {
        if self.is_within_limit() {
            return Ok(());
        }
        let largest = self.backup_files_by_slot.largest_slot_bytes();
        if self.is_limit_explicit && largest > self.bytes_max {
            return Err(Failure::general(format!(
                "the largest slot of {} takes {largest} bytes; raise --max-scratch to at least that",
                self.store
            )));
        }
        self.slot_batches_to_reread = self.backup_files_by_slot.plan_batches(self.bytes_max);
        log(&format!(
            "the backup unpacks to {}, over the {} of --max-scratch: each pass takes {} batches, with {} reads of its {} parts",
            format_size(self.needed_bytes),
            format_size(self.bytes_max),
            self.slot_batches_to_reread.len(),
            count_files_to_read(&self.slot_batches_to_reread),
            self.file_checksums.len()
        ));
        Ok(())
    }

    /// Returns the temporary file that holds all slots. Panics if the backup exceeded the temporary disk space limit.
    pub(super) fn into_spool(self) -> SpoolFile {
        assert!(self.is_within_limit(), "{} bytes exceed {}", self.needed_bytes, self.bytes_max);
        self.spool
    }

    /// Returns how many threads may each hold a slot in memory.
    pub(super) fn reader_count(&self) -> usize {
        let slot_bytes = self.backup_files_by_slot.largest_slot_bytes().max(READER_BYTES_MIN);
        let fitting = usize::try_from(READERS_BYTES_MAX / slot_bytes).expect("they are few");
        fitting.clamp(1, thread::available_parallelism().map_or(1, usize::from))
    }

    /// Passes the temporary file to `visit` with the slots that it holds, until it has held them all.
    pub(super) fn for_each_batch(
        &mut self,
        mut visit: impl FnMut(&SpoolFile, &SlotSet) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for batch in 0..self.slot_batches_to_reread.len().max(1) {
            let slots =
                if self.is_within_limit() { SlotSet::full() } else { self.load_batch(batch)? };
            self.spool.flush()?;
            visit(&self.spool, &slots)?;
        }
        Ok(())
    }

    const fn is_within_limit(&self) -> bool {
        self.needed_bytes <= self.bytes_max
    }

    /// Refills the temporary file with the data of slot batch number `position`. Returns the batch's slots.
    fn load_batch(&mut self, position: usize) -> Result<SlotSet, Failure> {
        let (batch, mut ticker) = (&self.slot_batches_to_reread[position], ProgressPrinter::new());
        let slots: SlotSet = batch.slots.iter().copied().collect();
        self.spool.clear();
        let numbers =
            batch.file_numbers().take_while(|&it| it < self.restore_point_file_count as u64);
        for (download, number) in download_files(&self.store, numbers, |it| it) {
            let remedy = "the backup must stay readable until the command ends";
            let failed = |cause| Failure::general(format!("{cause}; {remedy}"));
            let changed = |_| {
                failed(format!("{} has changed since it was checked", self.store.file_path(number)))
            };
            let (file, _) =
                download.map_err(|error| failed(error.cause))?.content.map_err(changed)?;
            let checksum = self.file_checksums[usize::try_from(number).expect("below a length")];
            for (slot, piece) in BackupFile::reread_pieces(&file, checksum).map_err(changed)? {
                if slots.contains(slot) {
                    self.spool.push_pre_restore_point_piece(slot, piece)?;
                }
            }
            let count = self.slot_batches_to_reread.len();
            ticker.print_if_due(|| {
                format!("reading: batch {} of {count}, part {number}", position + 1)
            });
        }
        Ok(slots)
    }
}
