//! Small histories, and the checks that must reject each of them.

use std::fmt::Write as _;

use sunstar_base::{Sequence, SessionId};

use super::notation::parse_history;
use crate::{CheckReport, RecordsByKey, check, search_for_linearization};

fn failing_checks(text: &str) -> Vec<&'static str> {
    let findings = check(&parse_history(text));
    findings.iter().filter(|finding| !finding.is_clean()).map(|finding| finding.name).collect()
}

#[track_caller]
fn assert_valid(text: &str) {
    let findings = check(&parse_history(text));
    let wrong: Vec<&CheckReport> = findings.iter().filter(|finding| !finding.is_clean()).collect();
    assert!(wrong.is_empty(), "{}", wrong[0]);
    assert!(findings.iter().all(|finding| finding.undecided_answers == 0), "{findings:?}");
}

#[track_caller]
fn assert_rejected_by(text: &str, expected: &[&str]) {
    assert_eq!(failing_checks(text), expected, "{:#?}", check(&parse_history(text)));
}

#[test]
fn a_sequential_history_is_valid() {
    let history = "
        1 0..1 get k -> not_found @0
        1 2..3 put k x -> ok @1.0
        2 4..5 append k yz -> ok 3 @1.1
        1 6..7 get k -> ok xyz @1
        1 8..9 delete k -> ok 1 @2.0
        2 8..9 delete k -> not_found @2.1
        1 10..11 swap k x y -> compare_failed @3.0
        1 12..13 add k 5 -> ok 5 @4.0
        1 14..15 append k x -> ok 2 @5.0
        1 16..17 add k 5 -> not_a_number @6.0
    ";
    assert_valid(history);
}

#[test]
fn a_read_with_a_session_stands_where_it_ran_in_its_entry() {
    let failed_checks = |read: &str| -> Vec<_> {
        let writes = "1 0..1 add k 1 -> ok 1 @1.0 \n 1 2..9 add k 5 -> ok 6 @2.2";
        let mut records = parse_history(&format!("2 2..9 get k -> ok {read} \n {writes}"));
        (records[0].session, records[0].sequence) = (SessionId(7), Sequence(1));
        check(&records).into_iter().filter(|it| !it.is_clean()).map(|it| it.name).collect()
    };
    assert!(failed_checks("1 @2.1").is_empty() && failed_checks("6 @2.3").is_empty());
    assert_eq!(failed_checks("6 @2.1"), ["replay"]);
    assert_eq!(failed_checks("1 @2.3"), ["replay"]);
    assert!(failed_checks("1 @2.2").contains(&"order"));
}

#[test]
fn answers_without_log_positions_are_still_searched() {
    let text = "
        1 0..10 put k a -> ok
        2 0..10 append k b -> ok 2
        3 20..30 get k -> ok ab
    ";
    let findings = check(&parse_history(text));
    assert!(findings.iter().all(CheckReport::is_clean), "{findings:?}");
    let by_name = |name| findings.iter().find(|finding| finding.name == name).expect("a check");
    assert_eq!((by_name("order").checked, by_name("order").undecided_answers), (0, 3));
    assert_eq!((by_name("replay").checked, by_name("replay").undecided_answers), (0, 3));
    assert_eq!((by_name("search").checked, by_name("search").undecided_answers), (3, 0));
    assert_rejected_by(&text.replace("ok ab", "ok a"), &["search"]);
}

#[test]
fn concurrent_commands_may_run_in_either_order() {
    let history = "
        1 0..10 put k a -> ok @2.0
        2 0..10 put k b -> ok @1.0
        3 0..10 get k -> ok b @1
        3 20..30 get k -> ok a @2
    ";
    assert_valid(history);
    // Commands whose end and start times are equal count as concurrent.
    let history = "
        1 0..10 put k a -> ok @2.0
        2 10..20 put k b -> ok @1.0
    ";
    assert_valid(history);
}

