//! A group's slots at one entry, for a backup to read while they go on changing.

use std::ops::Range;

use sunstar_base::{Index, Slot, WallTime};

use super::export::{SlotExport, SlotPieces};
use super::machine::Machine;
use super::overwritten::Overwritten;
use super::remains::Remains;
use super::slot_tables::{PAGE_SLOTS, Pages};
use super::table::Table;

/// A copy-on-write reference to all slots of a group. Hand it to [`Remains`](super::Remains) when it is no longer
/// needed.
pub struct Image {
    index: Index,
    pub(super) pages: Pages,
    overwritten: Overwritten,
}

impl Machine {
    /// The slots as they are now. Takes constant time.
    pub fn image(&self) -> Image {
        Image {
            index: self.applied().0,
            pages: self.tables().share(),
            overwritten: Overwritten::default(),
        }
    }

    /// Has all keys freed, of a state that is about to be replaced. It is no replica's state any more.
    pub fn discard_keys(&mut self, remains: &mut Remains) {
        // While the image holds the tables, nothing is freed in one go.
        let image = self.image();
        Slot::all().for_each(|slot| self.tables_mut().clear(slot));
        remains.add_image(image);
    }

    /// The wrapping sum of the content hashes of all slots, moving ones included.
    pub const fn content_hash(&self) -> u64 {
        self.tables().content_hash()
    }

    /// What to add to the slot's time, and so to its expiries, to get a date. In milliseconds.
    pub fn date_ahead_ms(&self, slot: Slot) -> i64 {
        self.tables().date_ahead_ms(slot)
    }
}

impl Image {
    /// The last entry applied to it.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// The page that has a slot, of [`IMAGE_PAGES`](super::IMAGE_PAGES).
    pub const fn page_of(slot: Slot) -> usize {
        slot.position() / PAGE_SLOTS
    }

    /// Finds out how much of these pages `machine` has written over.
    pub fn measure(&mut self, machine: &Machine, pages: Range<usize>) {
        self.overwritten.measure(&self.pages, machine, pages);
    }

    /// Bytes that it holds and the state does not, as far as that was measured.
    pub const fn overwritten_bytes(&self) -> u64 {
        self.overwritten.bytes()
    }

    /// Lets go of pages among these that cost something, until about `bytes` are freed; their slots count as empty from
    /// then on. Returns how many bytes are.
    pub fn release(&mut self, pages: Range<usize>, bytes: u64, remains: &mut Remains) -> u64 {
        let mut freed = 0;
        for page in pages {
            let cost = self.overwritten.of_page(page);
            if freed < bytes && cost > 0 {
                freed += cost;
                self.overwritten.set(page, 0);
                remains.add_page(self.pages[page].take());
            }
        }
        freed
    }

    /// The content hash of a slot; 0 if it is empty.
    pub fn content_hash(&self, slot: Slot) -> u64 {
        self.table(slot).map_or(0, |table| table.sums().content)
    }

    /// The pieces that lead to this content of a slot, from that of `earlier` or from nothing.
    pub fn pieces(&self, slot: Slot, earlier: Option<&Self>) -> SlotPieces {
        match earlier {
            Some(earlier) => self.export(slot).changes_since(&earlier.export(slot), Index::ZERO, 0),
            None => self.export(slot).contents(Index::ZERO),
        }
    }

    fn export(&self, slot: Slot) -> SlotExport {
        let table = self.table(slot).map_or_else(Table::new, Table::clone);
        SlotExport::new(slot, table, (false, WallTime(0)))
    }

    fn table(&self, slot: Slot) -> Option<&Table> {
        self.pages[slot.position() / PAGE_SLOTS].as_ref()?.table(slot.position() % PAGE_SLOTS)
    }
}
