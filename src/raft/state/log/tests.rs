use sunstar_base::Bytes;

use super::*;
use crate::EntryKind;

/// Builds a log with a snapshot at `base`, followed by one entry for each term in `terms`.
fn log_with_terms(base: u64, terms: &[u64]) -> Log {
    let snapshot = snapshot_at(base, terms.first().copied().unwrap_or(1).min(1));
    let entries = (1..).zip(terms).map(|(offset, &term)| entry(base + offset, term, "x"));
    Log::new(snapshot, entries.collect())
}

fn snapshot_at(index: u64, term: u64) -> SnapshotMeta {
    SnapshotMeta { index: Index(index), term: Term(term), ..SnapshotMeta::default() }
}

fn entry(index: u64, term: u64, payload: &str) -> Entry {
    let (kind, payload) = (EntryKind::Command, Bytes::copy_of(payload.as_bytes()));
    Entry { term: Term(term), index: Index(index), timestamp: WallTime(0), kind, payload }
}

fn entry_indexes(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.index.0).collect()
}

#[test]
fn terms_are_known_from_the_base_to_the_end() {
    let log = log_with_terms(10, &[1, 1, 3]);
    let terms: Vec<_> = (9..15).map(|index| log.term_at(Index(index))).collect();
    let expected = [None, Some(1), Some(1), Some(1), Some(3), None];
    assert_eq!(terms, expected.map(|term| term.map(Term)));
    assert_eq!((log.first_index_in_memory(), log.last_index()), (Index(11), Index(13)));
}

#[test]
fn last_possible_match_agrees_with_a_linear_search() {
    let log = log_with_terms(10, &[1, 1, 3, 3, 5]);
    for index in 8..20 {
        for term in 0..7 {
            let may_match = |at| log.term_at(Index(at)).is_some_and(|found| found <= Term(term));
            let searched = (10..=index.min(15)).rev().find(|&at| may_match(at));
            let expected = if index <= 10 { index } else { searched.unwrap_or(10) };
            let found = log.last_possible_match(Index(index), Term(term));
            assert_eq!(found, Index(expected), "index {index}, term {term}");
        }
    }
}

#[test]
fn a_read_is_bounded_but_never_empty() {
    let log = log_with_terms(0, &[1; 5]);
    let entry_cost = ENTRY_OVERHEAD_BYTES + 1;
    let mut entries = Vec::new();
    assert_eq!(log.read_entries(Index(2), 0, 0, &mut entries), entry_cost);
    assert_eq!(entry_indexes(&entries), [2]);
    let bytes_read = log.read_entries(Index(3), entry_cost - 1, 9, &mut entries);
    assert_eq!(bytes_read, 0, "it is not empty any more");
    assert_eq!(log.read_entries(Index(3), usize::MAX, 1, &mut entries), 0, "one is enough");
    assert_eq!(log.read_entries(Index(3), 2 * entry_cost, 9, &mut entries), 2 * entry_cost);
    assert_eq!(entry_indexes(&entries), [2, 3, 4]);
    entries.clear();
    assert_eq!(log.read_entries(Index(2), usize::MAX, 3, &mut entries), 3 * entry_cost);
    assert_eq!(log.read_entries(Index(6), usize::MAX, 9, &mut Vec::new()), 0);
}

#[test]
fn each_committed_entry_is_emitted_once() {
    let mut log = log_with_terms(3, &[1, 1, 2]);
    let mut output = Output::default();
    let uncommitted = [5, 4, 6].map(|index| {
        log.commit_to(Index(index));
        log.emit_committed(usize::MAX, &mut output);
        log.uncommitted_bytes()
    });
    assert_eq!(uncommitted, [1, 1, 0]);
    assert_eq!(entry_indexes(&output.committed), [4, 5, 6]);
}

#[test]
fn unapplied_entries_are_bounded_in_bytes() {
    let mut log = log_with_terms(0, &[1; 5]);
    let two = 2 * (ENTRY_OVERHEAD_BYTES + 1);
    let mut output = Output::default();
    log.commit_to(Index(5));
    let mut emit = |log: &mut Log, bytes_max| {
        log.emit_committed(bytes_max, &mut output);
        log.check_invariants();
        entry_indexes(&std::mem::take(&mut output.committed))
    };
    assert_eq!(emit(&mut log, two), [1, 2]);
    assert_eq!(emit(&mut log, two), [0; 0], "nothing is applied yet");
    assert!(log.advance_applied(Index(1)) && !log.advance_applied(Index(1)));
    assert_eq!(emit(&mut log, two), [3]);
    assert_eq!(emit(&mut log, 0), [0; 0]);
    assert!(log.advance_applied(Index(3)));
    assert_eq!(emit(&mut log, 0), [4], "one at least");
    assert!(!log.advance_applied(Index(2)), "an old completion is no news");
}

#[test]
#[should_panic(expected = "applied 3, but handed out only up to 2")]
fn applying_an_entry_that_was_not_emitted_panics() {
    let mut log = log_with_terms(0, &[1; 3]);
    log.commit_to(Index(2));
    log.emit_committed(usize::MAX, &mut Output::default());
    log.advance_applied(Index(3));
}

/// Commits and applies the log up to `index`.
fn commit_and_apply_up_to(log: &mut Log, index: u64) {
    log.commit_to(Index(index));
    log.emit_committed(usize::MAX, &mut Output::default());
    log.advance_applied(Index(index));
}

#[test]
fn compaction_keeps_the_requested_entries() {
    let mut log = log_with_terms(0, &[1, 1, 2, 2]);
    commit_and_apply_up_to(&mut log, 3);
    log.compact(snapshot_at(3, 2), Index(2));
    assert_eq!((log.base_index(), log.term_at(Index(1))), (Index(1), Some(Term(1))));
    // Compacting again at an earlier index restores no entries.
    log.compact(snapshot_at(3, 2), Index(1));
    assert_eq!((log.base_index(), log.last_index()), (Index(1), Index(4)));
    log.check_invariants();
}

#[test]
fn restore_keeps_later_entries_only_if_the_log_matches() {
    let mut matching = log_with_terms(0, &[1, 2, 2]);
    matching.restore(snapshot_at(2, 2));
    assert_eq!((matching.first_index_in_memory(), matching.last_index()), (Index(3), Index(3)));
    let mut conflicting = log_with_terms(0, &[1, 2, 2]);
    conflicting.restore(snapshot_at(2, 3));
    assert_eq!((conflicting.last_index(), conflicting.last_term()), (Index(2), Term(3)));
    let mut beyond = log_with_terms(0, &[1, 2, 2]);
    beyond.restore(snapshot_at(7, 3));
    assert_eq!((beyond.first_index_in_memory(), beyond.commit_index()), (Index(8), Index(7)));
    beyond.check_invariants();
}

#[test]
#[should_panic(expected = "cannot remove 2: committed up to 2")]
fn truncating_a_committed_entry_panics() {
    let mut log = log_with_terms(0, &[1, 1, 1]);
    commit_and_apply_up_to(&mut log, 2);
    log.truncate_from(Index(2));
}

#[test]
#[should_panic(expected = "snapshot at 3, applied 2")]
fn a_snapshot_covers_only_what_is_applied() {
    let mut log = log_with_terms(0, &[1, 1, 1]);
    commit_and_apply_up_to(&mut log, 2);
    log.commit_to(Index(3));
    log.compact(snapshot_at(3, 1), Index(3));
}
