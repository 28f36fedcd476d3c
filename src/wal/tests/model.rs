//! Runs random operations on a log and a simple model. After each power loss, the log must equal the model at some
//! batch between the last one acknowledged and the last one issued.

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;

use super::builder::build_log;
use super::*;
use crate::SegmentReadRange;
use crate::record::{GroupRecord, Record};

const GROUP_COUNT: u32 = 4;
const SEGMENT_BLOCKS: u64 = 16;
/// The limit on segment files. Exceeding it means that segments are not being recycled.
const FILES_MAX: usize = 40;

type Entries = BTreeMap<Index, EntryRecord>;

#[derive(Clone, Debug, Default)]
struct ExpectedGroup {
    hard_state: Option<HardStateRecord>,
    last_reset: Option<SnapshotPosition>,
    has_left_node: bool,
    /// Whether the group has ever left the node, which drops its acknowledged entries.
    has_lost_entries: bool,
    entries: Entries,
}

type ExpectedGroups = BTreeMap<GroupId, ExpectedGroup>;

impl ExpectedGroup {
    fn apply(&mut self, record: &Record) {
        match record {
            Record::HardState(state, _) => self.hard_state = Some(*state),
            Record::Entry(entry) => {
                self.entries.split_off(&entry.index);
                self.entries.insert(entry.index, entry.clone());
            }
            Record::Reset(mark) => {
                self.last_reset = Some(*mark);
                self.has_left_node = false;
                self.entries.clear();
            }
            Record::GroupRetired => {
                self.last_reset = None;
                (self.has_left_node, self.has_lost_entries) = (true, true);
                self.entries.clear();
            }
            Record::EntryCopy(_) => {}
            Record::RepeatedReset(_) | Record::DataLoss(..) | Record::LossRepaired => {
                unreachable!("never staged")
            }
        }
    }

    fn last_index(&self) -> Index {
        let mark = self.last_reset.map_or(Index::ZERO, |mark| mark.index);
        self.entries.last_key_value().map_or(mark, |(&index, _)| index)
    }
}

/// One log, its disk, and the model of both.
struct ModelTest {
    rng: Rng,
    config: LogConfig,
    log: Log,
    disk: Disk,
    /// The records that are staged in the log but not yet sealed into a batch.
    staged_records: VecDeque<GroupRecord>,
    /// The expected state after all staged records.
    latest_state: ExpectedGroups,
    /// The expected state after each batch, starting with the last durable one.
    states_by_batch: VecDeque<(BatchNumber, ExpectedGroups)>,
    /// The last index that each group's snapshot covers. Snapshots are always durable here.
    snapshot_indices: BTreeMap<GroupId, Index>,
    /// A counter that makes each generated entry unique.
    entry_counter: u64,
    entries_read: usize,
}

impl ModelTest {
    fn new(seed: u64) -> Self {
        let config = test_config(SEGMENT_BLOCKS);
        let mut world = Self {
            rng: Rng::with_seed(seed),
            config,
            log: Log::new(config),
            disk: Disk::default(),
            staged_records: VecDeque::new(),
            latest_state: ExpectedGroups::default(),
            states_by_batch: [(BatchNumber(0), ExpectedGroups::default())].into(),
            snapshot_indices: BTreeMap::new(),
            entry_counter: 0,
            entries_read: 0,
        };
        world.create_segments();
        world
    }

    /// Runs `steps` random operations on a new log, and makes all its records durable.
    fn from_random_flushed_log(seed: u64, steps: usize) -> Self {
        let mut world = Self::new(seed);
        (0..steps).for_each(|_| world.run_random_operation());
        world.flush_all();
        world
    }

    fn create_segments(&mut self) {
        self.disk.create_segments(&mut self.log, self.config.segment_bytes);
        assert!(self.disk.files.len() <= FILES_MAX, "segments are not recycled");
    }

    fn run_random_operation(&mut self) {
        match self.rng.u32(0..100) {
            0..45 => self.stage_entries(),
            45..50 => self.stage_hard_state(),
            50..52 => self.install_random_snapshot(),
            52..53 => self.stage_group_removal(),
            53..70 => self.seal_batch(),
            70..85 => self.complete_one_write(),
            85..88 => self.complete_all_writes(),
            88..90 => self.seal_closing_batch(),
            90..93 => self.trim(),
            93..95 => self.rewrite_oldest_entries(),
            95..97 => self.check_read_back(),
            97..99 => self.create_segments(),
            _ => self.crash(),
        }
    }

    fn random_group(&mut self) -> GroupId {
        GroupId(self.rng.u32(0..GROUP_COUNT))
    }

