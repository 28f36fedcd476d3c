//! The data directories and backups that releases wrote: a program opens them, and they hold what they held.

mod aborted;
mod across;
mod compact;
mod consumers;
mod drawn;
mod embedded;
mod feeds;
mod nodes;
mod strings;
mod trimmed;
mod typed;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;
use std::time::Instant;
use std::{io, thread};

use sha2::{Digest, Sha256};
use sunstar_testbed::Testbed;

use self::nodes::Hosts;
use crate::release::{
    ABORTED, ACROSS, COMPACT, CONSUMERS, DRAWN, EMBEDDED, FEEDS, Release, STRINGS, TRIMMED, TYPED,
};

/// The check of one archive.
struct Job<'a> {
    name: String,
    /// The addresses that it needs for itself, if its archive names any.
    hosts: Option<Hosts>,
    /// Returns the faults.
    run: Box<dyn FnOnce() -> io::Result<Vec<String>> + Send + 'a>,
}

/// Returns what is wrong, one line each.
pub(crate) fn check(testbed: &Testbed, releases: &[Release]) -> io::Result<Vec<String>> {
    let mut queues: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for release in releases {
        for job in jobs(testbed, release) {
            queues.entry(job.hosts).or_default().push(job);
        }
    }
    if queues.is_empty() {
        return Ok(vec!["no release has stored anything".to_owned()]);
    }
    let _lock = nodes::lock_hosts()?;
    Ok(thread::scope(|scope| {
        let work =
            |queue: Vec<_>| scope.spawn(|| queue.into_iter().flat_map(run).collect::<Vec<_>>());
        let threads: Vec<_> = queues.into_values().map(work).collect();
        threads.into_iter().flat_map(|it| it.join().expect("jobs panic apart")).collect()
    }))
}

/// Has the program write all archives into the folder of a new release.
pub(crate) fn record(testbed: &Testbed, release: &Path) -> io::Result<()> {
    let _lock = nodes::lock_hosts()?;
    strings::record(testbed, &release.join(STRINGS))?;
    typed::record(testbed, &release.join(TYPED))
}

fn jobs<'a>(testbed: &'a Testbed, release: &Release) -> Vec<Job<'a>> {
    let mut jobs = Vec::new();
    let name = |set| format!("{} {set}", release.name);
    if let Some(folder) = release.part(STRINGS) {
        for (set, hosts, _) in strings::SETS {
            let path = folder.join(set);
            let run = Box::new(move || strings::check(testbed, &path, hosts));
            jobs.push(Job { name: name(set), hosts: Some(hosts), run });
        }
    }
    if let Some(folder) = release.part(TYPED) {
        let other = folder.clone();
        let run = Box::new(move || typed::check_directories(testbed, &folder));
        jobs.push(Job { name: name("typed"), hosts: Some(Hosts::Three), run });
        let run = Box::new(move || typed::check_backup(testbed, &other));
        jobs.push(Job { name: name("backup"), hosts: None, run });
    }
    for (part, contents) in [
        (ACROSS, across::CONTENTS),
        (CONSUMERS, consumers::CONTENTS),
        (COMPACT, compact::CONTENTS),
        (DRAWN, drawn::CONTENTS),
        (FEEDS, feeds::CONTENTS),
        (TRIMMED, trimmed::CONTENTS),
    ] {
        let Some(folder) = release.part(part) else { continue };
        let other = folder.clone();
        let run = Box::new(move || across::check_directories(testbed, &folder, contents));
        jobs.push(Job { name: name(part), hosts: Some(Hosts::Three), run });
        let run = Box::new(move || across::check_backup(testbed, &other, contents));
        jobs.push(Job { name: format!("{} backup {part}", release.name), hosts: None, run });
    }
    if let Some(folder) = release.part(FEEDS) {
        let run = Box::new(move || feeds::check_encrypted_backup(testbed, &folder));
        jobs.push(Job { name: name("encrypted backup"), hosts: None, run });
    }
    if let Some(folder) = release.part(ABORTED) {
        let run = Box::new(move || aborted::check(testbed, &folder));
        jobs.push(Job { name: name("aborted"), hosts: Some(Hosts::One), run });
    }
    if let Some(folder) = release.part(EMBEDDED) {
        let run = Box::new(move || embedded::check(&folder));
        jobs.push(Job { name: name(EMBEDDED), hosts: Some(Hosts::One), run });
    }
    jobs
}

/// Runs a job in a thread of its own, so that its panic is one fault and the next job still runs.
fn run(Job { name, run, .. }: Job) -> Vec<String> {
    let began = Instant::now();
    let outcome = thread::scope(|scope| {
        let thread = thread::Builder::new().name(name.clone()).spawn_scoped(scope, run);
        thread.expect("a thread").join()
    });
    let faults = match outcome {
        Ok(faults) => faults.unwrap_or_else(|error| vec![error.to_string()]),
        Err(_) => vec!["could not go on; its panic is printed above".to_owned()],
    };
    let verdict = if faults.is_empty() { "holds what it held" } else { "FAILED" };
    println!("{name}: {verdict} ({:.1} s)", began.elapsed().as_secs_f64());
    faults.iter().map(|fault| format!("{name}: {fault}")).collect()
}

/// How the lines `found` differ from those `expected`. Lines of JSON are compared by their values.
fn differences(when: &str, expected: &[String], found: &[String]) -> Vec<String> {
    let normal = |line: &String| {
        serde_json::from_str::<serde_json::Value>(line).map_or(line.clone(), |it| it.to_string())
    };
    let [expected, found]: [BTreeSet<_>; 2] =
        [expected, found].map(|lines| lines.iter().map(normal).collect());
    let sides = [("missing or changed", &expected - &found), ("not expected", &found - &expected)];
    let describe = |(what, lines): (_, BTreeSet<String>)| {
        Some(format!("{when}: {} {what}, such as {:.300}", lines.len(), lines.first()?))
    };
    sides.into_iter().filter_map(describe).collect()
}

/// A character for each byte, so that JSON can hold any bytes.
fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().fold(String::new(), |mut hex, byte| {
        write!(hex, "{byte:02x}").expect("a string has room");
        hex
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_value_or_expiry_and_a_lost_or_further_key_are_reported() {
        let compare = |found: &[&str]| {
            let found: Vec<_> = found.iter().map(ToString::to_string).collect();
            differences("now", &[r#"["\u00ff", "v", -1]"#.to_owned()], &found)
        };
        assert_eq!(compare(&[r#"["ÿ","v",-1]"#]), Vec::<String>::new());
        assert_eq!(compare(&[]), [r#"now: 1 missing or changed, such as ["ÿ","v",-1]"#]);
        assert_eq!(compare(&[r#"["ÿ","v",-1]"#, "more"]), ["now: 1 not expected, such as more"]);
        assert_eq!(compare(&[r#"["ÿ","w",-1]"#]).len(), 2);
        assert_eq!(compare(&[r#"["ÿ","v",7]"#]).len(), 2);
    }
}
