//! Rebuilds the slots of a backup within a bound on temporary disk space.
//!
//! A backup that fits is spooled while it is checked, and not read again. Of a larger one, each pass over the slots reads
//! one batch after the other into the spool.

use sunstar_backup::Part;
use sunstar_base::SlotSet;
use sunstar_cli::failure::Failure;
use sunstar_kv::SlotContent;

use super::batches::{Batch, SlotIndex, reads};
use super::downloads::parts_of;
use super::progress::{Ticker, note, size};
use super::spool::{Spool, scattered};
use super::store::Store;

/// The slots of a backup at a cut.
pub(super) struct Scratch {
    store: Store,
    spool: Spool,
    bytes_max: u64,
    /// Whether the user has set the bound. The default gives way to a slot that is larger.
    is_strict: bool,
    /// What all pieces so far take in a spool. Once that exceeds the bound, no more are spooled.
    bytes: u64,
    index: SlotIndex,
    /// The checksum of each part so far, to notice a part that changes after it was checked.
    checksums: Vec<u32>,
    /// How many parts lead to the cut.
    committed: usize,
    /// Empty if the spool holds all slots.
    batches: Vec<Batch>,
}

impl Scratch {
    /// The default for `bytes_max` is half of the free space.
    pub(super) fn new(store: &Store, bytes_max: Option<u64>) -> Result<Self, Failure> {
        let spool = Spool::new()?;
        Ok(Self {
            store: store.clone(),
            bytes_max: bytes_max.or_else(|| Some(spool.free_bytes()? / 2)).unwrap_or(u64::MAX),
            is_strict: bytes_max.is_some(),
            spool,
            bytes: 0,
            index: SlotIndex::new(),
            checksums: Vec::new(),
            committed: 0,
            batches: Vec::new(),
        })
    }

    /// Takes the backup's next part.
    pub(super) fn push(&mut self, part: &Part<'_>) -> Result<(), Failure> {
        for &(slot, piece) in &part.pieces {
            self.index.add(slot, self.checksums.len() as u64, Spool::size_of(piece));
            self.bytes += Spool::size_of(piece);
            if self.fits() {
                self.spool.push(slot, piece)?;
            } else {
                self.spool.skip(piece);
            }
        }
        self.checksums.push(part.checksum);
        Ok(())
    }

    /// The parts so far lead to a cut.
    pub(super) fn commit(&mut self) {
        self.spool.commit();
        self.committed = self.checksums.len();
    }

    /// Plans the batches, after the last part.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        if self.fits() {
            return Ok(());
        }
        let largest = self.index.slot_bytes_max();
        if self.is_strict && largest > self.bytes_max {
            return Err(Failure::failed(format!(
                "the largest slot of {} takes {largest} bytes; raise --max-scratch to at least that",
                self.store
            )));
        }
        self.batches = self.index.batches(self.bytes_max);
        note(&format!(
            "the backup unpacks to {}, over the {} of --max-scratch: each pass takes {} batches, with {} reads of its {} parts",
            size(self.bytes),
            size(self.bytes_max),
            self.batches.len(),
            reads(&self.batches),
            self.checksums.len()
        ));
        Ok(())
    }

    /// The spool of a backup that was read without a bound.
    pub(super) fn into_spool(self) -> Spool {
        assert!(self.fits(), "{} bytes exceed {}", self.bytes, self.bytes_max);
        self.spool
    }

    /// Rebuilds each slot once, in a [scattered] order.
    pub(super) fn for_each_slot(
        &mut self,
        visit: &mut dyn FnMut(&SlotContent) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if self.fits() {
            return self.rebuild(&SlotSet::full(), visit);
        }
        for batch in 0..self.batches.len() {
            let slots = self.refill(batch)?;
            self.rebuild(&slots, visit)?;
        }
        Ok(())
    }

    const fn fits(&self) -> bool {
        self.bytes <= self.bytes_max
    }

    fn rebuild(
        &mut self,
        slots: &SlotSet,
        visit: &mut dyn FnMut(&SlotContent) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        scattered().try_for_each(|bucket| {
            self.spool.rebuild(bucket, slots)?.try_for_each(|it| visit(&it?))
        })
    }

    /// Replaces the spool's pieces with those of the batch at `position`. Returns its slots.
    fn refill(&mut self, position: usize) -> Result<SlotSet, Failure> {
        let (batch, mut ticker) = (&self.batches[position], Ticker::new());
        let slots: SlotSet = batch.slots.iter().copied().collect();
        self.spool.clear();
        let numbers = batch.parts().take_while(|&it| it < self.committed as u64);
        for (download, number) in parts_of(&self.store, numbers) {
            let failed = |cause| {
                Failure::failed(format!(
                    "{cause}; the backup must stay readable until the command ends"
                ))
            };
            let changed =
                |_| failed(format!("{} has changed since it was checked", self.store.name(number)));
            let bytes = download.map_err(|error| failed(error.cause))?.part.map_err(changed)?;
            let checksum = self.checksums[usize::try_from(number).expect("below a length")];
            for (slot, piece) in Part::pieces_again(&bytes, checksum).map_err(changed)? {
                if slots.contains(slot) {
                    self.spool.push_again(slot, piece)?;
                }
            }
            ticker.tick(|| {
                format!("reading: batch {} of {}, part {number}", position + 1, self.batches.len())
            });
        }
        Ok(slots)
    }
}
