//! Checks random writes against `StoredLog::apply`, with restarts, recycled segments and rewritten entries.

use fastrand::Rng;
use sunstar_raft::{Doubt, HardState};

use super::*;

const LOG_COUNT: u32 = 6;
const WRITE_COUNT: usize = 700;

#[derive(Default)]
struct Model {
    expected_log: Option<StoredLog>,
    term: u64,
    snapshot_index: u64,
    last_index: u64,
    /// Whether the log's last `Record::Trim` has been written again since the storage was last opened.
    is_trim_record_rewritten: bool,
}

impl Model {
    /// Generates the records of one random log operation that a host could perform.
    fn step(&mut self, random: &mut Rng) -> Vec<Record> {
        let doubts = [None, Some(Doubt::Entries), Some(Doubt::Votes), Some(Doubt::Blank)];
        let doubt = Record::Doubt(doubts[random.usize(..doubts.len())]);
        if self.expected_log.is_none() {
            *self = Self { is_trim_record_rewritten: true, ..Self::default() };
            let start = [LOG_RESET_RECORD, Record::HardState(HardState::default()), doubt];
            return match random.usize(..=start.len()) {
                0 => vec![Record::Remove],
                count => start[..count].to_vec(),
            };
        }
        if !std::mem::replace(&mut self.is_trim_record_rewritten, true) {
            return vec![Record::Trim(Index(self.snapshot_index))];
        }
        match random.u32(..100) {
            0 => vec![Record::Remove],
            1 => {
                self.snapshot_index += random.u64(..20);
                self.last_index = self.snapshot_index;
                vec![Record::Reset { index: Index(self.snapshot_index), term: Term(self.term) }]
            }
            2..6 => vec![doubt],
            6..12 => {
                self.term += 1;
                let vote = random.bool().then(|| NodeId(random.u64(1..9)));
                vec![Record::HardState(HardState { term: Term(self.term), vote })]
            }
            12..24 => {
                self.snapshot_index = random.u64(self.snapshot_index..=self.last_index);
                vec![Record::Trim(Index(self.snapshot_index))]
            }
            24..36 => {
                (self.term, self.last_index) =
                    (self.term + 1, random.u64(self.snapshot_index..=self.last_index));
                self.append(random)
            }
            _ => self.append(random),
        }
    }

    fn append(&mut self, random: &mut Rng) -> Vec<Record> {
        let bytes_max = if random.u32(..150) == 0 { 30_000 } else { 300 };
        let first = self.last_index + 1;
        self.last_index += random.u64(1..5);
        (first..=self.last_index)
            .map(|it| entry(self.term, it, random.usize(..bytes_max)))
            .collect()
    }

    async fn assert_matches_storage(&self, storage: &DiskStorage, log: GroupId) {
        let mut found = read_log(storage, log).await;
        if let Some(StoredLog { entries, .. }) = &found {
            assert!(entries.is_sorted_by(|a, b| a.index.next() == b.index), "{log} has a gap");
            StoredLog::apply(&mut found, Record::Trim(Index(self.snapshot_index)));
        }
        assert_eq!(found, self.expected_log, "{log}");
    }
}

async fn run_writes(path: &Path, seed: u64, options: Options) {
    println!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    let mut models: BTreeMap<_, _> =
        (0..LOG_COUNT).map(|it| (GroupId(it), Model::default())).collect();
    let mut storage = DiskStorage::open_with(path, NODE, options).await.expect("it opens");
    for _ in 0..WRITE_COUNT {
        let mut records = Vec::new();
        for _ in 0..if random.u32(..100) == 0 { 200 } else { random.u32(1..4) } {
            // Each log is written half as often as the one before it.
            let log = GroupId(random.u32(..).trailing_zeros().min(LOG_COUNT - 1));
            let model = models.get_mut(&log).expect("a model");
            for record in model.step(&mut random) {
                StoredLog::apply(&mut model.expected_log, record.clone());
                records.push((log, record));
            }
        }
        storage.write(records).await.expect("the write succeeds");
        if random.u32(..40) > 0 {
            continue;
        }
        for (&log, model) in &models {
            model.assert_matches_storage(&storage, log).await;
        }
        if random.bool() {
            close_storage(storage).await;
        } else {
            drop(storage);
        }
        storage = DiskStorage::open_with(path, NODE, options).await.expect("it opens again");
        for (&log, model) in &mut models {
            model.is_trim_record_rewritten = false;
            model.assert_matches_storage(&storage, log).await;
        }
    }
    // Once the logs stop growing, segments that hold only obsolete entries must be released.
    for _ in 0..400 {
        write(&storage, GroupId(LOG_COUNT), [LOG_RESET_RECORD]).await;
    }
    close_storage(storage).await;
    let entries = models.values().flat_map(|it| &it.expected_log).flat_map(|it| &it.entries);
    let needed: usize = entries.map(Entry::cost).sum();
    let segments = count_segments(path);
    assert!(segments <= 12 + 3 * needed / (64 << 10), "{segments} segments for {needed} bytes");
}

#[test]
fn stored_logs_match_the_model() {
    run(run_writes(temp_dir().path(), 1, SMALL_SEGMENTS));
}

#[test]
fn logs_match_the_model_without_direct_io() {
    run(run_writes(temp_dir().path(), 2, Options { use_direct_io: false, ..SMALL_SEGMENTS }));
}

/// Syncs are free on tmpfs, so this test runs most of the seeds.
#[test]
fn logs_match_the_model_on_tmpfs() {
    for seed in 22..26 {
        run(run_writes(tempfile::tempdir_in("/dev/shm").unwrap().path(), seed, SMALL_SEGMENTS));
    }
}
