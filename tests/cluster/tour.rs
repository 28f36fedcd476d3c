//! Types the commands of `docs/tour.md` into a shell whose only program is `sunstar`, and compares their output.
//!
//! - A command that ends in `# terminal N` keeps running until a line `^C # terminal N`.
//! - In the output shown, a line `…` stands for any lines, and a final `…` for the rest of a line.
//! - Only what [`masked`] hides may differ.
//! - A reader is slower than this test, so a command that only shows the cluster is repeated until it agrees.
//! - Reserved ports replace those on the page.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};

use sunstar_testbed::wait::{TIMEOUT, poll};
use sunstar_testbed::{Process, Signal, admit, free_address, wait_for};

use crate::support::manual::{between, read};
use crate::support::testbed;

#[test]
fn the_tour_runs_as_written() {
    admit(6);
    let home = testbed().new_directory();
    let (home, first_port) = (home.path(), reserve_ports(PAGE_PORTS));
    install(home, first_port);
    let page = (0..PAGE_PORTS).fold(read("docs/tour.md").replace("\\\n", ""), |page, offset| {
        page.replace(&format!(":{}", 7_400 + offset), &format!(":{}", first_port + offset))
    });
    let (mut shell, mut terminals) = (Shell::open(home), BTreeMap::new());
    for (line, shown) in steps(&page) {
        println!("$ {line}");
        let Some((command, terminal)) = line.split_once("# terminal ") else {
            let is_view = VIEWS.iter().any(|view| line.starts_with(&format!("sunstar ctl {view}")));
            assert_prints(&shown, is_view, || shell.run(line));
            continue;
        };
        let log = home.join(format!("terminal-{terminal}"));
        if command.trim() == "^C" {
            let mut process: Process = terminals.remove(terminal).expect("a running command");
            assert_eq!(process.exit_status(), None, "{}", read(&log));
            process.signal(Signal::INT);
            assert!(process.await_exit().success(), "{}", read(&log));
        } else {
            let started =
                Process::spawn_logged(sh(home).arg("-c").arg(format!("exec {command}")), &log);
            terminals.insert(terminal, started.unwrap());
        }
        assert_prints(&shown, terminals.contains_key(terminal), || (true, read(&log)));
    }
    assert!(terminals.is_empty() && home.join("tour/history").exists());
}

#[test]
fn other_output_is_noticed() {
    assert!(agrees(&["a …", "…", "g1: term 2, b"], &["a b c", "d", "g1:  term 13, b"]));
    for (shown, printed) in [("11", "12"), ("errors 0", "errors 1"), ("n1", "n2"), ("a", "a b")] {
        assert!(!agrees(&[shown], &[printed]), "{shown}");
    }
    assert!(!agrees(&["a"], &["a", "b"]) && !agrees(&["…", "a"], &["b"]));
}

/// The subcommands of `ctl` that change nothing.
const VIEWS: [&str; 4] = ["status", "nodes", "query", "group members"];

/// The page uses this many ports from 7400: three for each of four nodes, and two for the last one's Redis clients.
const PAGE_PORTS: u16 = 14;

/// Returns each command of the page with the lines shown below it.
fn steps(page: &str) -> Vec<(&str, Vec<&str>)> {
    let mut steps: Vec<(_, Vec<_>)> = Vec::new();
    for line in between(page, "```console\n", "```").flat_map(str::lines) {
        match line.strip_prefix("$ ").or(line.starts_with("^C").then_some(line)) {
            Some(command) => steps.push((command, Vec::new())),
            None => steps.last_mut().expect("a command").1.push(line),
        }
    }
    steps
}

fn assert_prints(shown: &[&str], may_repeat: bool, mut run: impl FnMut() -> (bool, String)) {
    let (mut succeeded, mut printed) = (false, String::new());
    let is_right = poll(TIMEOUT, || {
        (succeeded, printed) = run();
        let is_right = succeeded && agrees(shown, &printed.trim_end().lines().collect::<Vec<_>>());
        (is_right || !may_repeat).then_some(is_right)
    });
    println!("{printed}");
    assert!(is_right == Some(true), "succeeded: {succeeded}; the page has:\n{}", shown.join("\n"));
}

fn agrees(shown: &[&str], printed: &[&str]) -> bool {
    has_lines(&masked(shown), &masked(printed))
}

fn has_lines(shown: &[String], printed: &[String]) -> bool {
    match (shown, printed) {
        ([line, rest @ ..], _) if line == "…" => {
            (0..=printed.len()).any(|at| has_lines(rest, &printed[at..]))
        }
        ([line, shown @ ..], [other, printed @ ..]) => {
            line.strip_suffix('…').map_or(line == other, |start| other.starts_with(start))
                && has_lines(shown, printed)
        }
        _ => shown.is_empty() && printed.is_empty(),
    }
}

