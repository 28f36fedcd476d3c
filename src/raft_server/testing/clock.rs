//! A host's own view of virtual time.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use sunstar_base::{Micros, Time, WallTime};

use super::simulation::Simulation;
use crate::parts::Clock;

/// The date at which every simulation begins: 2030-01-01.
const START_DATE: WallTime = WallTime(1_893_456_000_000_000);
/// The rate of a perfect clock, in thousandths.
const NOMINAL_RATE_PER_MILLE: u64 = 1000;
const DRIFT_PER_MILLE_MAX: u64 = 5;
/// How many times in a row a host may sleep until a time already past, before that counts as a busy loop.
const EXPIRED_SLEEPS_MAX: u32 = 20_000;

/// A [`Clock`] on virtual time. Each has its own origin, runs up to 0.5 % fast or slow, and starts with a wall time up
/// to 20 ms behind. Clones share the same clock.
#[derive(Clone, Debug)]
pub struct VirtualClock(Rc<ClockState>);

#[derive(Debug)]
struct ClockState {
    simulation: Simulation,
    monotonic_origin: u64,
    rate_per_mille: u64,
    /// The wall clock's offset from true time, in microseconds.
    wall_clock_offset_us: Cell<i64>,
    expired_sleep_count: Cell<u32>,
}

impl VirtualClock {
    /// Creates a clock whose drift and offset are derived from the simulation's seed.
    pub fn new(simulation: &Simulation) -> Self {
        Self(Rc::new(ClockState {
            monotonic_origin: simulation.random(1 << 40),
            rate_per_mille: NOMINAL_RATE_PER_MILLE - DRIFT_PER_MILLE_MAX
                + simulation.random(2 * DRIFT_PER_MILLE_MAX + 1),
            wall_clock_offset_us: Cell::new(-simulation.random(20_000).cast_signed()),
            expired_sleep_count: Cell::new(0),
            simulation: simulation.clone(),
        }))
    }

    /// Sets the wall clock's offset from true time, in milliseconds. The monotonic time does not jump.
    pub fn set_skew_millis(&self, millis: i64) {
        self.0.wall_clock_offset_us.set(millis.saturating_mul(1000));
    }
}

impl Clock for VirtualClock {
    fn now(&self) -> Time {
        let scaled = self.0.simulation.now().0 * self.0.rate_per_mille;
        Time(self.0.monotonic_origin + scaled / NOMINAL_RATE_PER_MILLE)
    }

    fn wall(&self) -> WallTime {
        let true_time = START_DATE.0 + self.0.simulation.now().0;
        WallTime(true_time.saturating_add_signed(self.0.wall_clock_offset_us.get()))
    }

    fn sleep_until(&self, deadline: Time) -> impl Future<Output = ()> {
        let ClockState {
            simulation, monotonic_origin, rate_per_mille, expired_sleep_count, ..
        } = &*self.0;
        if deadline > self.now() {
            expired_sleep_count.set(0);
            let elapsed = deadline.0 - monotonic_origin;
            let at = elapsed.saturating_mul(NOMINAL_RATE_PER_MILLE).div_ceil(*rate_per_mille);
            return simulation.sleep_until(Time(at));
        }
        if expired_sleep_count.replace(expired_sleep_count.get() + 1) > EXPIRED_SLEEPS_MAX {
            let late = Duration::from_micros(self.now().since(deadline).0);
            simulation.fail(format_args!("a host spins on a deadline that passed {late:?} ago"));
        }
        simulation.sleep_until(simulation.now() + Micros(10))
    }

    fn seed(&self) -> u64 {
        self.0.simulation.random(u64::MAX)
    }
}
