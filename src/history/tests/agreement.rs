//! Tests thousands of random histories: valid as generated, and invalid once mutated. The checks must agree with each
//! other and with a brute-force search.

use sunstar_base::Time;

use crate::specification::ExpectedResult;
use crate::{
    Answer, CheckReport, HistoryParams, Outcome, Record, RecordsByKey, Status, check,
    check_appends, check_counters, check_order, check_replay, generate, search_for_linearization,
};

const SEARCH_STEPS: u64 = 200_000;

fn random_params(seed: u64) -> HistoryParams {
    let mut random = fastrand::Rng::with_seed(seed);
    HistoryParams {
        operation_count: random.usize(5..120),
        key_count: random.u64(1..9),
        client_count: random.u64(1..8),
        group_count: random.u32(1..3),
        distinct_values: random.u32(..4),
        unknown_per_mille: if random.bool() { 0 } else { random.u32(..300) },
        rejected_per_mille: random.u32(..100),
        seed,
    }
}

#[test]
fn generated_histories_pass_all_checks() {
    let mut undecided = Vec::new();
    for seed in 0..3_000 {
        let records = generate(&random_params(seed));
        for finding in run_checks(&records) {
            let passes = finding.contradictions.is_empty();
            assert!(passes, "seed {seed}: {finding}\n{}", render(&records));
            if finding.undecided_answers > 0 {
                undecided.push((seed, finding.name));
            }
        }
    }
    assert!(undecided.len() < 10, "not wholly decided: {undecided:?}");
}

/// Runs all history checkers, with a low step limit for the linearizability search.
fn run_checks(records: &[Record]) -> [CheckReport; 5] {
    let keys = RecordsByKey::from_records(records);
    [
        check_order(&keys),
        check_replay(&keys),
        search_for_linearization(&keys, SEARCH_STEPS),
        check_appends(&keys),
        check_counters(&keys),
    ]
}

/// A mutated answer may still be valid, such as a length that an unknown append explains. The checks must be consistent
/// with each other, and must detect most mutations.
#[test]
fn changed_answers_are_found_and_the_checks_agree() {
    let (mut changed, mut found, mut undecided) = (0, 0, Vec::new());
    for seed in 0..6_000 {
        let mut records = generate(&random_params(seed));
        let mut random = fastrand::Rng::with_seed(!seed);
        if !corrupt_answer(&mut records, &mut random) {
            continue;
        }
        changed += 1;
        let keys = RecordsByKey::from_records(&records);
        let (order, replay) = (check_order(&keys), check_replay(&keys));
        let search = search_for_linearization(&keys, SEARCH_STEPS);
        if replay.undecided_answers > 0 || !search.unfinished_keys.is_empty() {
            undecided.push(seed);
            continue;
        }
        let placed_right = order.is_clean() && replay.is_clean();
        assert!(search.is_clean() || !placed_right, "seed {seed}: {search}\n{}", render(&records));
        found += u32::from(!search.is_clean());
        for oracle in [check_appends(&keys), check_counters(&keys)] {
            assert!(oracle.is_clean() || !search.is_clean(), "seed {seed}: {oracle}");
        }
    }
    assert!(undecided.len() < 10, "not wholly decided: {undecided:?}");
    assert!(changed > 5_000 && found * 10 > changed * 8, "{found} of {changed} found");
}

/// With one client and no unknown outcomes only one order is possible, so the checks must agree.
#[test]
fn replay_and_search_agree_on_sequential_histories() {
    let mut found = 0;
    for seed in 0..3_000 {
        let params = HistoryParams { client_count: 1, unknown_per_mille: 0, ..random_params(seed) };
        let mut records = generate(&params);
        let mut random = fastrand::Rng::with_seed(!seed);
        for _ in 0..random.u32(..2) {
            corrupt_answer(&mut records, &mut random);
        }
        // Separate the timestamps, because a command may end at the same time as the next one starts.
        for (record, turn) in records.iter_mut().zip(1_u64..) {
            record.invoked = Time(turn * 10);
            record.completed = Time(turn * 10 + 5);
        }
        let keys = RecordsByKey::from_records(&records);
        let (replay, search) = (check_replay(&keys), search_for_linearization(&keys, SEARCH_STEPS));
        assert_eq!(replay.is_clean(), search.is_clean(), "seed {seed}: {replay}\n{search}");
        found += u32::from(!search.is_clean());
    }
    assert!(found > 1_000, "{found} found");
}

