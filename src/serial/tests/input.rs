//! Tests of the file format and its error messages.

use crate::{Config, Header, History, InputError, Transaction, Workload, generate};

#[test]
fn lines_are_read_as_they_were_written() {
    for transaction in generate(&Config::new(Workload::Mixed, 300, 1)) {
        assert_eq!(Transaction::from_json(&transaction.to_json()), Ok(transaction));
    }
    for header in [Header::default(), Header { clock_id: Some("a \"clock\"".into()) }] {
        assert!(Header::is_transaction_file(&header.to_json()));
        assert_eq!(Header::from_json(&header.to_json()), Ok(header));
    }
}

#[test]
fn the_example_of_the_format_passes() {
    let page = include_str!("../../../schema/transactions.md");
    let mut lines = page.lines().filter(|line| line.starts_with('{'));
    Header::from_json(lines.next().unwrap()).unwrap();
    let history = super::build_history(lines.map(|line| Transaction::from_json(line).expect(line)));
    assert_eq!(history.summary().transactions, 5);
    assert!(super::is_serializable(&crate::check(&history)));
}

#[test]
fn a_bad_header_is_refused() {
    for (line, cause) in [
        (r#"{"sunstar_transactions":2}"#, "the format has version 2"),
        (r#"{"sunstar_transactions":1,"clock":7}"#, "`clock` is 7"),
        (r#"{"sunstar_transactions":1,"unit":"s"}"#, "the field `unit` is unknown"),
        (r#"{"client":1,"ops":[]}"#, "the header is missing"),
    ] {
        assert!(Header::is_transaction_file(line), "{line}");
        assert_eq!(Header::from_json(line).unwrap_err().cause, cause);
    }
}

#[test]
fn a_bad_transaction_is_refused_with_its_cause() {
    let good = r#"{"client":1,"start":5,"end":6,"outcome":"ok","ops":[["append","x",1]]}"#;
    let push = |line: &str| -> Result<(), InputError> {
        History::default().push(Transaction::from_json(line)?)
    };
    assert_eq!(push(good), Ok(()));
    let append = r#"["append","x",1]"#;
    for (old, new, cause) in [
        ("]]}", "]", "the line is cut short"),
        ("\"client\"", "'client'", "the JSON is invalid at column 2"),
        ("\"client\"", "\"process\"", "the field `process` is unknown"),
        ("\"client\"", "\"sunstar_transactions\"", "this is a second header"),
        ("\"end\":6,", "", "`end` is missing"),
        ("5", "5.5", "`start` is 5.5"),
        ("6", "4", "the transaction ends at 4, before its start at 5"),
        ("\"ok\"", "\"info\"", "`outcome` is \"info\""),
        (append, r#"["r","x",1]"#, r#"in operation 1, ["r","x",1] is no operation"#),
        (append, r#"["read","x"]"#, "in operation 1, the read has no result"),
        (append, r#"["append","x",null]"#, "in operation 1, the value is null"),
        (append, r#"["increment","x","a"]"#, "in operation 1, the increment is \"a\""),
        ("1]]", r#"1],["append","x","1"]]"#, "1 is appended to \"x\" a second time"),
        ("1]]", r#"1],["write","x",2]]"#, "key \"x\" is a register here, but was a list before"),
        (
            append,
            r#"["increment","x",-9223372036854775808]"#,
            "the sizes of all increments add up to more than 2^61",
        ),
    ] {
        assert_eq!(push(&good.replace(old, new)).expect_err(cause).cause, cause);
    }
}
