//! A group's slots at one entry, for a backup to read while they go on changing.

use std::ops::Range;

use sunstar_base::{Index, Slot};
use sunstar_store::slots::{Overwritten, PAGE_SLOTS, Pages};
use sunstar_store::table::Table;
use sunstar_store::transfer::{SlotExport, SlotPieces};

use super::remains::Remains;
use crate::machine::Machine;

/// A copy-on-write reference to all slots of a group. Hand it to [`Remains`] when it is no longer
/// needed.
pub struct Image {
    index: Index,
    pages: Pages,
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

    /// Hands all keys to `remains` to be freed, because this state is about to be replaced. The machine is useless afterwards.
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

    /// The offset from the slot's time, and so from its expiries, to the date, in milliseconds.
    pub fn date_ahead_ms(&self, slot: Slot) -> i64 {
        self.tables().date_ahead_ms(slot)
    }
}

impl Image {
    /// The last entry that the image includes.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// The page that has a slot, of [`IMAGE_PAGES`](crate::IMAGE_PAGES).
    pub const fn page_of(slot: Slot) -> usize {
        slot.position() / PAGE_SLOTS
    }

    /// Finds out how much of these pages `machine` has written over.
    pub fn measure(&mut self, machine: &Machine, pages: Range<usize>) {
        self.overwritten.measure(&self.pages, machine.tables(), pages);
    }

    /// The bytes that the image keeps alive and the state no longer has, as far as that was measured.
    pub const fn overwritten_bytes(&self) -> u64 {
        self.overwritten.bytes()
    }

    /// Releases those of these pages that keep memory alive, until about `bytes` are freed; their slots count as empty from
    /// then on. Returns how many bytes are freed.
    pub fn release(&mut self, pages: Range<usize>, bytes: u64, remains: &mut Remains) -> u64 {
        let mut freed = 0;
        for page in pages {
            let cost = self.overwritten.of_page(page);
            if freed < bytes && cost > 0 {
                freed += cost;
                self.overwritten.set(page, 0);
                remains.reclaimer.add_pages(vec![self.pages[page].take()]);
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
        SlotExport::of_table(slot, self.table(slot))
    }

    fn table(&self, slot: Slot) -> Option<&Table> {
        self.pages[slot.position() / PAGE_SLOTS].as_ref()?.table(slot.position() % PAGE_SLOTS)
    }
}

impl Remains {
    /// Queues an image's pages to be freed, unless something else still refers to them.
    pub fn add_image(&mut self, image: Image) {
        self.reclaimer.add_pages(image.pages);
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::call_of;
    use sunstar_base::{GroupId, Index, Sequence, SessionId, Slot, SlotSet, Term, WallTime};

    use super::*;
    use crate::{Command, IMAGE_PAGES, Operation, Place};

    struct Writer(Machine, SessionId, u64);

    impl Writer {
        fn new() -> Self {
            let mut machine = Machine::new(GroupId(1), &SlotSet::full());
            machine.begin_entry(Index(1), Term(1), WallTime(1));
            let session = machine.open_session(0).expect("there is room");
            Self(machine, session, 0)
        }

        fn call(&mut self, words: &[&[u8]]) {
            self.2 += 1;
            let (sequence, call) = (Sequence(self.2), call_of(words.iter().copied()));
            let operation = Operation::Call { slot: Slot::of_key(words[1]), call: &call };
            let mut batch = self.0.begin_batch(self.1, sequence).expect("open");
            batch.apply(
                Place { index: Index(1), position: 0 },
                Some(Command { sequence, operation }),
            );
        }

        /// The image's cost, in percent of the state.
        fn percent(&self, image: &mut Image) -> u64 {
            image.measure(&self.0, 0..IMAGE_PAGES);
            image.overwritten_bytes() * 100 / self.0.bytes()
        }
    }

    #[test]
    fn a_long_member_costs_an_image_nothing_until_it_goes() {
        let (mut writer, long) = (Writer::new(), vec![7; 900_000]);
        writer.call(&[b"SADD", b"set", &long, b"short"]);
        let mut image = writer.0.image();
        writer.call(&[b"SADD", b"set", b"another"]);
        assert!(writer.percent(&mut image) <= 50);
        writer.call(&[b"SREM", b"set", &long]);
        assert!(writer.percent(&mut image) > 100);
    }

    #[test]
    fn a_write_costs_an_image_its_own_value_and_a_removal_two_at_most() {
        let (mut writer, key) = (Writer::new(), |n: u32| format!("{{one}}{n}").into_bytes());
        (0..36).for_each(|n| writer.call(&[b"SET", &key(n), &[7; 10_000]]));
        let mut image = writer.0.image();
        let mut values = |writer: &Writer| {
            image.measure(&writer.0, 0..IMAGE_PAGES);
            image.overwritten_bytes() / 10_000
        };
        writer.call(&[b"SET", &key(10), &[8; 10_000]]);
        assert_eq!(values(&writer), 1);
        writer.call(&[b"DEL", &key(20)]);
        assert!((2..=3).contains(&values(&writer)));
    }

    #[test]
    fn an_image_costs_what_was_written_over() {
        type Write = fn(&mut Writer, u32);
        let shapes: [Write; 3] = [
            |it, n| it.call(&[b"SET", format!("k{n}").as_bytes(), &[7; 4_000]]),
            |it, n| it.call(&[b"SET", format!("{{one}}{n}").as_bytes(), &[7; 100]]),
            |it, n| it.call(&[b"HSET", b"hash", &n.to_le_bytes(), &[7; 1_500]]),
        ];
        for (shape, write) in shapes.into_iter().enumerate() {
            let mut writer = Writer::new();
            (0..2_000).for_each(|n| write(&mut writer, n));
            let mut image = writer.0.image();
            assert_eq!(writer.percent(&mut image), 0, "shape {shape}");
            (0..40).for_each(|n| write(&mut writer, n));
            assert!(writer.percent(&mut image) < 20, "shape {shape}");
            (0..1_000).for_each(|n| write(&mut writer, n));
            let half = writer.percent(&mut image);
            assert!((25..85).contains(&half), "shape {shape}: {half} %");
            (0..2_000).for_each(|n| write(&mut writer, n));
            assert!(writer.percent(&mut image) > 70, "shape {shape}");
        }
    }
}
