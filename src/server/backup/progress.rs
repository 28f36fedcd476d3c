//! Clock access and human-readable progress output.

#![expect(clippy::disallowed_methods, reason = "cuts have dates, and copies are paced")]

use std::time::{Duration, Instant, SystemTime};

use chrono::{DateTime, SecondsFormat};
use sunstar_base::backoff::Backoff;
use sunstar_base::{SLOT_COUNT, WallTime};
use sunstar_cli::errln;
use sunstar_cli::pace::Pace;
pub(super) use sunstar_remote::admin_request::now;

const PRINT_INTERVAL: Duration = Duration::from_secs(2);

const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// Prints progress lines to standard error, at most one per `PRINT_INTERVAL` and none during the first.
pub(super) struct ProgressPrinter {
    started_at: Instant,
    last_printed_at: Instant,
    /// The units that were done at the last line.
    last_done: u64,
}

impl ProgressPrinter {
    pub(super) fn new() -> Self {
        Self { started_at: now(), last_printed_at: now(), last_done: 0 }
    }

    /// Prints the line for work of which `done` of `total` units are done, if one is due.
    pub(super) fn print_pace(&mut self, done: u64, total: u64, line: impl FnOnce(Pace) -> String) {
        let (started_at, mut last_done) = (self.started_at, self.last_done);
        self.print_if_due(|| {
            // Within a unit that takes this long, the others say nothing about the time left.
            let done = if std::mem::replace(&mut last_done, done) == done { 0 } else { done };
            line(Pace { elapsed: started_at.elapsed(), done, total })
        });
        self.last_done = last_done;
    }

    /// Prints the line for a pass over all slots, if one is due.
    pub(super) fn print_slots(&mut self, activity: &str, slots: u16, keys: usize) {
        self.print_pace(slots.into(), SLOT_COUNT.into(), |pace| {
            format!(
                "{activity}: {slots} of {SLOT_COUNT} slots, {keys} keys, {}",
                pace.of_keys(keys)
            )
        });
    }

    pub(super) fn print_if_due(&mut self, line: impl FnOnce() -> String) {
        if self.last_printed_at.elapsed() >= PRINT_INTERVAL {
            self.last_printed_at = now();
            log(&line());
        }
    }
}

/// Prints a line to standard error, or within a node to its log.
pub(super) fn log(line: &str) {
    if tracing::dispatcher::has_been_set() {
        return tracing::debug!("{line}");
    }
    errln!("{line}");
}

pub(super) fn sleep_until(time: Instant) {
    std::thread::sleep(time.saturating_duration_since(now()));
}

/// Returns the retry delay after failures that have lasted `failing`. Delays start at `least` and grow by 25 % each.
pub(super) fn backoff(failing: Duration, least: Duration) -> Duration {
    let backoff = Backoff { first: least.into(), longest: BACKOFF_MAX.into() };
    backoff.after_failing(failing.into()).into()
}

/// Returns the current wall-clock time.
pub fn wall_time() -> WallTime {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// Formats a time as RFC 3339, which `--at` accepts.
pub(super) fn format_time(time: WallTime) -> String {
    let date = DateTime::from_timestamp_micros(time.0.cast_signed()).unwrap_or_default();
    date.to_rfc3339_opts(SecondsFormat::Micros, true)
}

pub(super) fn format_size(bytes: u64) -> String {
    if bytes < 10 << 20 {
        format!("{} KiB", bytes.div_ceil(1 << 10))
    } else {
        format!("{} MiB", bytes >> 20)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_with_the_outage_up_to_a_limit() {
        let rest = |seconds| backoff(Duration::from_secs(seconds), Duration::from_millis(200));
        assert_eq!([0, 2, 8, 3_600].map(|it| rest(it).as_millis()), [200, 500, 2_000, 4_000]);
    }
}