    fn snapshot_index(&self, group: GroupId) -> Index {
        self.snapshot_indices.get(&group).copied().unwrap_or_default()
    }

    fn stage_record(&mut self, group: GroupId, record: Record) {
        self.latest_state.entry(group).or_default().apply(&record);
        match record.clone() {
            Record::HardState(state, _) => self.log.stage_hard_state(group, state),
            Record::Entry(entry) => self.log.stage_entry(group, entry),
            Record::EntryCopy(entry) => self.log.stage_entry_copy(group, entry),
            Record::Reset(mark) => self.log.stage_reset(group, mark),
            Record::GroupRetired => self.log.stage_group_retirement(group),
            Record::RepeatedReset(_) | Record::DataLoss(..) | Record::LossRepaired => {
                unreachable!("never staged")
            }
        }
        self.staged_records.push_back(GroupRecord { group, record });
    }

    fn stage_entries(&mut self) {
        let group = self.random_group();
        if self.latest_state.get(&group).is_some_and(|latest| latest.has_left_node) {
            self.install_snapshot(group, self.snapshot_index(group).next());
        }
        let last = self.latest_state.get(&group).map_or(Index::ZERO, ExpectedGroup::last_index);
        let floor = self.snapshot_index(group).next().0;
        let replaces = self.rng.u32(0..8) == 0 && floor <= last.0;
        let first = if replaces { self.rng.u64(floor..=last.0) } else { last.next().0 };
        for index in first..first + self.rng.u64(1..4) {
            let entry = self.random_entry(Index(index));
            self.stage_record(group, Record::Entry(entry));
        }
    }

    fn random_entry(&mut self, index: Index) -> EntryRecord {
        self.entry_counter += 1;
        let length = if self.rng.u32(0..20) == 0 { 20_000 } else { 600 };
        let payload: Vec<u8> = (0..self.rng.usize(0..length)).map(|_| self.rng.u8(..)).collect();
        let (term, timestamp) = (Term(self.entry_counter), WallTime(self.rng.u64(..)));
        let payload = Bytes::copy_of(&payload);
        EntryRecord { term, index, timestamp, kind: self.rng.u8(..), payload }
    }

    fn stage_hard_state(&mut self) {
        self.entry_counter += 1;
        let vote = self.rng.bool().then(|| NodeId(self.rng.u64(1..=3)));
        let state = HardStateRecord { term: Term(self.entry_counter), vote };
        let group = self.random_group();
        self.stage_record(group, Record::HardState(state, None));
    }

    fn install_random_snapshot(&mut self) {
        let group = self.random_group();
        let ahead = Index(self.snapshot_index(group).0 + self.rng.u64(1..20));
        self.install_snapshot(group, ahead);
    }

    fn stage_group_removal(&mut self) {
        let group = self.random_group();
        self.stage_record(group, Record::GroupRetired);
    }

    /// Simulates installing a durable snapshot at `index`, which resets the group's log.
    fn install_snapshot(&mut self, group: GroupId, index: Index) {
        self.entry_counter += 1;
        self.snapshot_indices.insert(group, index);
        self.log.trim(group, index);
        let position = SnapshotPosition { index, term: Term(self.entry_counter) };
        self.stage_record(group, Record::Reset(position));
    }

    fn seal_batch(&mut self) {
        let mut writes = Vec::new();
        let before = self.log.durable_batch();
        let number = self.log.seal_batch(&mut writes);
        self.add_expected_batch_states(&writes);
        if let Some(number) = number {
            let mut state = self.states_by_batch.back().expect("never empty").1.clone();
            let mut bytes: usize = self.staged_records.iter().map(GroupRecord::encoded_len).sum();
            while bytes > self.log.staged_bytes() {
                let record = self.staged_records.pop_front().expect("as many as bytes");
                bytes -= record.encoded_len();
                state.entry(record.group).or_default().apply(&record.record);
            }
            assert_eq!(bytes, self.log.staged_bytes());
            let last = self.states_by_batch.back_mut().expect("never empty");
            assert_eq!(last.0, number);
            last.1 = state;
        }
        assert_eq!(self.log.durable_batch(), before);
        self.disk.pending_writes.extend(writes);
    }

    fn seal_closing_batch(&mut self) {
        let mut writes = Vec::new();
        self.log.seal_closing_batch(&mut writes);
        self.add_expected_batch_states(&writes);
        self.disk.pending_writes.extend(writes);
    }