#[test]
fn a_put_of_the_current_value_may_take_effect_later() {
    let history = "
        1 0..1 put k a -> ok @1.0
        2 2..9 put k a -> ok @3.0
        3 2..9 put k b -> ok @2.0
        1 20..21 get k -> ok a @3
    ";
    assert_valid(history);
}

#[test]
fn a_stale_read_is_wrong() {
    let stale = "
        1 0..1 put k a -> ok @1.0
        1 2..3 put k b -> ok @2.0
        2 4..5 get k -> ok a @1
    ";
    assert_rejected_by(stale, &["order", "search"]);
    assert_rejected_by(&stale.replace("@1\n", "@2\n"), &["replay", "search"]);
}

#[test]
fn a_read_from_the_future_is_wrong() {
    let history = "
        2 0..1 get k -> ok a @1
        1 2..3 put k a -> ok @1.0
    ";
    assert_rejected_by(history, &["order", "search"]);
    let history = "
        2 0..1 get k -> ok a; @1
        1 2..3 append k a; -> unknown
    ";
    assert_rejected_by(history, &["replay", "search", "appends"]);
}

#[test]
fn non_monotonic_reads_are_wrong() {
    let history = "
        1 0..9 put k a -> ok @1.0
        2 1..2 get k -> ok a @1
        3 3..4 get k -> not_found @0
    ";
    assert_rejected_by(history, &["order", "search"]);
}

#[test]
fn a_lost_write_is_wrong() {
    let history = "
        1 0..1 put k a -> ok @1.0
        2 2..3 get k -> not_found @1
    ";
    assert_rejected_by(history, &["replay", "search"]);
    let history = "
        1 0..1 append k a; -> ok 2 @1.0
        1 2..3 append k b; -> ok 2 @2.0
        2 4..5 get k -> ok b; @2
    ";
    assert_rejected_by(history, &["replay", "search", "appends"]);
}

#[test]
fn a_double_append_is_wrong() {
    let history = "
        1 0..1 append k a; -> ok 2 @1.0
        2 2..3 get k -> ok a;a; @2
    ";
    assert_rejected_by(history, &["replay", "search", "appends"]);
}

#[test]
fn writes_against_the_order_of_time_are_wrong() {
    let reversed = "
        1 0..1 append k a; -> ok 4 @2.0
        2 2..3 append k b; -> ok 2 @1.0
        3 4..5 get k -> ok b;a; @2
    ";
    assert_rejected_by(reversed, &["order", "search", "appends"]);
    // A log order that contradicts real time is also detected if the writes are to different keys of one group.
    let history = "
        1 0..1 put k a -> ok @2.0
        2 2..3 put l b -> ok @1.0
    ";
    assert_rejected_by(history, &["order"]);
}

#[test]
fn two_writes_at_one_log_position_are_wrong() {
    let history = "
        1 0..9 put k a -> ok @1.0
        2 0..9 put l b -> ok @1.0
    ";
    assert_rejected_by(history, &["order"]);
}

#[test]
fn two_writes_under_one_sequence_are_wrong() {
    let history = "
        1 0..1 put k a -> ok @1.0
        1 2..3 put k b -> ok @2.0
    ";
    let mut records = parse_history(history);
    for record in &mut records {
        record.session = SessionId(9);
        record.sequence = Sequence(4);
    }
    assert!(!check(&records)[0].is_clean());
    records[1].sequence.0 = 5;
    assert!(check(&records)[0].is_clean());
}

#[test]
fn an_unknown_write_may_run_early_late_or_never() {
    let before = "1 0..1 put k a -> ok @1.0\n";
    let unknown = "2 2..9 append k b; -> unknown\n";
    assert_valid(&format!("{before}{unknown} 3 4..5 get k -> ok a @1"));
    assert_valid(&format!("{before}{unknown} 3 4..5 get k -> ok ab; @2"));
    let late =
        "3 4..5 get k -> ok a @1\n 3 20..30 append k c -> ok 2 @2.0\n 3 40..50 get k -> ok acb; @3";
    assert_valid(&format!("{before}{unknown} {late}"));
    assert_valid(&format!(
        "{before}{unknown} 3 4..5 append k c -> ok 4 @7.0\n 3 6..7 get k -> ok ab;c @8"
    ));
}

