//! An import's progress output and final report.

use std::fmt::Display;

use serde_json::json;
use sunstar_base::{Micros, Time};
use sunstar_cli::failure::Failure;
use sunstar_cli::pace::Pace;
use sunstar_cli::{errln, out, outln};
use sunstar_client::blocking::Clock;

use super::options::Options;
use super::skipped::SkipLog;

pub(super) struct Report {
    pub(super) imported_keys: u64,
    /// The number of keys in files that were omitted because they had expired.
    pub(super) expired_keys: u64,
    pub(super) library_count: usize,
    /// The number of replicated write commands, or of keys reread after a keyspace event.
    pub(super) change_count: u64,
    /// Whether a live source was rejecting writes when the import ended. `None` for files.
    pub(super) source_writes_blocked: Option<bool>,
    /// Whether the import may have written keys to a previously empty target cluster.
    pub(super) may_have_written_keys: bool,
    pub(super) skipped: SkipLog,
    pub(super) progress: ProgressPrinter,
}

impl Report {
    pub(super) fn new(options: &Options) -> Result<Self, Failure> {
        Ok(Self {
            imported_keys: 0,
            expired_keys: 0,
            library_count: 0,
            change_count: 0,
            source_writes_blocked: None,
            may_have_written_keys: false,
            skipped: SkipLog::new(options.skipped_file.as_deref(), options.skip_unsupported)?,
            progress: ProgressPrinter::new(),
        })
    }

    pub(super) fn print(&self, options: &Options, failure: Option<&Failure>) {
        let Self { imported_keys, expired_keys, library_count, change_count, skipped, .. } = self;
        let seconds = self.progress.elapsed_seconds();
        if options.output == "json" {
            let report = json!({
                "keys": imported_keys,
                "expired": expired_keys,
                "libraries": library_count,
                "changes": change_count,
                "fenced": self.source_writes_blocked,
                "skipped": skipped.to_json(),
                "seconds": seconds,
                "error": failure.map(|failure| &failure.text),
            });
            return outln!("{report}");
        }
        out!("{skipped}");
        if *expired_keys > 0 {
            outln!("already expired: {expired_keys}");
        }
        if *library_count > 0 {
            outln!("function libraries: {library_count}");
        }
        match self.source_writes_blocked {
            _ if options.dry_run && (failure.is_none() || *imported_keys > 0) => {
                outln!("dry run: found {imported_keys} keys to import");
            }
            _ if failure.is_some() => {}
            None => outln!("imported {imported_keys} keys in {seconds:.1} s"),
            Some(fenced) => {
                outln!(
                    "imported {imported_keys} keys and {change_count} later writes in {seconds:.1} s"
                );
                outln!("{}", if fenced { WRITES_BLOCKED_NOTE } else { STILL_WRITABLE_NOTE });
            }
        }
    }
}

const WRITES_BLOCKED_NOTE: &str =
    "Redis refuses writes and the import is complete: point the clients at Sunstar";
const STILL_WRITABLE_NOTE: &str = "Redis may still accept writes: they are no longer copied";

/// Prints the import's progress to standard error every two seconds, unless the line is unchanged.
pub(super) struct ProgressPrinter {
    clock: Clock,
    started_at: Time,
    pass_started_at: Time,
    /// How far the pass was when it last looked at the clock.
    pass_checked_bytes: u64,
    last_printed_at: Time,
    last_line: String,
}

impl ProgressPrinter {
    pub(super) fn new() -> Self {
        let clock = Clock::new();
        let started_at = clock.now();
        Self {
            clock,
            started_at,
            pass_started_at: started_at,
            pass_checked_bytes: 0,
            last_printed_at: started_at,
            last_line: String::new(),
        }
    }

    pub(super) fn begin_pass(&mut self) {
        (self.pass_started_at, self.pass_checked_bytes) = (self.clock.now(), 0);
    }

    /// Shows that the pass has read `done` of the `total` bytes that it takes from `file`.
    pub(super) fn show_pass(&mut self, activity: &str, file: impl Display, done: u64, total: u64) {
        // A look at the clock costs as much as a small key.
        if done < self.pass_checked_bytes + (16 << 10) {
            return;
        }
        self.pass_checked_bytes = done;
        let elapsed = self.clock.now().since(self.pass_started_at).into();
        self.show(|| {
            let pace = Pace { elapsed, done, total }.of_bytes(done);
            format!("{activity} {file}: {}%, {pace}", done * 100 / total.max(1))
        });
    }

    pub(super) fn show(&mut self, line: impl FnOnce() -> String) {
        let now = self.clock.now();
        if now.since(self.last_printed_at) < Micros::from_secs(2) {
            return;
        }
        let line = line();
        if line != self.last_line {
            errln!("{line}");
        }
        (self.last_printed_at, self.last_line) = (now, line);
    }

    pub(super) fn elapsed_seconds(&self) -> f64 {
        std::time::Duration::from_micros(self.clock.now().since(self.started_at).0).as_secs_f64()
    }
}

pub(super) fn unix_time_ms() -> i64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}
