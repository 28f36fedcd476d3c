//! A host's own view of virtual time.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use sunstar_base::{Micros, Time, WallTime};

use super::simulation::Simulation;
use crate::parts::Clock;

/// The date at which every simulation begins: 2030-01-01.
const EPOCH: WallTime = WallTime(1_893_456_000_000_000);
/// The rate of a perfect clock, and how far the rate of any clock is from that.
const RATE: u64 = 1000;
const DRIFT_MAX: u64 = 5;
/// Deadlines in a row that are over already, past which a host is taken to spin.
const OVERDUE_MAX: u32 = 20_000;

/// A [`Clock`] on virtual time. Each has its own origin, runs up to 0.5 % fast or slow, and shows a date that is up to
/// 20 ms late at first. Clones mean the same clock.
#[derive(Clone, Debug)]
pub struct VirtualClock(Rc<Shared>);

#[derive(Debug)]
struct Shared {
    simulation: Simulation,
    origin: u64,
    rate: u64,
    /// Microseconds by which the date is ahead.
    skew: Cell<i64>,
    overdue: Cell<u32>,
}

impl VirtualClock {
    /// A clock whose errors the simulation's seed chooses.
    pub fn new(simulation: &Simulation) -> Self {
        Self(Rc::new(Shared {
            origin: simulation.random(1 << 40),
            rate: RATE - DRIFT_MAX + simulation.random(2 * DRIFT_MAX + 1),
            skew: Cell::new(-simulation.random(20_000).cast_signed()),
            overdue: Cell::new(0),
            simulation: simulation.clone(),
        }))
    }

    /// Sets the date this many milliseconds ahead of the true one, or behind it. The monotonic time does not jump.
    pub fn set_skew_millis(&self, millis: i64) {
        self.0.skew.set(millis.saturating_mul(1000));
    }
}

impl Clock for VirtualClock {
    fn now(&self) -> Time {
        Time(self.0.origin + self.0.simulation.now().0 * self.0.rate / RATE)
    }

    fn wall(&self) -> WallTime {
        WallTime((EPOCH.0 + self.0.simulation.now().0).saturating_add_signed(self.0.skew.get()))
    }

    fn sleep_until(&self, deadline: Time) -> impl Future<Output = ()> {
        let Shared { simulation, origin, rate, overdue, .. } = &*self.0;
        if deadline > self.now() {
            overdue.set(0);
            let at = (deadline.0 - origin).saturating_mul(RATE).div_ceil(*rate);
            return simulation.sleep_until(Time(at));
        }
        if overdue.replace(overdue.get() + 1) > OVERDUE_MAX {
            let late = Duration::from_micros(self.now().since(deadline).0);
            simulation.fail(format_args!("a host spins on a deadline that passed {late:?} ago"));
        }
        simulation.sleep_until(simulation.now() + Micros(10))
    }

    fn seed(&self) -> u64 {
        self.0.simulation.random(u64::MAX)
    }
}
