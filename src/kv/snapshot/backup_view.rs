//! A point-in-time view of a group's slots, which a backup reads while writes continue.

use std::ops::Range;

use sunstar_base::{Index, Slot};
use sunstar_store::slots::{PAGE_SLOTS, Pages, SnapshotRetainedMemory};
use sunstar_store::table::Table;
use sunstar_store::transfer::{SlotContent, SlotExport, SlotPieceProducer};

use super::garbage_queue::GarbageQueue;
use crate::machine::Machine;

/// A copy-on-write view of all slots of a group. Pass it to [`GarbageQueue`] when it is no longer needed.
pub struct BackupView {
    applied_index: Index,
    slot_pages: Pages,
    overwritten_sizes: SnapshotRetainedMemory,
}

impl Machine {
    /// Returns one slot's present content, copy-on-write.
    pub fn slot_content(&self, slot: Slot) -> SlotContent {
        SlotContent::from_tables(self.tables(), slot)
    }

    /// Returns a copy-on-write view of all slots, in constant time.
    pub fn backup_view(&self) -> BackupView {
        let (applied_index, slot_pages) = (self.applied().0, self.tables().snapshot_pages());
        let overwritten_sizes = SnapshotRetainedMemory::default();
        BackupView { applied_index, slot_pages, overwritten_sizes }
    }

    /// Moves all keys to the garbage queue before this state is replaced. The machine must not be used afterwards.
    pub fn discard_all_keys(&mut self, garbage: &mut GarbageQueue) {
        // Take a view that shares the tables first, so that `garbage` frees their memory later instead of `clear` now.
        let view = self.backup_view();
        Slot::all().for_each(|slot| self.tables_mut().clear(slot));
        garbage.add_backup_view(view);
    }

    /// Returns the wrapping sum of the content hashes of all slots, including those being migrated.
    pub const fn content_hash(&self) -> u64 {
        self.tables().content_hash()
    }

    /// Returns the milliseconds to add to an expiry time stored in `slot` to convert it to wall-clock time.
    pub fn wall_offset_ms(&self, slot: Slot) -> i64 {
        self.tables().wall_clock_offset_ms(slot)
    }
}

impl BackupView {
    /// Returns the index of the last log entry that the view includes.
    pub const fn applied_index(&self) -> Index {
        self.applied_index
    }

    /// Slots are grouped into pages for copy-on-write. Returns the index of the page that contains `slot`, which is
    /// below [`SNAPSHOT_PAGE_COUNT`](crate::SNAPSHOT_PAGE_COUNT).
    pub const fn page_index_of_slot(slot: Slot) -> usize {
        slot.position() / PAGE_SLOTS
    }

    /// Measures how much of `pages` the live `machine` has overwritten since the view was taken.
    pub fn measure_overwritten_bytes(&mut self, machine: &Machine, pages: Range<usize>) {
        self.overwritten_sizes.measure_pages(&self.slot_pages, machine.tables(), pages);
    }

    /// Returns the bytes of old data that this view keeps in memory after they were overwritten, as last measured.
    pub const fn overwritten_bytes(&self) -> u64 {
        self.overwritten_sizes.bytes()
    }

    /// Frees about `bytes` by dropping those `pages` of slots that later writes have copied, so that only the backup
    /// holds the old data. Returns the bytes freed. The backup then sees those slots as empty.
    pub fn release(&mut self, pages: Range<usize>, bytes: u64, garbage: &mut GarbageQueue) -> u64 {
        let mut freed = 0;
        for page in pages {
            let cost = self.overwritten_sizes.retained_bytes_in_page(page);
            if freed < bytes && cost > 0 {
                freed += cost;
                self.overwritten_sizes.set(page, 0);
                garbage.reclaimer.add_pages(vec![self.slot_pages[page].take()]);
            }
        }
        freed
    }

    /// Returns the content hash of a slot; 0 if it is empty.
    pub fn content_hash(&self, slot: Slot) -> u64 {
        self.table_of_slot(slot).map_or(0, |table| table.totals().content_hash)
    }

    /// Returns the pieces of a slot's content: the changes since `earlier`, or everything.
    pub fn slot_pieces(&self, slot: Slot, earlier: Option<&Self>) -> SlotPieceProducer {
        match earlier {
            Some(earlier) => self.export(slot).changes_since(&earlier.export(slot), Index::ZERO, 0),
            None => self.export(slot).all_pieces(Index::ZERO),
        }
    }

