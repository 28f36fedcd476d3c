//! The clocks of the process.

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sunstar_base::{Time, WallTime};

/// The process's clocks, shared by all cores: a monotonic one, which also counts while the machine
/// is suspended, and the wall clock, which may be set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The time since boot when the process started.
    origin: Duration,
    /// The offset from `Time` to the wall clock at the start, in µs.
    wall_offset: u64,
}

/// The `Time` at which the process starts, in µs. It is not zero, so that an earlier time can be
/// named at any moment.
const ORIGIN: u64 = 3_600_000_000;

/// The smallest shift of the wall clock against the monotonic one that is reported, in µs: the two
/// are not read at the same moment.
const WALL_MOVED_MIN: u64 = 20_000;

impl Clock {
    pub(crate) fn start() -> Self {
        let clock = Self { origin: since_boot(), wall_offset: 0 };
        Self { wall_offset: clock.wall_offset_now(), ..clock }
    }

    pub(crate) fn now(&self) -> Time {
        Time(ORIGIN + micros(since_boot().saturating_sub(self.origin)))
    }

    /// The offset from `Time` to the wall clock at the start. It differs for every run of a node.
    pub(crate) fn wall_offset(&self) -> u64 {
        self.wall_offset
    }

    /// The present offset from `Time` to the wall clock, if it has moved away from `known`.
    pub(crate) fn moved_from(&self, known: u64) -> Option<u64> {
        let offset = self.wall_offset_now();
        (offset.abs_diff(known) >= WALL_MOVED_MIN).then_some(offset)
    }

    /// The time of day at `now`, as far as that is known now.
    pub(crate) fn wall(&self, now: Time) -> WallTime {
        WallTime(now.0.saturating_add(self.wall_offset_now()))
    }

    /// Seconds since the process began.
    pub(crate) fn uptime_seconds(&self) -> u64 {
        (self.now().0 - ORIGIN) / 1_000_000
    }

    #[expect(clippy::disallowed_methods, reason = "the one place where the server reads clocks")]
    fn wall_offset_now(&self) -> u64 {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        micros(wall).saturating_sub(self.now().0)
    }
}

/// The time since the machine was booted, including suspensions, which `Instant` leaves out.
#[expect(unsafe_code, reason = "by libc, so that tests can put wrong clocks in its place")]
fn since_boot() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: it writes to `time` alone, which outlives the call.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert!(result == 0, "every Linux that has io_uring has this clock");
    let seconds = u64::try_from(time.tv_sec).expect("a machine runs for positive times");
    let nanos = u32::try_from(time.tv_nsec).expect("less than a second");
    Duration::new(seconds, nanos)
}

/// Whether a time daemon keeps the wall clock right. Source: adjtimex(2).
#[expect(unsafe_code, reason = "no safe wrapper among our libraries has this call")]
pub(crate) fn is_clock_synchronized() -> io::Result<bool> {
    /// The kernel's bound on the error when nobody corrects the clock, µs.
    const UNKNOWN_ERROR: libc::c_long = 16_000_000;
    // SAFETY: `timex` consists of integers.
    let mut state: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: with `modes` zero the call sets nothing, and writes only to `state`, which outlives it.
    if unsafe { libc::adjtimex(&raw mut state) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(state.maxerror < UNKNOWN_ERROR)
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).expect("five hundred thousand years fit")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_that_was_set_is_told_of_and_one_that_was_not_is_not() {
        let clock = Clock::start();
        let known = clock.wall_offset();
        assert_eq!(clock.moved_from(known), None);
        let before = known - 2 * WALL_MOVED_MIN;
        let moved = clock.moved_from(before).expect("it was set ahead since");
        assert!(moved.abs_diff(known) < WALL_MOVED_MIN);
        assert!(clock.now() >= Time(ORIGIN));
    }
}
