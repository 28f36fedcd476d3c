//! Checks `redis-cli` and `redis-benchmark` against the nodes.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use crate::layout::Layout;
use crate::programs::{Trouble, run};
use crate::tally::Tally;

/// Commands, after `> `, and what `redis-cli` prints of Redis' answers.
const SESSION: &str = include_str!("../redis-cli/session.txt");

/// The name of a check, its `redis-cli` arguments, and the text that the output must contain.
type Row = (&'static str, &'static [&'static str], &'static str);

const ANYWHERE: &[Row] = &[
    ("--bigkeys", &["--bigkeys"], "strings with"),
    ("--memkeys", &["--memkeys"], "strings with"),
    ("--scan", &["--scan", "--pattern", "key:*"], "key:"),
    ("INFO", &["info", "all"], "redis_version:"),
    ("COMMAND DOCS", &["command", "docs", "get"], "summary"),
];

/// The checks that apply only in cluster mode.
const CLUSTER: &[Row] = &[
    ("--cluster info", &["--cluster", "info"], "keys in 3 masters."),
    ("--cluster check", &["--cluster", "check"], "All 16384 slots covered."),
];

/// Checks both programs.
///
/// # Errors
/// If they cannot be run.
pub(crate) fn check(
    layout: Layout,
    gateway: SocketAddr,
    is_wanted: &impl Fn(&str) -> bool,
    tally: &mut Tally,
) -> Result<(), Trouble> {
    if is_wanted("redis-benchmark") {
        benchmark(layout, gateway, tally)?;
    }
    if is_wanted("redis-cli") {
        let follow: &[&str] = if layout == Layout::Cluster { &["-c"] } else { &[] };
        for (name, resp3) in [("a session", None), ("a session in RESP3", Some("-3"))] {
            let flags: Vec<&str> = follow.iter().copied().chain(resp3).collect();
            match session(gateway, &flags)? {
                None => println!("  redis-cli: {name}"),
                Some(difference) => tally.deviates("redis-cli", &format!("{name}: {difference}")),
            }
        }
        pipe(layout, gateway, tally)?;
        let of_clusters = if layout == Layout::Cluster { CLUSTER } else { &[] };
        for (name, arguments, wanted) in ANYWHERE.iter().chain(of_clusters) {
            single(gateway, name, arguments, wanted, tally);
        }
    }
    Ok(())
}

/// One call of `redis-cli`.
fn single(gateway: SocketAddr, name: &str, arguments: &[&str], wanted: &str, tally: &mut Tally) {
    let mut program = Command::new("redis-cli");
    if arguments[0] == "--cluster" {
        program.args(arguments).arg(gateway.to_string());
    } else {
        program.args(["-p", &gateway.port().to_string()]).args(arguments);
    }
    match run(&mut program) {
        Ok(said) if said.contains(wanted) => println!("  redis-cli: {name}"),
        Ok(said) => tally.deviates("redis-cli", &format!("{name}: no '{wanted}' in {said}")),
        Err(trouble) => tally.deviates("redis-cli", &trouble.to_string()),
    }
}

/// Replays the recorded session, and returns the first difference from Redis, if any.
fn session(gateway: SocketAddr, flags: &[&str]) -> Result<Option<String>, Trouble> {
    let commands: Vec<&str> = SESSION.lines().filter_map(|line| line.strip_prefix("> ")).collect();
    let mut program = Command::new("redis-cli");
    program.args(["-p", &gateway.port().to_string(), "--no-raw"]).args(flags);
    let said = talk(&mut program, &commands.join("\n"))?;
    let mut said = said.lines();
    let mut command = "";
    for line in SESSION.lines() {
        if line.starts_with("> ") {
            command = line;
            continue;
        }
        let found = said.next().unwrap_or("nothing");
        if found != line {
            return Ok(Some(format!("{command}: {found} instead of {line}")));
        }
    }
    Ok(said.next().map(|more| format!("{more} at the end")))
}

/// Runs a program with `input`, and returns its output.
fn talk(program: &mut Command, input: &str) -> Result<String, Trouble> {
    let not_run = |source| Trouble::NotRun { command: "redis-cli".to_owned(), source };
    let mut process =
        program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(not_run)?;
    let mut lines = process.stdin.take().expect("as asked for");
    // This write cannot deadlock, because the output for so few lines fits into the pipe.
    lines.write_all(input.as_bytes()).map_err(not_run)?;
    drop(lines);
    let output = process.wait_with_output().map_err(not_run)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Checks mass insertion of a thousand commands with `redis-cli --pipe`.
fn pipe(layout: Layout, gateway: SocketAddr, tally: &mut Tally) -> Result<(), Trouble> {
    if layout == Layout::Cluster {
        // `--pipe` does not follow redirects, and counts `MOVED` as an error.
        return Ok(());
    }
    let commands: Vec<_> = (0..1000).map(|number| format!("SET piped:{number} x\r\n")).collect();
    let mut program = Command::new("redis-cli");
    let said =
        talk(program.args(["-p", &gateway.port().to_string(), "--pipe"]), &commands.concat())?;
    if said.contains("errors: 0, replies: 1000") {
        println!("  redis-cli: --pipe");
    } else {
        tally.deviates("redis-cli", &format!("--pipe: {said}"));
    }
    Ok(())
}

/// Checks that the string tests of `redis-benchmark` finish without errors.
fn benchmark(layout: Layout, gateway: SocketAddr, tally: &mut Tally) -> Result<(), Trouble> {
    let tests = ["ping_inline", "ping_mbulk", "set", "get", "incr", "mset"];
    // With `--cluster`, `redis-benchmark` has no `PING` tests.
    let tests = if layout == Layout::Cluster { &tests[2..] } else { &tests[..] };
    let mut program = Command::new("redis-benchmark");
    program.args([
        "-p",
        &gateway.port().to_string(),
        "-n",
        "10000",
        "-c",
        "50",
        "-P",
        "16",
        "--csv",
    ]);
    program.args(["-t", &tests.join(",")]);
    if layout == Layout::Cluster {
        program.arg("--cluster");
    }
    let said = match run(&mut program) {
        Ok(said) => said,
        Err(trouble @ Trouble::Command { .. }) => {
            tally.deviates("redis-benchmark", &trouble.to_string());
            return Ok(());
        }
        Err(trouble) => return Err(trouble),
    };
    // "SET","62893.08",…
    let rates: Vec<String> = said
        .lines()
        .filter_map(|line| line.trim_matches('"').split_once("\",\""))
        .filter(|(test, _)| *test != "test")
        .filter_map(|(test, rest)| Some((test, rest.split('"').next()?.parse::<f64>().ok()?)))
        .map(|(test, rate)| format!("{test} {rate:.0}/s"))
        .collect();
    if rates.len() == tests.len() {
        println!("  redis-benchmark: {}", rates.join(", "));
    } else {
        tally.deviates("redis-benchmark", &format!("not all of {tests:?}: {said}"));
    }
    Ok(())
}
