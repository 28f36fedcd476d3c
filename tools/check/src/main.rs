//! `sunstar-check` checks client histories for linearizability or strict serializability.
//!
//! It exits with 0 if the histories pass, 1 on a violation or an unfinished check, and 2 if a history cannot
//! be read.

mod input;
mod transactions;
mod watch;

use std::io::{self, BufWriter, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use serde::Serialize;
use sunstar_history::{
    CHECKS, CheckReport, History, HistoryParams, Record, RecordsByKey, Writer, generate,
};

use crate::input::Input;
use crate::watch::Watch;

/// Checks histories written by sunstar-load --history and others: is there one order of all commands that
/// explains every answer, and did each happen at most once? A history of transactions is checked for
/// strict serializability.
#[derive(Debug, Parser)]
#[command(name = "sunstar-check", version)]
struct Arguments {
    /// Histories; several are joined. Formats: schema/history.md and schema/transactions.md.
    #[arg(required_unless_present = "generate")]
    histories: Vec<PathBuf>,

    /// How the verdict is printed.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,

    /// For transactions: lets the search for an order take so many times as long before it gives up.
    #[arg(long, default_value_t = 1, conflicts_with = "generate")]
    effort: u32,

    /// Checks nothing: writes a random, linearizable history of so many commands to standard output, to
    /// measure the checks with.
    #[arg(long, value_name = "COMMANDS", conflicts_with = "histories")]
    generate: Option<usize>,

    /// With --generate: writes transactions of this kind instead of single commands.
    #[arg(long, value_enum, requires = "generate")]
    workload: Option<Workload>,

    /// With --generate: how many keys.
    #[arg(long, default_value_t = 1_000, requires = "generate")]
    keys: u64,

    /// With --generate: how many clients.
    #[arg(long, default_value_t = 64, requires = "generate")]
    clients: u64,

    /// With --generate: how many of a thousand commands have an unknown outcome.
    #[arg(long, default_value_t = 1, requires = "generate")]
    unknown: u32,

    /// With --generate: equal seeds make equal histories.
    #[arg(long, default_value_t = 1, requires = "generate")]
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// For people.
    Text,
    /// One JSON object.
    Json,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Workload {
    /// Appends to lists, and reads.
    Lists,
    /// Writes of unique values, and reads.
    Registers,
    /// Increments by 1, and reads.
    Counters,
    /// Transfers between counters, and reads of all of them.
    Transfers,
    /// All types, with deletions, repeated values and increments without results.
    Mixed,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let written = arguments.generate.map(|count| match arguments.workload {
        Some(workload) => write_transactions(&arguments, workload, count),
        None => write_random(&arguments, count),
    });
    let result = match written {
        Some(Ok(())) => Ok(true),
        Some(Err(error)) => Err(format!("cannot write the history: {error}")),
        None => judge(&arguments),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(message) => {
            eprintln!("sunstar-check: {message}");
            ExitCode::from(2)
        }
    }
}

/// Prints the verdict, and returns whether the histories passed.
fn judge(arguments: &Arguments) -> Result<bool, String> {
    let mut inputs = arguments.histories.iter().map(|path| Input::open(path)).peekable();
    if matches!(inputs.peek(), Some(Ok(first)) if first.has_transactions) {
        let judgement = transactions::check(inputs, arguments.effort)?;
        match arguments.output {
            Output::Text => println!("{judgement}"),
            Output::Json => println!("{}", judgement.to_json()),
        }
        return Ok(judgement.is_clean());
    }
    let verdict = check(inputs)?;
    match arguments.output {
        Output::Text => verdict.print_text(),
        Output::Json => println!("{}", serde_json::to_string(&verdict).expect("numbers and text")),
    }
    Ok(verdict.ok)
}

fn write_transactions(arguments: &Arguments, workload: Workload, count: usize) -> io::Result<()> {
    let workload = match workload {
        Workload::Lists => sunstar_serial::Workload::Lists,
        Workload::Registers => sunstar_serial::Workload::Registers,
        Workload::Counters => sunstar_serial::Workload::Counters,
        Workload::Transfers => sunstar_serial::Workload::Transfers,
        Workload::Mixed => sunstar_serial::Workload::Mixed,
    };
    let mut shape = sunstar_serial::Config::new(workload, count, arguments.seed);
    shape.key_count = arguments.keys.max(1).try_into().unwrap_or(u32::MAX);
    shape.client_count = arguments.clients.try_into().unwrap_or(count).min(count).max(1);
    (shape.unknown_per_mille, shape.failed_per_mille) = (arguments.unknown, 1);
    let mut out = BufWriter::new(io::stdout().lock());
    writeln!(out, "{}", sunstar_serial::Header::default().to_json())?;
    for transaction in sunstar_serial::generate(&shape) {
        writeln!(out, "{}", transaction.to_json())?;
    }
    out.flush()
}

fn write_random(arguments: &Arguments, operation_count: usize) -> io::Result<()> {
    let shape = HistoryParams {
        operation_count,
        key_count: arguments.keys.max(1),
        client_count: arguments.clients.max(1),
        group_count: 4,
        distinct_values: 0,
        unknown_per_mille: arguments.unknown,
        rejected_per_mille: 1,
        seed: arguments.seed,
    };
    let mut writer = Writer::new(BufWriter::new(io::stdout().lock()), "virtual")?;
    for record in generate(&shape) {
        writer.write(&record)?;
    }
    writer.finish()?.flush()
}

/// Reads and checks histories of single commands.
fn check(inputs: impl Iterator<Item = Result<Input, String>>) -> Result<Verdict, String> {
    let mut watch = Watch::new();
    let records = read(inputs)?;
    let read_s = watch.lap();
    let keys = RecordsByKey::from_records(&records);
    let checks: Vec<_> =
        CHECKS.iter().map(|check| ReportedCheck::new(&check(&keys), watch.lap())).collect();
    let count = |is_so: fn(&Record) -> bool| records.iter().filter(|record| is_so(record)).count();
    let clients =
        records.iter().map(|record| record.client).collect::<std::collections::BTreeSet<_>>();
    Ok(Verdict {
        ok: checks.iter().all(|check| check.ok),
        commands: records.len(),
        keys: keys.len(),
        clients: clients.len(),
        answered: count(|record| record.answer().is_some()),
        open: count(Record::is_open),
        read_s,
        total_s: watch.total(),
        checks,
    })
}

fn read(inputs: impl Iterator<Item = Result<Input, String>>) -> Result<Vec<Record>, String> {
    let mut joined: Option<History> = None;
    for input in inputs {
        let Input { name, reader, .. } = input?.expect_transactions(false)?;
        let history =
            History::read(reader).map_err(|error| format!("cannot read {name}: {error}"))?;
        match &mut joined {
            None => joined = Some(history),
            Some(joined) => {
                joined
                    .merge(history)
                    .map_err(|error| format!("{name} cannot be joined: {error}"))?;
            }
        }
    }
    Ok(joined.unwrap_or_default().records)
}

/// The statistics of the histories, and the results of the checks.
#[derive(Serialize)]
struct Verdict {
    ok: bool,
    commands: usize,
    keys: usize,
    clients: usize,
    answered: usize,
    #[serde(rename = "unknown_writes")]
    open: usize,
    read_s: f64,
    total_s: f64,
    checks: Vec<ReportedCheck>,
}

#[derive(Serialize)]
struct ReportedCheck {
    check: &'static str,
    ok: bool,
    seconds: f64,
    checked: u64,
    undecided: u64,
    unfinished_keys: Vec<String>,
    contradictions: Vec<String>,
    #[serde(skip)]
    text: String,
}

impl ReportedCheck {
    fn new(finding: &CheckReport, seconds: f64) -> Self {
        let unfinished = finding.unfinished_keys.iter().map(|key| key.escape_ascii().to_string());
        Self {
            check: finding.name,
            ok: finding.is_clean(),
            seconds,
            checked: finding.checked,
            undecided: finding.undecided_answers,
            unfinished_keys: unfinished.collect(),
            contradictions: finding.contradictions.iter().map(ToString::to_string).collect(),
            text: finding.to_string(),
        }
    }
}

impl Verdict {
    fn print_text(&self) {
        let Self { commands, keys, clients, answered, open, read_s, total_s, .. } = self;
        println!("{commands} commands of {clients} clients on {keys} keys, read in {read_s:.2} s");
        println!("{answered} answered, {open} writes of unknown outcome");
        for ReportedCheck { text, seconds, .. } in &self.checks {
            println!("{seconds:>6.2} s  {text}");
        }
        if self.ok {
            println!("linearizable: checked in {total_s:.2} s");
        } else {
            println!("NOT shown to be linearizable, in {total_s:.2} s");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "{\"sunstar_history\":2,\"clock\":\"virtual\"}\n";
    const PUT: &str = r#"{"client":0,"op":"put","key":"k","value":"a","from":0,"to":1,"outcome":"ok","place":[1,1,0]}"#;
    const STALE: &str = r#"{"client":0,"op":"get","key":"k","from":2,"to":3,"outcome":"not_found","place":[1,0,0]}"#;

    fn checked(files: &[&str]) -> Result<Verdict, String> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut paths = Vec::new();
        for (number, text) in files.iter().enumerate() {
            let path = folder.path().join(number.to_string());
            std::fs::write(&path, text).expect("written");
            paths.push(path);
        }
        check(paths.iter().map(|path| Input::open(path)))
    }

    #[test]
    fn one_command_is_fine_and_a_stale_read_in_another_file_is_found() {
        assert!(checked(&[&format!("{HEADER}{PUT}\n")]).expect("readable").ok);
        let verdict = checked(&[&format!("{HEADER}{PUT}\n"), &format!("{HEADER}{STALE}\n")])
            .expect("readable");
        assert!(!verdict.ok);
        assert_eq!((verdict.commands, verdict.clients, verdict.keys), (2, 2, 1));
        let report = serde_json::to_string(&verdict).expect("JSON");
        assert!(report.starts_with("{\"ok\":false,\"commands\":2"), "{report}");
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let error = checked(&[&format!("{HEADER}{PUT}\nnonsense\n")]).err().expect("refused");
        assert!(error.contains("line 3: "), "{error}");
        let other = HEADER.replace("virtual", "other");
        let error = checked(&[HEADER, &other]).err().expect("refused");
        assert!(error.contains("different clocks"), "{error}");
        assert!(Input::open("/nowhere".as_ref()).is_err());
    }

    #[test]
    fn the_command_line_is_sound() {
        use clap::CommandFactory;
        Arguments::command().debug_assert();
    }
}
