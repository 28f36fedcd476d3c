//! Clocks, and progress for people to read.

#![expect(clippy::disallowed_methods, reason = "cuts have dates, and copies are paced")]

use std::io::Write;
use std::time::{Duration, Instant, SystemTime};

use chrono::{DateTime, SecondsFormat};
use sunstar_base::WallTime;
use sunstar_base::backoff::Backoff;

/// The name by which log filters know this file's events.
const LOG_TARGET: &str = "sunstar::server::backup::progress";

/// Between two lines of progress.
const INTERVAL: Duration = Duration::from_secs(2);

/// The longest rest between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// Prints progress to standard error, once the work has taken a while.
pub(super) struct Ticker(Instant);

impl Ticker {
    pub(super) fn new() -> Self {
        Self(now())
    }

    pub(super) fn tick(&mut self, line: impl FnOnce() -> String) {
        if self.0.elapsed() >= INTERVAL {
            self.0 = now();
            note(&line());
        }
    }
}

/// Prints a line to standard error, or within a node to its log. A closed terminal does not end a backup.
pub(super) fn note(line: &str) {
    if tracing::dispatcher::has_been_set() {
        return tracing::debug!(target: LOG_TARGET, "{line}");
    }
    let _ = writeln!(std::io::stderr(), "{line}");
}

pub(super) fn now() -> Instant {
    Instant::now()
}

pub(super) fn sleep_until(time: Instant) {
    std::thread::sleep(time.saturating_duration_since(now()));
}

/// The rest before another attempt at what has been failing for `failing`. Rests grow by a quarter each, from `least`.
pub(super) fn backoff(failing: Duration, least: Duration) -> Duration {
    Backoff { first: least.into(), longest: BACKOFF_MAX.into() }
        .after_failing(failing.into())
        .into()
}

/// The present date and time.
pub fn wall() -> WallTime {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// In a form that `--at` takes.
pub(super) fn date(time: WallTime) -> String {
    let date = DateTime::from_timestamp_micros(time.0.cast_signed()).unwrap_or_default();
    date.to_rfc3339_opts(SecondsFormat::Micros, true)
}

pub(super) fn size(bytes: u64) -> String {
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
    fn rests_grow_with_the_outage_up_to_a_limit() {
        let rest = |seconds| backoff(Duration::from_secs(seconds), Duration::from_millis(200));
        assert_eq!([0, 2, 8, 3_600].map(|it| rest(it).as_millis()), [200, 500, 2_000, 4_000]);
    }
}
