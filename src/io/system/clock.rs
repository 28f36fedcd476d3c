//! The clocks of the process.

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sunstar_base::{Micros, Time, WallTime};

/// The process's clocks, shared by all cores: a monotonic one, which also counts while the machine
/// is suspended, and the wall clock, which may be set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The time since boot when the process started.
    uptime_at_start: Duration,
    /// The offset from `Time` to the wall clock at the start, in µs.
    wall_offset_at_start: u64,
}

/// The `Time` at process start, in µs. It is nonzero so that earlier times are representable.
const START_TIME_US: u64 = 3_600_000_000;

/// The smallest wall clock shift that is reported, in µs. Smaller ones may only reflect that the wall and monotonic
/// clocks are not read atomically.
const REPORTED_CLOCK_JUMP_US_MIN: u64 = 20_000;

impl Clock {
    pub(crate) fn start() -> Self {
        let clock = Self { uptime_at_start: time_since_boot(), wall_offset_at_start: 0 };
        Self { wall_offset_at_start: clock.wall_offset_now(), ..clock }
    }

    pub(crate) fn now(&self) -> Time {
        Time(START_TIME_US + Micros::from(time_since_boot().saturating_sub(self.uptime_at_start)).0)
    }

    /// The offset from `Time` to the wall clock at the start. It differs for every run of a node.
    pub(crate) fn wall_offset_at_start(&self) -> u64 {
        self.wall_offset_at_start
    }

    /// Returns the current offset from `Time` to the wall clock, if it has shifted from `known`.
    pub(crate) fn wall_offset_if_changed(&self, known: u64) -> Option<u64> {
        let offset = self.wall_offset_now();
        (offset.abs_diff(known) >= REPORTED_CLOCK_JUMP_US_MIN).then_some(offset)
    }

    /// Converts `now` to wall-clock time, using the current offset.
    pub(crate) fn wall_time(&self, now: Time) -> WallTime {
        WallTime(now.0.saturating_add(self.wall_offset_now()))
    }

    pub(crate) fn uptime_seconds(&self) -> u64 {
        (self.now().0 - START_TIME_US) / 1_000_000
    }

    #[expect(clippy::disallowed_methods, reason = "the one place where the server reads clocks")]
    fn wall_offset_now(&self) -> u64 {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Micros::from(wall).0.saturating_sub(self.now().0)
    }
}

/// The time since the machine was booted, including suspensions, which `Instant` leaves out.
#[expect(unsafe_code, reason = "by libc, so that tests can put wrong clocks in its place")]
fn time_since_boot() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `clock_gettime` writes only to `time`, which outlives the call.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut time) };
    assert!(result == 0, "every Linux that has io_uring has this clock");
    let seconds = u64::try_from(time.tv_sec).expect("a machine runs for positive times");
    let nanos = u32::try_from(time.tv_nsec).expect("less than a second");
    Duration::new(seconds, nanos)
}

/// Whether a time daemon keeps the wall clock right. Source: adjtimex(2).
#[expect(unsafe_code, reason = "no safe wrapper among our libraries has this call")]
pub(crate) fn is_clock_synchronized() -> io::Result<bool> {
    /// The maximum error that the kernel reports for an unsynchronized clock, in µs.
    const UNSYNCHRONIZED_ERROR: libc::c_long = 16_000_000;
    // SAFETY: `timex` consists of integers.
    let mut state: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: with `modes` zero the call sets nothing, and writes only to `state`, which outlives it.
    if unsafe { libc::adjtimex(&raw mut state) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(state.maxerror < UNSYNCHRONIZED_ERROR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_shift_is_reported_only_if_it_happened() {
        let clock = Clock::start();
        let known = clock.wall_offset_at_start();
        assert_eq!(clock.wall_offset_if_changed(known), None);
        let before = known - 2 * REPORTED_CLOCK_JUMP_US_MIN;
        let moved = clock.wall_offset_if_changed(before).expect("it was set ahead since");
        assert!(moved.abs_diff(known) < REPORTED_CLOCK_JUMP_US_MIN);
        assert!(clock.now() >= Time(START_TIME_US));
    }
}