    /// Gives each written batch a copy of the model's last state. `seal_batch` then applies the batch's records to it.
    fn add_expected_batch_states(&mut self, writes: &[SegmentWrite]) {
        for write in writes {
            let (number, state) = self.states_by_batch.back().expect("never empty").clone();
            assert_eq!(write.id.0, number.next().0);
            self.states_by_batch.push_back((number.next(), state));
        }
    }

    fn complete_one_write(&mut self) {
        if !self.disk.pending_writes.is_empty() {
            let position = self.rng.usize(0..self.disk.pending_writes.len());
            let write = self.disk.complete_write(position);
            let durable = self.log.write_completed(write);
            self.states_by_batch.retain(|(number, _)| *number >= durable);
            assert_eq!(self.states_by_batch[0].0, durable);
        }
        assert_eq!(self.disk.pending_writes.len(), self.log.in_flight());
    }

    fn complete_all_writes(&mut self) {
        while !self.disk.pending_writes.is_empty() {
            self.complete_one_write();
        }
    }

    /// Simulates snapshots of committed entries, i.e. those that are durable and will never be replaced.
    fn trim(&mut self) {
        let mut groups = vec![self.random_group()];
        if self.rng.bool() {
            let mut holders = Vec::new();
            self.log.groups_pinning_oldest(&mut holders);
            groups = holders.iter().map(|holder| holder.group).collect();
        }
        for group in groups {
            if let Some(index) = self.committed_index(group) {
                self.snapshot_indices.insert(group, index);
                self.log.trim(group, index);
            }
        }
    }

    /// Rewrites entries that pin the oldest segment, except those that have been replaced.
    fn rewrite_oldest_entries(&mut self) {
        let mut from = BatchNumber(0);
        for _ in 0..self.rng.u32(1..4) {
            let bytes_max = self.rng.usize(0..50_000);
            let Some(span) = self.log.begin_rewrite_read(from, bytes_max) else { break };
            for (group, entry) in self.decode_span(&span) {
                let latest =
                    self.latest_state.get(&group).and_then(|g| g.entries.get(&entry.index));
                if latest == Some(&entry) {
                    self.stage_record(group, Record::EntryCopy(entry));
                }
            }
            from = span.last_batch().next();
            self.log.end_read(&span);
        }
    }

    fn decode_span(&self, span: &SegmentReadRange) -> Vec<(GroupId, EntryRecord)> {
        let start = usize::try_from(span.offset).expect("within memory");
        let bytes = &self.disk.files[&span.segment][start..start + span.length];
        span.decode(bytes).expect("undamaged")
    }

    /// Reads entries back and checks them, sometimes from a segment that is about to be released.
    fn check_read_back(&mut self) {
        let group = self.random_group();
        let sealed = &self.states_by_batch.back().expect("never empty").1;
        let Some(entries) = sealed.get(&group).map(|group| group.entries.clone()) else { return };
        let from = self.log.first_stored_index(group).map_or(1, |first| first.0);
        let last = entries.last_key_value().map_or(from, |(last, _)| last.0.max(from));
        let from = Index(self.rng.u64(from..=last));
        let bytes_max = self.rng.usize(0..100_000);
        if let Some(span) = self.log.begin_read(group, from, bytes_max) {
            let found = self.decode_span(&span);
            let upto = Index(from.0 + found.len() as u64);
            let expected = entries.range(from..upto).map(|(_, entry)| entry);
            assert!(found.iter().map(|(_, entry)| entry).eq(expected), "{group} from {from}");
            assert!(found.iter().all(|(its, _)| *its == group));
            self.log.end_read(&span);
            self.entries_read += found.len();
        }
    }

    /// Returns the last entry that is present in every state that recovery could yield.
    fn committed_index(&self, group: GroupId) -> Option<Index> {
        let durable = &self.states_by_batch[0].1.get(&group)?.entries;
        let all =
            || self.states_by_batch.iter().map(|(_, state)| state).chain([&self.latest_state]);
        let everywhere = |index: &Index, entry: &EntryRecord| {
            all().all(|state| state[&group].entries.get(index) == Some(entry))
        };
        let mut entries = durable.range(self.snapshot_index(group).next()..);
        entries.rfind(|(index, entry)| everywhere(index, entry)).map(|(&index, _)| index)
    }

    fn crash(&mut self) {
        let odds = self.rng.u32(0..=4);
        // Write an up-to-date end mark, which must not make recovery mistake a torn write for damage.
        if self.entry_counter.is_multiple_of(2) {
            self.disk.write_end_mark(self.config, self.log.last_durable_data_batch());
        }
        let rng = &mut self.rng;
        self.disk.lose_power(|| rng.u32(0..4) < odds);
        self.restart();
    }