    fn export(&self, slot: Slot) -> SlotExport {
        SlotExport::for_backup(slot, self.table_of_slot(slot))
    }

    fn table_of_slot(&self, slot: Slot) -> Option<&Table> {
        self.slot_pages[slot.position() / PAGE_SLOTS].as_ref()?.table(slot.position() % PAGE_SLOTS)
    }
}

impl GarbageQueue {
    /// Queues a backup view's pages to be freed, unless something else still refers to them.
    pub fn add_backup_view(&mut self, view: BackupView) {
        self.reclaimer.add_pages(view.slot_pages);
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::call_of;
    use sunstar_base::{GroupId, Sequence, SessionId, Slot, SlotSet, WallTime};

    use super::*;
    use crate::{Operation, SNAPSHOT_PAGE_COUNT};

    struct TestWriter(Machine, SessionId, u64);

    impl TestWriter {
        fn new() -> Self {
            let (machine, session) =
                Machine::new(GroupId(1), &SlotSet::full()).with_session(WallTime(1));
            Self(machine, session, 0)
        }

        fn call(&mut self, words: &[&[u8]]) {
            self.2 += 1;
            let call = call_of(words);
            let operation = Operation::Call { slot: Slot::of_key(words[1]), args: &call };
            let mut batch = self.0.begin_batch(self.1, Sequence(self.2)).expect("open");
            batch.apply_op(0, self.2, operation);
        }

        /// Returns the memory that only `view` keeps alive, as a percentage of the state's size.
        fn overwritten_percent(&self, view: &mut BackupView) -> u64 {
            view.measure_overwritten_bytes(&self.0, 0..SNAPSHOT_PAGE_COUNT);
            view.overwritten_bytes() * 100 / self.0.bytes()
        }
    }

    #[test]
    fn image_retains_a_long_member_only_after_its_removal() {
        let (mut writer, long) = (TestWriter::new(), vec![7; 900_000]);
        writer.call(&[b"SADD", b"set", &long, b"short"]);
        let mut view = writer.0.backup_view();
        writer.call(&[b"SADD", b"set", b"another"]);
        assert!(writer.overwritten_percent(&mut view) <= 50);
        writer.call(&[b"SREM", b"set", &long]);
        assert!(writer.overwritten_percent(&mut view) > 100);
    }

    #[test]
    fn image_retains_one_value_per_write_and_two_per_removal() {
        let (mut writer, key) = (TestWriter::new(), |n: u32| format!("{{one}}{n}").into_bytes());
        (0..36).for_each(|n| writer.call(&[b"SET", &key(n), &[7; 10_000]]));
        let mut view = writer.0.backup_view();
        let mut values = |writer: &TestWriter| {
            view.measure_overwritten_bytes(&writer.0, 0..SNAPSHOT_PAGE_COUNT);
            view.overwritten_bytes() / 10_000
        };
        writer.call(&[b"SET", &key(10), &[8; 10_000]]);
        assert_eq!(values(&writer), 1);
        writer.call(&[b"DEL", &key(20)]);
        assert!((2..=3).contains(&values(&writer)));
    }

    #[test]
    fn image_retains_only_overwritten_data() {
        type Write = fn(&mut TestWriter, u32);
        let shapes: [Write; 3] = [
            |it, n| it.call(&[b"SET", format!("k{n}").as_bytes(), &[7; 4_000]]),
            |it, n| it.call(&[b"SET", format!("{{one}}{n}").as_bytes(), &[7; 100]]),
            |it, n| it.call(&[b"HSET", b"hash", &n.to_le_bytes(), &[7; 1_500]]),
        ];
        for (shape, write) in shapes.into_iter().enumerate() {
            let mut writer = TestWriter::new();
            (0..2_000).for_each(|n| write(&mut writer, n));
            let mut view = writer.0.backup_view();
            assert_eq!(writer.overwritten_percent(&mut view), 0, "shape {shape}");
            (0..40).for_each(|n| write(&mut writer, n));
            assert!(writer.overwritten_percent(&mut view) < 20, "shape {shape}");
            (0..1_000).for_each(|n| write(&mut writer, n));
            let half = writer.overwritten_percent(&mut view);
            assert!((25..85).contains(&half), "shape {shape}: {half} %");
            (0..2_000).for_each(|n| write(&mut writer, n));
            assert!(writer.overwritten_percent(&mut view) > 70, "shape {shape}");
        }
    }
}