#[test]
fn swapped_log_positions_are_detected() {
    let (mut changed, mut found) = (0, 0);
    for seed in 0..2_000 {
        let params = HistoryParams { unknown_per_mille: 0, group_count: 1, ..random_params(seed) };
        let mut records = generate(&params);
        let mut random = fastrand::Rng::with_seed(!seed);
        let answered: Vec<usize> =
            (0..records.len()).filter(|&at| records[at].answer().is_some()).collect();
        if answered.len() < 8 {
            continue;
        }
        // Swap the log positions of two commands that did not overlap in time.
        let first = answered[random.usize(..answered.len() / 2)];
        let second = answered[answered.len() - 1];
        let [one, other] = [first, second].map(|at| records[at].answer().expect("answered").place);
        if !records[first].precedes(&records[second]) || one.index == other.index {
            continue;
        }
        answer_mut(&mut records[first]).place = other;
        answer_mut(&mut records[second]).place = one;
        changed += 1;
        found += u32::from(!check_order(&RecordsByKey::from_records(&records)).is_clean());
    }
    assert!(changed > 1_000);
    assert_eq!(changed, found);
}

/// Compares the search and the replay with brute force, on histories of a few commands.
#[test]
fn checks_agree_with_brute_force() {
    let (mut right, mut wrong, mut misplaced) = (0, 0, 0);
    for seed in 0..6_000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let params = HistoryParams {
            operation_count: random.usize(2..8),
            key_count: 4,
            client_count: random.u64(2..5),
            group_count: 1,
            distinct_values: random.u32(..3),
            unknown_per_mille: 300,
            rejected_per_mille: 0,
            seed,
        };
        let mut records = generate(&params);
        // Sometimes move all records to one key, which makes most of these histories invalid.
        let mix = random.bool();
        for record in records.iter_mut().filter(|_| mix) {
            record.key = b"key-0".to_vec();
        }
        if random.bool() {
            corrupt_answer(&mut records, &mut random);
        }
        let keys = RecordsByKey::from_records(&records);
        let (mut any_order, mut placed_order) = (true, true);
        for (_, records) in keys.iter() {
            let search = |checks_log_order| BruteForceOrderSearch { records, checks_log_order };
            any_order &= search(false).has_valid_order();
            placed_order &= search(true).has_valid_order();
        }
        let (replay, search) = (check_replay(&keys), search_for_linearization(&keys, SEARCH_STEPS));
        assert_eq!(search.is_clean(), any_order, "seed {seed}: {search}\n{}", render(&records));
        if check_order(&keys).is_clean() {
            let text = || format!("seed {seed}: {replay}\n{}", render(&records));
            assert_eq!(replay.is_clean(), placed_order, "{}", text());
            misplaced += u32::from(any_order && !placed_order);
        }
        right += u32::from(any_order);
        wrong += u32::from(!any_order);
    }
    assert!(right > 1_000 && wrong > 1_000 && misplaced > 50, "{right} {wrong} {misplaced}");
}

/// Tries every order of one key's commands that agrees with real time and, optionally, with their log positions.
struct BruteForceOrderSearch<'a> {
    records: &'a [&'a Record],
    checks_log_order: bool,
}

