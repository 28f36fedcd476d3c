//! Reads transaction histories, and prints the verdict with the file and line of each cited transaction.

use std::fmt;
use std::io::BufRead as _;

use serde_json::json;
use sunstar_serial::{
    Header, History, Summary, Transaction, TxnRef, Verdict, check_with_search_budget,
};

use crate::input::Input;
use crate::watch::Watch;

/// The statistics of the histories, and the result of the check.
pub(crate) struct Judgement {
    summary: Summary,
    verdict: Verdict,
    places: Places,
    read_s: f64,
    total_s: f64,
}

/// Where each transaction was read.
#[derive(Default)]
struct Places {
    /// Each file's name, and the index of its first transaction.
    files: Vec<(String, usize)>,
    /// The line number of each transaction.
    lines: Vec<u64>,
}

/// Reads and checks transaction histories.
pub(crate) fn check(
    inputs: impl Iterator<Item = Result<Input, String>>,
    effort: u32,
) -> Result<Judgement, String> {
    let mut watch = Watch::new();
    let (mut history, mut places, mut header) = (History::default(), Places::default(), None);
    for input in inputs {
        read(input?.expect_transactions(true)?, &mut header, &mut history, &mut places)?;
    }
    let read_s = watch.lap();
    let verdict = check_with_search_budget(&history, effort);
    Ok(Judgement { summary: history.summary(), verdict, places, read_s, total_s: watch.total() })
}

/// `first_header` is that of the first file.
fn read(
    input: Input,
    first_header: &mut Option<Header>,
    history: &mut History,
    places: &mut Places,
) -> Result<(), String> {
    let Input { name, reader, .. } = input;
    places.files.push((name.clone(), places.lines.len()));
    for (number, line) in (1..).zip(reader.split(b'\n')) {
        let at = |error: &dyn fmt::Display| format!("cannot read {name}: line {number}: {error}");
        let line = String::from_utf8(line.map_err(|error| at(&error))?)
            .map_err(|_| at(&"the line is not UTF-8: write binary values in hexadecimal"))?;
        if number == 1 {
            let header = Header::from_json(&line).map_err(|error| at(&error))?;
            if first_header.get_or_insert_with(|| header.clone()).clock_id != header.clock_id {
                return Err(at(&"the first file names another clock: record all on one machine"));
            }
        } else if !line.trim().is_empty() {
            let pushed = Transaction::from_json(&line).and_then(|it| history.push(it));
            pushed.map_err(|error| at(&error))?;
            places.lines.push(number);
        }
    }
    Ok(())
}

impl Places {
    fn of(&self, cited: &TxnRef) -> (&str, u64) {
        let file = self.files.partition_point(|&(_, first)| first <= cited.index) - 1;
        (&self.files[file].0, self.lines[cited.index])
    }
}

impl Judgement {
    pub(crate) const fn is_clean(&self) -> bool {
        matches!(self.verdict, Verdict::Serializable { .. })
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        let cite = |cited: &TxnRef| {
            let (file, line) = self.places.of(cited);
            json!({"file": file, "line": line, "description": cited.description})
        };
        let (verdict, anomalies, count, furthest) = match &self.verdict {
            Verdict::Serializable { .. } => ("serializable", &[][..], 0, None),
            Verdict::Violated { anomalies, anomaly_count: count, .. } => {
                ("violated", &anomalies[..], *count, None)
            }
            Verdict::Undecided { unplaceable_txn, .. } => {
                ("undecided", &[][..], 0, Some(cite(unplaceable_txn)))
            }
            other => unreachable!("a verdict that this program was not taught: {other:?}"),
        };
        let anomalies = anomalies.iter().map(|anomaly| {
            let transactions: Vec<_> = anomaly.transactions.iter().map(cite).collect();
            json!({"kind": anomaly.kind.name(), "text": anomaly.text, "transactions": transactions})
        });
        let Summary { transactions, ok, failed, unknown, clients, keys, .. } = self.summary;
        json!({
            "ok": self.is_clean(),
            "verdict": verdict,
            "transactions": transactions,
            "outcomes": {"ok": ok, "failed": failed, "unknown": unknown},
            "clients": clients,
            "keys": keys,
            "read_s": self.read_s,
            "total_s": self.total_s,
            "anomalies_found": count,
            "anomalies": anomalies.collect::<Vec<_>>(),
            "furthest": furthest,
        })
    }