    /// Recovers the log, compares it with the model, and resumes it.
    fn restart(&mut self) {
        let recovered = self.disk.recover(&self.config).expect("nothing was damaged");
        let end = recovered.log_state.last_batch;
        let acknowledged = self.log.durable_batch();
        let position = self.states_by_batch.iter().position(|(number, _)| *number == end);
        let position = position.unwrap_or_else(|| panic!("{end} after {acknowledged}"));
        let state = self.states_by_batch.swap_remove_back(position).expect("just found").1;
        self.verify(&recovered.groups, &state);

        self.config.salt_seed += 1;
        self.log = Log::resume(self.config, recovered.log_state);
        assert_eq!(self.log.durable_batch(), end);
        self.staged_records.clear();
        self.latest_state = state.clone();
        self.states_by_batch = [(end, state)].into();
        for (group, index) in self.snapshot_indices.clone() {
            self.log.trim(group, index);
            if index > self.latest_state.entry(group).or_default().last_index() {
                self.install_snapshot(group, index);
            }
        }
        self.create_segments();
    }

    fn verify(&self, found: &BTreeMap<GroupId, RecoveredGroup>, expected: &ExpectedGroups) {
        for (&group, expected) in expected {
            let found = found.get(&group).cloned().unwrap_or_default();
            assert_eq!(found.hard_state, expected.hard_state, "{group}");
            assert_eq!(found.last_reset, expected.last_reset, "{group}");
            assert_eq!(found.is_retired, expected.has_left_node, "{group}");
            assert_eq!(found.data_loss.is_some(), expected.has_lost_entries, "{group}");
            // The log may still hold entries that the snapshot covers, or may end before the snapshot's index.
            let needed = self.snapshot_index(group).next();
            let first = found.entries.first().map_or(needed, |entry| entry.index.min(needed));
            let entries: Vec<_> = expected.entries.range(first..).map(|(_, entry)| entry).collect();
            assert!(found.entries.iter().eq(entries.iter().copied()), "{group}: {found:?}");
        }
        assert!(found.keys().all(|group| expected.contains_key(group)));
    }

    /// Makes all records durable, and writes the final empty batch that confirms their durability.
    fn flush_all(&mut self) {
        while self.log.has_staged() || self.log.needs_closing_batch() || self.log.in_flight() > 0 {
            self.seal_batch();
            self.complete_all_writes();
            self.create_segments();
            self.seal_closing_batch();
        }
    }
}

#[test]
fn the_log_matches_the_model_after_every_crash() {
    let mut entries_read = 0;
    for seed in 0..60 {
        let mut world = ModelTest::from_random_flushed_log(seed, 1500);
        world.restart();
        entries_read += world.entries_read;
    }
    assert!(entries_read > 1_000, "{entries_read} entries read back");
}

/// Repeatedly crashes a new log early, so that any subset of its first writes survives.
#[test]
fn a_new_log_matches_the_model_after_early_crashes() {
    for seed in 0..400 {
        let mut world = ModelTest::new(seed);
        for _ in 0..6 {
            for _ in 0..world.rng.u32(1..40) {
                world.run_random_operation();
            }
            world.crash();
        }
    }
}

#[test]
fn a_rebuilt_log_matches_the_model() {
    for seed in 200..220 {
        let mut world = ModelTest::from_random_flushed_log(seed, 1000);
        let found = world.disk.recover(&world.config).expect("nothing was damaged").groups;
        let config = test_config(world.rng.u64(16..64));
        let rebuilt = build_log(config, &found).recover(&config).expect("an undamaged log").groups;
        assert_eq!(rebuilt, found);
        world.verify(&rebuilt, &world.latest_state);
    }
}

#[test]
fn damage_to_a_flushed_log_is_harmless_or_reported() {
    for seed in 100..110 {
        let mut world = ModelTest::from_random_flushed_log(seed, 600);
        let (mut reported, mut harmless) = (0, 0);
        for _ in 0..300 {
            let mut disk = world.disk.clone();
            let file = world.rng.usize(0..disk.files.len());
            let bytes = disk.files.values_mut().nth(file).expect("a position within");
            let position = world.rng.usize(0..bytes.len());
            bytes[position] ^= 1 << world.rng.u32(0..8);
            match disk.recover(&world.config) {
                Err(_) => reported += 1,
                Ok(found) if !found.damage.is_empty() => reported += 1,
                Ok(found) => {
                    println!("seed {seed}, file {file}, byte {position}");
                    world.verify(&found.groups, &world.latest_state);
                    harmless += 1;
                }
            }
        }
        assert!(reported > 0 && harmless > 0, "{reported} {harmless}");
    }
}
