//! What an image of a state costs: the memory that only it still holds, because the state was written over since.
//!
//! Nothing is counted where blocks are copied, so writes pay nothing for this. The image is compared with the state
//! instead, by reference, a few pages at a time. Large tables and collections are sampled. The result is an estimate,
//! differs between replicas, and must decide nothing that is replicated.

use std::ops::Range;
use std::rc::Rc;

use super::machine::Machine;
use super::slot_tables::{PAGE_SLOTS, PAGES, Page, Pages};
use super::table::{Entry, Table};

/// An image is measured, and let go of, in so many parts.
pub const IMAGE_PAGES: usize = PAGES;

/// Of a table so many blocks are looked at, within these bounds: one in 16, and one for every 256 KiB.
const SAMPLES_RANGE: (usize, usize) = (4, 2_048);

/// The entries of a table with smaller ones on average are not looked at.
const SMALL_ENTRY_BYTES: u64 = 1 << 10;

/// What an entry takes beside its bytes, about.
const ENTRY_BYTES: u64 = 64;

/// The cost of an image, by page, as far as it was measured.
#[derive(Debug, Default)]
pub(super) struct Overwritten {
    /// Empty until a page costs something.
    by_page: Vec<u64>,
    bytes: u64,
}

impl Overwritten {
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn of_page(&self, page: usize) -> u64 {
        self.by_page.get(page).copied().unwrap_or(0)
    }

    pub(super) fn set(&mut self, page: usize, bytes: u64) {
        if bytes != self.of_page(page) {
            self.by_page.resize(PAGES, 0);
            self.bytes = self.bytes - std::mem::replace(&mut self.by_page[page], bytes) + bytes;
        }
    }

    /// Compares some of the image's `pages` with those of `machine`.
    pub(super) fn measure(&mut self, pages: &Pages, machine: &Machine, range: Range<usize>) {
        for number in range {
            let Some(old) = &pages[number] else { continue };
            let new = machine.tables().page(number);
            let is_shared = new.is_some_and(|new| std::ptr::eq(new, Rc::as_ptr(old)));
            self.set(number, if is_shared { 0 } else { of_page(old, new) });
        }
    }
}

fn of_page(old: &Page, new: Option<&Page>) -> u64 {
    let cost = |place| Some(of_table(old.table(place)?, new.and_then(|new| new.table(place))));
    (0..PAGE_SLOTS).filter_map(cost).sum()
}

/// Bytes of `old` that `new` does not share.
pub(super) fn of_table(old: &Table, new: Option<&Table>) -> u64 {
    let Some(new) = new else { return old.sums().bytes };
    let is_same = match (old, new) {
        (Table::Few(old), Table::Few(new)) => Rc::ptr_eq(old, new),
        (Table::Many(old), Table::Many(new)) => Rc::ptr_eq(old, new),
        _ => false,
    };
    if is_same || old.len() == 0 {
        return 0;
    }
    let (blocks, bytes) = (old.blocks(), old.sums().bytes);
    let by_size = usize::try_from(bytes >> 18).unwrap_or(usize::MAX);
    let samples = by_size.max(blocks / 16).clamp(SAMPLES_RANGE.0, SAMPLES_RANGE.1).min(blocks);
    let chosen = (0..samples).map(|sample| (2 * sample + 1) * blocks / (2 * samples));
    let copied = chosen.filter(|&block| !old.shares_block(new, block));
    if bytes / old.len() as u64 <= SMALL_ENTRY_BYTES {
        return bytes / samples as u64 * copied.count() as u64;
    }
    let cost: u64 = copied.flat_map(|block| old.block(block)).map(|it| of_entry(it, new)).sum();
    (cost / samples as u64 * blocks as u64).min(bytes)
}

/// What an entry costs whose block was copied. The copy of a large collection or a long string shares its nodes.
fn of_entry(old: &Entry, table: &Table) -> u64 {
    let large = old.large().map_or(0, |large| {
        let new = table.named(old.name()).and_then(Entry::large);
        new.map_or_else(|| large.cost(), |new| large.unshared_cost(new))
    });
    let long = old
        .long()
        .map_or(0, |string| string.unshared_cost(table.named(old.name()).and_then(Entry::long)));
    ENTRY_BYTES + old.len() as u64 + large + long
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::call_of;
    use sunstar_base::{GroupId, Index, Sequence, SessionId, Slot, SlotSet, Term, WallTime};

    use super::*;
    use crate::{Command, Image, Operation, Place};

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