    fn cite(&self, cited: &TxnRef) -> String {
        let (file, line) = self.places.of(cited);
        format!("{file}:{line}: {}", cited.description)
    }
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { summary, read_s, total_s, .. } = self;
        let Summary { transactions, ok, failed, unknown, clients, keys, .. } = summary;
        writeln!(
            f,
            "{transactions} transactions of {clients} clients on {keys} keys, read in {read_s:.2} s"
        )?;
        writeln!(f, "{ok} ok, {failed} failed, {unknown} of unknown outcome")?;
        match &self.verdict {
            Verdict::Serializable { .. } => {
                write!(f, "strictly serializable: checked in {total_s:.2} s")
            }
            Verdict::Violated { anomalies, anomaly_count: count, .. } => {
                for anomaly in anomalies {
                    writeln!(f, "\n{}", anomaly.kind)?;
                    anomaly.text.lines().try_for_each(|line| writeln!(f, "  {line}"))?;
                    for (number, cited) in (1..).zip(&anomaly.transactions) {
                        writeln!(f, "    T{number} is {}", self.cite(cited))?;
                    }
                }
                let shown = anomalies.len();
                write!(
                    f,
                    "\nNOT strictly serializable: anomalies found {count}, shown {shown}, in {total_s:.2} s"
                )
            }
            Verdict::Undecided { unplaceable_txn, .. } => {
                writeln!(
                    f,
                    "No anomaly was found, but no valid order either. The search did not get past"
                )?;
                writeln!(f, "    {}", self.cite(unplaceable_txn))?;
                writeln!(
                    f,
                    "Raise --effort, use fewer clients, or use lists, which are always decided."
                )?;
                write!(f, "UNDECIDED, in {total_s:.2} s")
            }
            other => unreachable!("a verdict that this program was not taught: {other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "{\"sunstar_transactions\":1}\n";
    const APPEND: &str =
        r#"{"client":0,"start":0,"end":1,"outcome":"ok","ops":[["append","k",1]]}"#;
    const STALE: &str = r#"{"client":1,"start":2,"end":3,"outcome":"ok","ops":[["read","k",[]]]}"#;

    fn checked(files: &[&str], effort: u32) -> Result<Judgement, String> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let inputs = files.iter().enumerate().map(|(number, text)| {
            let path = folder.path().join(number.to_string());
            std::fs::write(&path, text).expect("written");
            Ok(Input { name: format!("file{number}"), ..Input::open(&path)? })
        });
        check(inputs, effort)
    }

    #[test]
    fn an_anomaly_across_files_cites_their_lines() {
        let (first, second) = (format!("{HEADER}{APPEND}\r\n"), format!("{HEADER}\n{STALE}"));
        assert!(checked(&[&first], 1).expect("readable").is_clean());
        let judgement = checked(&[&first, HEADER, &second], 1).expect("readable");
        let (text, json) = (judgement.to_string(), judgement.to_json());
        assert!(text.contains("T1 is file0:2: client 0"), "{text}");
        assert!(text.contains("T2 is file2:3: "), "{text}");
        assert_eq!((&json["ok"], &json["verdict"]), (&json!(false), &json!("violated")));
        assert_eq!(json["anomalies"][0]["kind"], "stale-read");
    }

    #[test]
    fn an_undecided_history_does_not_pass() {
        let writes = format!("{APPEND}\n{APPEND}").replace("append", "write");
        let judgement = checked(&[&format!("{HEADER}{writes}")], 0).expect("readable");
        assert!(!judgement.is_clean());
        assert!(judgement.to_string().contains("UNDECIDED"), "{judgement}");
        assert_eq!(judgement.to_json()["furthest"]["line"], 2);
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let twice = format!("{HEADER}{APPEND}\n{APPEND}\n");
        for (files, expected) in [
            (
                &[twice.as_str()][..],
                "file0: line 3: 1 is appended to \"k\" a second time: append a new",
            ),
            (&[APPEND], "file0: line 1: the header is missing: begin the file with"),
            (
                &[HEADER, r#"{"sunstar_transactions":1,"clock":"b"}"#],
                "file1: line 1: the first file names",
            ),
            (&[HEADER, r#"{"sunstar_history":2,"clock":"b"}"#], "file1 cannot be joined"),
        ] {
            let error = checked(files, 1).err().expect("refused");
            assert!(error.contains(expected), "{error}");
        }
    }
}
