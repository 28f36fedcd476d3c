//! A point-in-time view of a group's slots, which a backup reads while writes continue.

use std::ops::Range;

use sunstar_base::{Index, Slot};
use sunstar_store::slots::{PAGE_SLOTS, Pages, SlotPage, SnapshotRetainedMemory};
use sunstar_store::transfer::{SlotContent, SlotExport, SlotPieceProducer};

use super::garbage_queue::GarbageQueue;
use crate::machine::Machine;

/// A copy-on-write view of all slots of a group. Pass it to [`GarbageQueue`] when it is no longer needed.
pub struct BackupView {
    applied_index: Index,
    state_bytes: u64,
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
        BackupView { applied_index, state_bytes: self.bytes(), slot_pages, overwritten_sizes }
    }

    /// Moves all keys to the garbage queue before this state is replaced. The machine must not be used afterwards.
    pub fn discard_all_keys(&mut self, garbage: &mut GarbageQueue) {
        // Take a view that shares the tables first, so that `garbage` frees their memory later instead of `clear` now.
        let view = self.backup_view();
        Slot::all().for_each(|slot| self.tables_mut().clear(slot));
        garbage.add_backup_view(view);
    }

    /// Returns the wrapping sum of the content hashes that a backup finds, including those of slots being migrated.
    pub fn content_hash(&self) -> u64 {
        self.tables().standalone_content_hash()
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

    /// Returns the size of the state when the view was taken.
    pub const fn state_bytes(&self) -> u64 {
        self.state_bytes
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

    /// Drops all slots below `slot`. The backup then sees them as empty.
    pub fn release_before(&mut self, slot: Slot, garbage: &mut GarbageQueue) {
        let number = Self::page_index_of_slot(slot);
        garbage
            .reclaimer
            .add_pages(self.slot_pages[..number].iter_mut().map(Option::take).collect());
        (0..number).for_each(|page| self.overwritten_sizes.set(page, 0));
        if let Some(page) = &mut self.slot_pages[number] {
            garbage.reclaimer.add_first_tables(page, slot.position() % PAGE_SLOTS);
        }
    }

    /// Returns the content hash of a slot; 0 if it is empty.
    pub fn content_hash(&self, slot: Slot) -> u64 {
        self.page_of(slot).map_or(0, |page| page.standalone_hash(slot))
    }

    /// Returns the pieces of a slot's content: the changes since `earlier`, or everything.
    pub fn slot_pieces(&self, slot: Slot, earlier: Option<&Self>) -> SlotPieceProducer {
        match earlier {
            Some(earlier) => self.export(slot).changes_since(&earlier.export(slot), Index::ZERO, 0),
            None => self.export(slot).all_pieces(Index::ZERO),
        }
    }

    fn export(&self, slot: Slot) -> SlotExport {
        let table = self.page_of(slot).and_then(|page| page.standalone_table(slot));
        SlotExport::for_backup(slot, table.as_ref())
    }

    fn page_of(&self, slot: Slot) -> Option<&SlotPage> {
        self.slot_pages[Self::page_index_of_slot(slot)].as_deref()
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
    fn image_does_not_retain_the_values_beside_an_overwritten_one() {
        for size in [200, 240, 500, 1_000, 1_008, 20_464] {
            let mut writer = TestWriter::new();
            let write = |it: &mut TestWriter, n: u32| {
                it.call(&[b"SET", format!("{{one}}{n:11}").as_bytes(), &vec![7; size]]);
            };
            (0..90).for_each(|n| write(&mut writer, n));
            let mut view = writer.0.backup_view();
            (0..90).step_by(9).for_each(|n| write(&mut writer, n));
            view.measure_overwritten_bytes(&writer.0, 0..SNAPSHOT_PAGE_COUNT);
            let values = (view.overwritten_bytes() - 90 * 60) / size as u64;
            assert!((10..13).contains(&values), "{values} values of {size} bytes");
        }
    }

    #[test]
    fn snapshot_retains_only_what_it_has_yet_to_write() {
        type Write = fn(&mut TestWriter, u32, u8);
        let shapes: [Write; 5] = [
            |it, n, v| it.call(&[b"SET", format!("k{n}").as_bytes(), &[v; 200]]),
            |it, n, v| it.call(&[b"SET", format!("{{one}}{n}").as_bytes(), &[v; 200]]),
            |it, n, v| it.call(&[b"HSET", b"hash", &n.to_le_bytes(), &[v; 200]]),
            |it, n, v| it.call(&[b"ZADD", b"ranks", &[v], format!("{n:200}").as_bytes()]),
            |it, n, v| it.call(&[b"SETRANGE", b"text", (n * 2_000).to_string().as_bytes(), &[v]]),
        ];
        for (shape, write) in shapes.into_iter().enumerate() {
            let mut writer = TestWriter::new();
            (0..6_000).for_each(|n| write(&mut writer, n, b'1'));
            let whole = writer.0.snapshot().next_chunk(16 << 20).expect("there is a state");
            let (mut snapshot, mut written) = (writer.0.snapshot(), Vec::new());
            (0..6_000).for_each(|n| write(&mut writer, n, b'2'));
            while let Some(chunk) = snapshot.next_chunk(whole.len() / 9) {
                written.extend(chunk);
                snapshot.measure_overwritten_bytes(&writer.0, 0..SNAPSHOT_PAGE_COUNT);
                let kept = snapshot.overwritten_bytes() * 100 / writer.0.bytes();
                let left = (100 - written.len() * 100 / whole.len()) as u64;
                assert!(kept.abs_diff(left) <= 20, "shape {shape}: {kept} % for {left} %");
            }
            assert!(written == whole, "shape {shape}");
        }
    }

    #[test]
    fn a_view_releases_exactly_the_slots_below_a_given_one() {
        let (mut writer, mut garbage) = (TestWriter::new(), GarbageQueue::default());
        (0..5_000_u32).for_each(|n| writer.call(&[b"SET", &n.to_le_bytes(), b"v"]));
        let (whole, mut view) = (writer.0.backup_view(), writer.0.backup_view());
        let first = Slot::of_key(&77_u32.to_le_bytes());
        view.release_before(first, &mut garbage);
        for slot in Slot::all() {
            let hash = if slot < first { 0 } else { whole.content_hash(slot) };
            assert_eq!(view.content_hash(slot), hash, "{slot}");
        }
    }

    #[test]
    fn a_dropped_export_of_a_large_slot_is_freed_in_steps() {
        let (mut writer, key) = (TestWriter::new(), |n: u32| format!("{{one}}{n}").into_bytes());
        // The collection joins the queue while that frees the table.
        (0..300).for_each(|n| writer.call(&[b"HSET", &key(0), &key(n), &[7; 100]]));
        (1..7_000).for_each(|n| writer.call(&[b"SET", &key(n), b"old"]));
        let export = writer.0.export_slot(Slot::of_key(b"one")).expect("served");
        (0..7_000).for_each(|n| writer.call(&[b"SET", &key(n), b"new"]));
        drop(export);
        let steps = (0..100).take_while(|_| writer.0.free_dropped_keys(1_000)).count();
        assert_eq!((steps, writer.0.unfreed_key_count()), (6, 0));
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
