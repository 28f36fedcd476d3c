//! Histories that are small enough to judge by eye.

use super::{anomaly_kinds, build_history, is_serializable};
use crate::{History, Kind, Transaction, Verdict, check, check_with_search_budget};

/// Parses a history whose lines are `START END OUTCOME OPERATIONS`, with `'` for `"`.
fn parse_history(lines: &[&str]) -> History {
    build_history(lines.iter().enumerate().map(|(client, line)| {
        let line = line.replace('\'', "\"");
        let [start, end, outcome, operations] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let line = format!(
            r#"{{"client":{client},"start":{start},"end":{end},"outcome":"{outcome}","ops":[{operations}]}}"#
        );
        Transaction::from_json(&line).expect(&line)
    }))
}

fn anomaly_report(lines: &[&str]) -> String {
    let Verdict::Violated { anomalies, .. } = check(&parse_history(lines)) else {
        panic!("{lines:?} passed")
    };
    anomalies.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn write_skew_is_explained() {
    let lines =
        ["0 9 ok ['read','x',null],['write','y',1]", "1 8 ok ['read','y',null],['write','x',2]"];
    let expected = r#"G2-item (write skew)
  T1 precedes T2, because T1 missed T2's write to "x".
  T2 precedes T1, because T2 missed T1's write to "y".
    T1: client 0 [0..9] ok: read "x" -> null, write "y" 1
    T2: client 1 [1..8] ok: read "y" -> null, write "x" 2"#;
    assert_eq!(anomaly_report(&lines), expected);
}

#[test]
fn a_stale_read_is_explained_with_the_order_of_the_writes() {
    let lines = ["0 1 ok ['write','x',1]", "2 3 ok ['write','x',2]", "4 5 ok ['read','x',1]"];
    let expected = r#"stale-read (a read misses an earlier write)
  T1 precedes T2, because T1 ended before T2 began.
  T2 precedes T1, because T2 missed T1's write to "x".
    T1's value is the newer one: T1 wrote it after the end of T3, which wrote or read the older one.
    T1: client 1 [2..3] ok: write "x" 2
    T2: client 2 [4..5] ok: read "x" -> 1
    T3: client 0 [0..1] ok: write "x" 1"#;
    assert_eq!(anomaly_report(&lines), expected);
}

#[test]
fn half_a_transfer_is_explained_by_the_total() {
    let lines = [
        "0 1 ok ['increment','a',100],['increment','b',100]",
        "2 9 ok ['increment','a',-30],['increment','b',30]",
        "3 4 ok ['read','a','70'],['read','b','100']",
    ];
    let expected = r#"wrong-total (transfers changed the total)
  Transfers connect 2 counters, "a" among them. T1 found a total of 170 in them, but it must be 200.
    T1: client 2 [3..4] ok: read "a" -> 70, read "b" -> 100"#;
    assert_eq!(anomaly_report(&lines), expected);
}

#[test]
fn anomalies_get_their_names() {
    let (x1_y1, x2_y2) =
        ("0 9 ok ['write','x',1],['write','y',1]", "0 9 ok ['write','x',2],['write','y',2]");
    let examples: [(Kind, &[&str]); 8] = [
        (
            Kind::WriteCycle,
            &[
                "0 9 ok ['append','x',1],['append','y',1]",
                "0 9 ok ['append','x',2],['append','y',2]",
                "0 9 ok ['read','x',[1,2]],['read','y',[2,1]]",
            ],
        ),
        (Kind::PartlyApplied, &[x1_y1, x2_y2, "0 9 ok ['read','x',1],['read','y',2]"]),
        (Kind::AbortedRead, &["0 1 failed ['write','x',1]", "2 3 ok ['read','x',1]"]),
        (Kind::RealTimeViolation, &["0 1 ok ['read','x',1]", "2 3 unknown ['write','x',1]"]),
        (Kind::UnwrittenValue, &["0 1 ok ['increment','x',1]", "2 3 ok ['read','x','one']"]),
        (Kind::WrongCount, &["0 1 ok ['increment','x',5,-9223372036854775808]"]),
        (Kind::NoSerialOrder, &["0 9 ok ['increment','x',2]", "0 9 ok ['read','x',1]"]),
        (
            Kind::StaleRead,
            &[
                "0 1 unknown ['append','x',1]",
                "2 3 ok ['read','x',[1]]",
                "4 5 ok ['read','x',null]",
            ],
        ),
    ];
    for (kind, lines) in examples {
        assert_eq!(anomaly_kinds(&check(&parse_history(lines))), [kind], "{lines:?}");
    }
}

#[test]
fn surprising_but_valid_histories_pass() {
    let examples: [&[&str]; 7] = [
        &[],
        // A transaction with an unknown outcome may take effect long after its client gave up, or never.
        &["0 1 unknown ['append','x',1]", "2 3 ok ['read','x',[]]", "8 9 ok ['read','x',[1]]"],
        &["0 1 unknown ['increment','x',1],['read','y',7]", "2 3 ok ['read','x',null]"],
        // Two transactions count as concurrent if one starts at the time when the other ends.
        &["0 1 ok ['write','x',1]", "1 2 ok ['read','x',null]"],
        // A failed transaction is retried with the same value.
        &["0 1 failed ['append','x',1]", "2 3 ok ['append','x',1]", "4 5 ok ['read','x',['1']]"],
        // Values may repeat: a key can be deleted after a write, and the same value can be written twice.
        &["0 1 ok ['write','x',1]", "2 3 ok ['write','x',null]", "4 5 ok ['read','x',null]"],
        &[
            "0 1 ok ['write','x',1]",
            "2 3 ok ['write','x',2]",
            "4 5 ok ['write','x',1]",
            "6 7 ok ['read','x',1]",
        ],
    ];
    for lines in examples {
        assert!(is_serializable(&check(&parse_history(lines))), "{lines:?}");
    }
}

#[test]
fn a_search_at_its_limit_is_undecided() {
    let history = parse_history(&["0 9 ok ['increment','x',2]", "0 8 ok ['read','x',1]"]);
    let verdict = check_with_search_budget(&history, 0);
    let Verdict::Undecided { unplaceable_txn } = verdict else { panic!("decided") };
    assert_eq!(unplaceable_txn.index, 1);
}

#[test]
fn the_replay_refuses_wrong_orders() {
    let history = parse_history(&[
        "0 1 ok ['write','x',1]",
        "0 3 ok ['read','x',1]",
        "4 5 ok ['write','y',1]",
        "0 9 failed ['write','z',1]",
    ]);
    assert!(crate::replay::is_valid_order(&history, &[0, 1, 2]));
    for order in [&[1, 0, 2][..], &[0, 2, 1], &[0, 1], &[0, 0, 1, 2], &[0, 1, 2, 3]] {
        assert!(!crate::replay::is_valid_order(&history, order), "{order:?}");
    }
}
