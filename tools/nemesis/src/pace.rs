//! The run's clock, its sleeps, and the handling of Ctrl-C.
//!
//! Deadlines count only the time in which the machine runs. A suspended laptop, a paused virtual machine or a
//! tester's SIGSTOP stalls this program too, and must not count against the cluster. A thread that wakes
//! twenty times a second detects such stalls, and their duration is subtracted.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};
use sunstar_client::blocking::Clock;

use crate::trouble::{Result, Trouble};

/// The run's clock and its interrupt flag.
#[derive(Clone, Debug)]
pub(crate) struct Pace {
    clock: Clock,
    /// Set by the first SIGINT or SIGTERM.
    interrupted: Arc<AtomicBool>,
    /// The total time for which this program was stalled, in milliseconds.
    stood_still_ms: Arc<AtomicU64>,
}

impl Pace {
    /// Starts the clock and takes the signals over. A second Ctrl-C ends the program at once.
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn start() -> io::Result<Self> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            // The shutdown hook is registered first, so that the first signal finds the flag unset.
            let again = Arc::clone(&interrupted);
            signal_hook::flag::register_conditional_shutdown(signal, 130, again)?;
            signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
        }
        let pace =
            Self { clock: Clock::new(), interrupted, stood_still_ms: Arc::new(AtomicU64::new(0)) };
        let watched = pace.clone();
        std::thread::Builder::new().name("pace".into()).spawn(move || watched.watch())?;
        Ok(pace)
    }

    /// Returns the time since the start of the run.
    pub(crate) fn now(&self) -> Duration {
        Duration::from_micros(self.clock.now().0)
    }

    /// Returns the time since the start of the run, excluding stalls.
    pub(crate) fn running_time(&self) -> Duration {
        self.now().saturating_sub(self.stood_still())
    }

    /// Returns the total duration of stalls.
    pub(crate) fn stood_still(&self) -> Duration {
        Duration::from_millis(self.stood_still_ms.load(Ordering::Relaxed))
    }

    /// Sleeps for `time`, not counting stalls.
    ///
    /// # Errors
    /// If Ctrl-C came.
    pub(crate) fn pause(&self, time: Duration) -> Result<()> {
        let until = self.running_time() + time;
        loop {
            if self.interrupted.load(Ordering::Relaxed) {
                return Err(Trouble::Interrupted);
            }
            let left = until.saturating_sub(self.running_time());
            if left.is_zero() {
                return Ok(());
            }
            sleep(left.min(WAKE));
        }
    }

    /// Polls `attempt` until it yields a value, and returns that value.
    ///
    /// # Errors
    /// If there is no value within `limit`. That is a violation, because only guaranteed events are awaited.
    pub(crate) fn wait_for<T>(
        &self,
        what: &str,
        limit: Duration,
        mut attempt: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let start = self.running_time();
        loop {
            if let Some(found) = attempt()? {
                return Ok(found);
            }
            if self.running_time().saturating_sub(start) > limit {
                let text = format!("{what}: not within {} s", limit.as_secs_f64());
                return Err(Trouble::Broken(text));
            }
            self.pause(WAKE)?;
        }
    }

    fn watch(&self) {
        let mut last = self.now();
        loop {
            sleep(WAKE);
            let now = self.now();
            let late = now.saturating_sub(last + WAKE);
            if late > LATE_MAX {
                let late = u64::try_from(late.as_millis()).unwrap_or(u64::MAX);
                self.stood_still_ms.fetch_add(late, Ordering::Relaxed);
            }
            last = now;
        }
    }
}

/// The polling interval for conditions and for stall detection.
const WAKE: Duration = Duration::from_millis(50);

/// The wake-up delay above which the machine counts as stalled rather than busy.
const LATE_MAX: Duration = Duration::from_millis(750);

#[expect(clippy::disallowed_methods, reason = "real processes live in real time")]
fn sleep(time: Duration) {
    std::thread::sleep(time);
}