impl BruteForceOrderSearch<'_> {
    fn has_valid_order(&self) -> bool {
        self.can_linearize_rest(&mut Vec::new(), None)
    }

    fn can_linearize_rest(&self, done: &mut Vec<usize>, held: Option<&[u8]>) -> bool {
        let is_left = |at: &usize| !done.contains(at);
        let left: Vec<usize> = (0..self.records.len()).filter(is_left).collect();
        if left.iter().all(|&at| self.records[at].answer().is_none()) {
            return true;
        }
        left.iter().any(|&at| {
            let record = self.records[at];
            let may_be_next = left.iter().all(|&other| !self.records[other].precedes(record));
            let is_void = record.answer().is_none() && !record.is_open();
            if is_void
                || !may_be_next
                || self.checks_log_order && !self.respects_log_order(done, &left, at)
            {
                return false;
            }
            let execution = ExpectedResult::compute(&record.operation, held);
            let agrees = |answer| execution.matches(&record.operation, held, answer);
            if !record.answer().is_none_or(agrees) {
                return false;
            }
            let mut after = held.map(<[u8]>::to_vec);
            execution.change.apply(&mut after);
            done.push(at);
            let exists = self.can_linearize_rest(done, after.as_deref());
            done.pop();
            exists
        })
    }

    /// Whether record `at` may run next: it has the lowest log position left, and no write of unknown outcome would end
    /// up between two commands that are adjacent in the log.
    fn respects_log_order(&self, done: &[usize], left: &[usize], at: usize) -> bool {
        let rank = |at: usize| {
            let record = self.records[at];
            let place = record.answer()?.place;
            let position = if record.operation.is_read() { 1 << 40 } else { place.position.into() };
            Some((place.index.0, position))
        };
        let Some(this) = rank(at) else { return true };
        let is_first = left.iter().filter_map(|&other| rank(other)).all(|other| this <= other);
        let last = done.iter().rev().find_map(|&other| rank(other));
        let is_behind_open = done.last().is_some_and(|&last| rank(last).is_none());
        let touches = last
            .is_some_and(|(index, position): (u64, u64)| index == this.0 && this.1 - position <= 1);
        is_first && !(is_behind_open && touches)
    }
}

/// Mutates one random answer that reveals something about its key. Returns whether there was one.
fn corrupt_answer(records: &mut [Record], random: &mut fastrand::Rng) -> bool {
    let is_informative = |record: &Record| {
        let answer = record.answer()?;
        let is_blind_write = matches!(record.operation, crate::Operation::Put { .. });
        (!is_blind_write && answer.status != Status::CompareFailed).then_some(())
    };
    let candidates: Vec<usize> =
        (0..records.len()).filter(|&at| is_informative(&records[at]).is_some()).collect();
    if candidates.is_empty() {
        return false;
    }
    let record = &mut records[candidates[random.usize(..candidates.len())]];
    let is_read = record.operation.is_read();
    let answer = answer_mut(record);
    match (answer.status, &mut answer.value) {
        (Status::Done, Some(value)) if value.is_empty() || random.bool() => value.push(b'!'),
        (Status::Done, Some(value)) => {
            value.pop();
        }
        (Status::Done, None) if answer.number == 0 => answer.status = Status::CompareFailed,
        (Status::Done, None) => answer.number += if random.bool() { 1 } else { -1 },
        (Status::NotFound, _) if is_read => {
            answer.status = Status::Done;
            answer.value = Some(b"ghost".to_vec());
        }
        (Status::NotFound, _) => (answer.status, answer.number) = (Status::Done, 1),
        _ => (answer.status, answer.number) = (Status::Done, 77),
    }
    true
}

fn answer_mut(record: &mut Record) -> &mut Answer {
    match &mut record.outcome {
        Outcome::Applied(answer) => answer,
        other => panic!("not answered: {other:?}"),
    }
}

fn render(records: &[Record]) -> String {
    let lines: Vec<String> = records.iter().map(Record::to_string).collect();
    lines.join("\n")
}

/// Benchmarks rely on generated histories being reproducible and fully checked.
#[test]
fn equal_seeds_make_equal_histories() {
    assert_eq!(generate(&random_params(5)), generate(&random_params(5)));
    let findings: Vec<CheckReport> = check(&generate(&random_params(5)));
    assert!(findings[1].checked > 0 && findings[2].checked == findings[1].checked);
}