#[test]
fn a_write_of_unknown_outcome_takes_effect_at_most_once() {
    let history = "
        2 0..9 append k a; -> unknown
        3 4..5 get k -> ok a; @1
        3 6..7 get k -> ok a;a; @2
    ";
    assert_rejected_by(history, &["replay", "search", "appends"]);
    let history = "
        1 0..1 put k x -> ok @1.0
        2 0..9 put k a -> unknown
        3 4..5 get k -> ok a @3
        3 6..7 put k x -> ok @4.0
        3 8..9 get k -> ok a @6
    ";
    assert_rejected_by(history, &["replay", "search"]);
    let history = "
        2 0..9 add k 1 -> unknown
        3 4..5 add k 1 -> ok 2 @3.0
        3 6..7 add k 1 -> ok 4 @5.0
    ";
    assert_rejected_by(history, &["replay", "search", "counters"]);
}

#[test]
fn an_observed_unknown_write_does_not_vanish() {
    let history = "
        1 0..1 put k x -> ok @1.0
        2 2..9 put k a -> unknown
        3 4..5 get k -> ok a @3
        3 6..7 get k -> ok x @4
    ";
    assert_rejected_by(history, &["replay", "search"]);
}

#[test]
fn an_unknown_write_does_not_happen_before_it_begins() {
    let history = "
        1 0..1 get k -> ok a @3
        2 2..9 put k a -> unknown
    ";
    assert_rejected_by(history, &["replay", "search"]);
}

#[test]
fn no_write_fits_between_adjacent_log_positions() {
    // The write of unknown outcome cannot have run between two commands at adjacent positions of log entry 1.
    let history = "
        1 0..9 put k a -> ok @1.0
        3 0..9 append k c -> ok 1 @1.1
        2 0..9 delete k -> unknown
    ";
    assert_rejected_by(history, &["replay"]);
    let history = "
        1 0..9 put k a -> ok @1.0
        3 0..9 append k c -> ok 1 @1.2
        2 0..9 delete k -> unknown
    ";
    assert_valid(history);
}

#[test]
fn a_rejected_write_is_never_visible() {
    let history = "
        1 0..1 append k a; -> rejected
        2 2..3 get k -> ok a; @1
    ";
    assert_rejected_by(history, &["replay", "search", "appends"]);
}

#[test]
fn an_error_status_must_match_the_value() {
    let history = "
        1 0..1 put k 7 -> ok @1.0
        1 2..3 add k 1 -> not_a_number @2.0
    ";
    assert_rejected_by(history, &["replay", "search"]);
}

#[test]
fn a_counter_counts_each_increment_once() {
    let history = "
        1 0..9 add k 2 -> ok 2 @1.0
        2 0..9 add k 3 -> ok 5 @2.0
        3 0..9 add k 4 -> unknown
        1 20..21 get k -> ok 9 @3
    ";
    assert_valid(history);
    let history = "
        1 0..1 add k 2 -> ok 2 @1.0
        2 2..3 add k 3 -> ok 8 @2.0
    ";
    assert_rejected_by(history, &["replay", "search", "counters"]);
    let history = "
        1 0..9 add k 2 -> ok 2 @1.0
        2 0..9 add k 2 -> ok 2 @2.0
        3 0..9 add k 4 -> unknown
    ";
    assert_rejected_by(history, &["replay", "search", "counters"]);
}

#[test]
fn identical_unknown_writes_are_interchangeable() {
    let mut text = String::new();
    for client in 0..60 {
        writeln!(text, "{client} 0..1 add k 1 -> unknown").expect("memory");
    }
    assert_valid(&format!("{text} 99 2..3 get k -> ok 30 @70"));
    let with_read = format!("{text} 99 2..3 get k -> ok 61 @70");
    assert_rejected_by(&with_read, &["replay", "search", "counters"]);
}