/// Returns the lines with single spaces, and with `#` for what depends on timing.
fn masked(lines: &[&str]) -> Vec<String> {
    const COLUMNS: &str =
        "APPLIED,BEGAN,BY,COMMANDS,COMMIT,LAG,LEADS,MATCH,READS,STALLS,STATE BYTES,TERM";
    let mut titles = Vec::new();
    let masked = lines.iter().map(|line| {
        let mut cells: Vec<_> =
            line.split("  ").map(str::trim).filter(|it| !it.is_empty()).collect();
        if line.chars().all(|it| it == ' ' || it.is_ascii_uppercase()) {
            titles.clone_from(&cells);
        } else {
            for (cell, title) in cells.iter_mut().zip(&titles) {
                if COLUMNS.split(',').any(|it| it == *title) {
                    *cell = "#";
                }
            }
        }
        let padded = format!(" {} ", cells.join(" "));
        let words: Vec<_> = padded.split(' ').map(|word| word.trim_end_matches(',')).collect();
        let words =
            words.windows(3).map(|it| if varies(it[0], it[1], it[2]) { "#" } else { it[1] });
        words.collect::<Vec<_>>().join(" ")
    });
    masked.collect()
}

fn varies(before: &str, word: &str, after: &str) -> bool {
    let labels = ["term", "commit", "flight", "commands", "reads", "writes"];
    let units = ["s", "ms", "µs", "ops/s", "per", "commands", "answers"];
    let is_successor = before == "leader" && ["n2", "n3"].contains(&word);
    is_successor
        || word.parse::<f64>().is_ok() && (labels.contains(&before) || units.contains(&after))
}

/// Returns the first of `count` consecutive reserved ports.
fn reserve_ports(count: u16) -> u16 {
    let mut ports = 0..0;
    while ports.len() < count.into() {
        let port = free_address().port();
        ports = if port == ports.end { ports.start..port + 1 } else { port..port + 1 };
    }
    ports.start
}

/// Puts a `sunstar` into `home` that differs from the real one only in its default ports.
fn install(home: &Path, client: u16) {
    let (admin, resp, other) = (client + 2, reserve_ports(3), reserve_ports(3));
    let script = format!(
        r#"#!/bin/sh
        case "$*" in
            start*|inspect*|*--target*|*--admin-addr*) ;;
            dev*) ports="--base-port {client} --resp-port {resp} --other-resp-port {other}" ;;
            ctl*) ports="--admin-addr {admin}" ;;
            *) ports="--target {client}" ;;
        esac
        exec "$PROGRAM" "$@" $ports"#
    );
    // A child writes the file. A descriptor of ours could leak into another test's fork, and make the file "busy".
    let mut writer = sh(home);
    assert!(
        writer.args(["-c", r#"echo "$0" >sunstar"#, &script]).status().expect("writable").success()
    );
    fs::set_permissions(home.join("sunstar"), PermissionsExt::from_mode(0o755)).expect("writable");
}

fn sh(home: &Path) -> Command {
    let mut command = Command::new("/bin/sh");
    command.current_dir(home).env_clear().env("PATH", home).env("PROGRAM", testbed().program());
    command
}

/// The reader's shell. Its jobs are killed when it is dropped, and when this process ends.
struct Shell<'a> {
    home: &'a Path,
    input: ChildStdin,
    _process: Process,
    /// Leads the shell's process group, and kills the group when its own input closes.
    watchdog: std::process::Child,
}

impl<'a> Shell<'a> {
    fn open(home: &'a Path) -> Self {
        let script = ["-c", "read -r _; kill -9 0"];
        let watchdog = sh(home).args(script).process_group(0).stdin(Stdio::piped()).spawn();
        let watchdog = watchdog.expect("a shell");
        let group = watchdog.id().cast_signed();
        let mut process =
            Process::spawn(sh(home).process_group(group).stdin(Stdio::piped())).expect("a shell");
        Self { home, input: process.take_stdin().expect("piped"), _process: process, watchdog }
    }

    /// Returns whether `line` succeeded, and what it printed.
    fn run(&mut self, line: &str) -> (bool, String) {
        let file = self.home.join("code");
        fs::write(&file, "").expect("writable");
        writeln!(self.input, "{{ {line}\n}} >output 2>&1; echo $? >code").expect("the shell runs");
        let code = wait_for(line, || Some(read(&file)).filter(|code| code.ends_with('\n')));
        (code == "0\n", read(self.home.join("output")))
    }
}

impl Drop for Shell<'_> {
    fn drop(&mut self) {
        // Waiting closes the watchdog's input.
        _ = self.watchdog.wait();
    }
}
