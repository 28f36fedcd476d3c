//! Fuzzes the parser of client histories, and the checks on them.

use sunstar::history::{
    History, HistoryParams, Outcome, Place, RecordsByKey, Writer, check_appends, check_counters,
    check_order, check_replay, generate, search_for_linearization,
};

/// Checks that a readable history round-trips, and that the checks terminate.
pub(super) fn read(input: &[u8]) {
    let Ok(mut history) = History::read(input) else { return };
    // The writer omits an unknown log position, whatever its other fields hold.
    for record in &mut history.records {
        if let Outcome::Applied(answer) = &mut record.outcome
            && !answer.place.is_known()
        {
            answer.place = Place::default();
        }
    }
    let again = History::read(written(&history).as_slice()).expect("of our own writing");
    assert_eq!(again, history);
    let keys = RecordsByKey::from_records(&history.records);
    let replay = check_replay(&keys);
    let search = search_for_linearization(&keys, 2_000);
    let order = check_order(&keys);
    for finding in [check_appends(&keys), check_counters(&keys)] {
        let _ = finding.to_string();
    }
    // If the recorded log positions give a valid order, the search must find one too.
    let decided = replay.undecided_answers == 0 && search.unfinished_keys.is_empty();
    if decided && order.is_clean() && replay.is_clean() {
        assert!(search.is_clean(), "{search}");
    }
}

fn written(history: &History) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), &history.clock_id).expect("memory");
    for record in &history.records {
        writer.write(record).expect("memory");
    }
    writer.finish().expect("memory")
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let shape = |seed| HistoryParams {
        operation_count: 12,
        key_count: 3,
        client_count: 3,
        group_count: 1,
        distinct_values: 2,
        unknown_per_mille: 100,
        rejected_per_mille: 50,
        seed,
    };
    let history =
        |seed| History { clock_id: "virtual".to_owned(), records: generate(&shape(seed)) };
    (0..6).map(|seed| written(&history(seed))).collect()
}