/// The search must not try all orders of many distinct unknown writes that no answer depends on.
#[test]
fn unobserved_unknown_writes_are_not_searched() {
    let mut text = String::from("0 0..1 put k a -> ok @1\n");
    for client in 1..12 {
        writeln!(text, "{client} 0..1 append k <{client}> -> unknown").expect("memory");
        writeln!(text, "{client} 0..1 put k <{client}> -> unknown").expect("memory");
        writeln!(text, "{client} 0..1 add k 1{client} -> unknown").expect("memory");
        writeln!(text, "{client} 0..1 delete k -> unknown").expect("memory");
    }
    let search = |answer: &str| {
        let records = parse_history(&format!("{text} 99 2..3 get k -> {answer} @70"));
        let finding = search_for_linearization(&RecordsByKey::from_records(&records), 200_000);
        assert!(finding.unfinished_keys.is_empty(), "{finding}");
        finding.is_clean()
    };
    for possible in ["not_found", "ok a", "ok <7>", "ok a<3><11><2>", "ok <5><6>", "ok 23<4>"] {
        assert!(search(possible), "{possible}");
    }
    for impossible in ["ok b", "ok a<1><1>", "ok <12>", "ok a<3>b", "ok a<3>12", "ok 9<3>"] {
        assert!(!search(impossible), "{impossible}");
    }
}

#[test]
fn a_contradiction_names_its_records() {
    let history = "
        1 0..1 put k a -> ok @1.0
        2 2..3 get k -> not_found @1
    ";
    let findings = check(&parse_history(history));
    let expected = "replay           1 answers, 1 contradictions
  the last command finds \"a\" behind the one before it and should have said ok:
    client 1 [0..1] put \"a\" to \"k\" -> ok at g1:1.0
    client 2 [2..3] get \"k\" -> not_found at g1:1.0";
    assert_eq!(findings[1].to_string(), expected);
    let expected = "search           0 answers, 1 contradictions
  there is no order: at best 1 of 2 answers fit, then the key holds \"a\" and none of the commands after \
  the first below can come next:
    client 1 [0..1] put \"a\" to \"k\" -> ok at g1:1.0
    client 2 [2..3] get \"k\" -> not_found at g1:1.0";
    assert_eq!(findings[2].to_string(), expected);
}

#[test]
fn a_search_that_gives_up_has_failed() {
    let history = "
        1 0..9 put k a -> ok @1.0
        2 0..9 put k b -> ok @2.0
    ";
    let records = parse_history(history);
    let keys = RecordsByKey::from_records(&records);
    let finding = search_for_linearization(&keys, 1);
    assert!(!finding.is_clean() && finding.contradictions.is_empty());
    assert_eq!(finding.unfinished_keys, [b"k".to_vec()]);
}

#[test]
fn a_key_is_checked_across_a_move_between_groups() {
    let found = |last: &str| {
        let text = format!(
            "
            1 0..1 put k a -> ok @7.0
            1 2..3 put k b -> ok @g2:3.0
            2 4..5 get k -> ok b @g2:3
            2 6..7 swap k b c -> ok @g2:4.0
            1 8..9 get k -> ok {last} @9
        "
        );
        let findings = check(&parse_history(&text));
        let undecided: u64 = findings.iter().map(|finding| finding.undecided_answers).sum();
        (failing_checks(&text), undecided)
    };
    assert_eq!(found("c"), (vec![], 5), "the replay says nothing of it");
    assert_eq!(found("a"), (vec!["search"], 5), "what was there before it left is old");
    // Log positions are compared only within one group.
    let history = "
        1 0..1 put k a -> ok @g2:7.0
        1 2..3 put k b -> ok @3.0
        1 4..5 put k c -> ok @g2:6.0
    ";
    assert_rejected_by(history, &["order"]);
}
