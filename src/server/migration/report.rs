//! What an import tells its user: progress, and the final report.

use serde_json::json;
use sunstar_base::{Micros, Time};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::Clock;

use super::options::Options;
use super::skipped::Skipped;

pub(super) struct Report {
    /// Keys taken from snapshots.
    pub(super) keys: u64,
    /// Keys of files that were left out because they had expired.
    pub(super) expired: u64,
    /// Libraries of functions that were stored.
    pub(super) libraries: usize,
    /// Commands of the replication stream that changed keys, or keys that were read again after an event.
    pub(super) changes: u64,
    /// For a running source: whether it refused writes when the import ended.
    pub(super) fenced: Option<bool>,
    /// Whether keys may have been sent to a target that was empty.
    pub(super) has_begun: bool,
    pub(super) skipped: Skipped,
    pub(super) progress: Progress,
}

impl Report {
    pub(super) fn new(options: &Options) -> Result<Self, Failure> {
        let skipped = Skipped::new(options.skipped_file.as_deref(), options.skip_unsupported)?;
        Ok(Self {
            keys: 0,
            expired: 0,
            libraries: 0,
            changes: 0,
            fenced: None,
            has_begun: false,
            skipped,
            progress: Progress::new(),
        })
    }

    pub(super) fn print(&self, options: &Options, failure: Option<&Failure>) {
        let Self { keys, expired, libraries, changes, fenced, skipped, progress, .. } = self;
        let seconds = progress.seconds();
        if options.output == "json" {
            let report = json!({
                "keys": keys,
                "expired": expired,
                "libraries": libraries,
                "changes": changes,
                "fenced": fenced,
                "skipped": skipped.to_json(),
                "seconds": seconds,
                "error": failure.map(|failure| &failure.text),
            });
            return println!("{report}");
        }
        print!("{skipped}");
        if *expired > 0 {
            println!("already expired: {expired}");
        }
        if *libraries > 0 {
            println!("function libraries: {libraries}");
        }
        match fenced {
            _ if options.dry_run && (failure.is_none() || *keys > 0) => {
                println!("dry run: found {keys} keys to import");
            }
            _ if failure.is_some() => {}
            None => println!("imported {keys} keys in {seconds:.1} s"),
            Some(fenced) => {
                println!("imported {keys} keys and {changes} later writes in {seconds:.1} s");
                println!("{}", if *fenced { FENCED } else { NOT_FENCED });
            }
        }
    }
}

const FENCED: &str =
    "Redis refuses writes and the import is complete: point the clients at Sunstar";
const NOT_FENCED: &str = "Redis may still accept writes: they are no longer copied";

/// Prints a line to standard error every two seconds, unless it is the same as the last.
pub(super) struct Progress {
    clock: Clock,
    started: Time,
    shown_at: Time,
    shown: String,
}

impl Progress {
    pub(super) fn new() -> Self {
        let clock = Clock::new();
        let started = clock.now();
        Self { clock, started, shown_at: started, shown: String::new() }
    }

    pub(super) fn show(&mut self, line: impl FnOnce() -> String) {
        let now = self.clock.now();
        if now.since(self.shown_at) < Micros::from_secs(2) {
            return;
        }
        let line = line();
        if line != self.shown {
            eprintln!("{line}");
        }
        (self.shown_at, self.shown) = (now, line);
    }

    pub(super) fn seconds(&self) -> f64 {
        std::time::Duration::from_micros(self.clock.now().since(self.started).0).as_secs_f64()
    }
}

/// The time of day in milliseconds since the Unix epoch.
pub(super) fn date_ms() -> i64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}
