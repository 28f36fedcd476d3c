//! How long writes wait when the leader goes.
//!
//! One client of a follower increments a counter, and never retries. The counter also shows whether a write was lost
//! or applied twice.

use std::time::{Duration, Instant};

use sunstar_testbed::Signal;
use sunstar_testbed::resp::{Connection, Reply};

use crate::error::BenchError;
use crate::figures::Spread;
use crate::markdown::{range, table};
use crate::nodes::Shape;
use crate::rig::Rig;

const FAULTS: [(&str, Signal); 3] = [
    ("Shuts down (`SIGTERM`)", Signal::TERM),
    ("Crashes (`SIGKILL`)", Signal::KILL),
    ("Goes silent (`SIGSTOP`)", Signal::STOP),
];

/// Returns the section's table.
pub(super) fn measure(rig: &Rig) -> Result<String, BenchError> {
    let (rounds, mut rows) = (rig.options.rounds.get(), Vec::new());
    for (name, signal) in FAULTS {
        eprintln!("the leader: {name}");
        let counters: Vec<_> =
            (0..rounds).map(|_| fail_over(rig, signal)).collect::<Result<_, _>>()?;
        let gaps_ms =
            Spread::of(counters.iter().map(|counter| counter.gap_max.as_secs_f64() * 1e3));
        let errors: i64 = counters.iter().map(|counter| counter.errors).sum();
        rows.push(format!("{name} | {rounds} | {} | {errors}", range(gaps_ms)));
    }
    Ok(table("The leader | Rounds | Longest gap between writes, ms | Error replies", rows))
}

/// Each round has a new cluster, because a node that came back would take the lead again at some point.
fn fail_over(rig: &Rig, signal: Signal) -> Result<Counter, BenchError> {
    let (_directory, mut nodes) = rig.start_sunstar(Shape::forwarding())?;
    let connect = |address| Connection::try_connect(address).map_err(BenchError::io("connecting"));
    let increment =
        |client: &mut Connection| client.call(&["INCR", "counter"]).map_err(BenchError::io("INCR"));
    // The only key shows which group's leader must go.
    let mut counter = Counter::new(Instant::now());
    counter.record(&increment(&mut connect(nodes.gateways()[0])?)?, Instant::now())?;
    let leader = nodes.leader()?;
    let mut client = connect(nodes.gateway_after(leader))?;
    counter.record(&increment(&mut client)?, Instant::now())?;
    counter.gap_max = Duration::ZERO;

    let (node, began) = (nodes.node(leader), Instant::now());
    node.process().signal(signal);
    let mut writes_without_it = 0;
    while writes_without_it < WRITES_AFTER {
        rig.interrupt.check()?;
        if began.elapsed() > TIMEOUT {
            return Err(BenchError::Failed(format!("no failover within {TIMEOUT:?}")));
        }
        let is_gone = signal == Signal::STOP || !node.is_running();
        if counter.record(&increment(&mut client)?, Instant::now())? && is_gone {
            writes_without_it += 1;
        }
    }
    Ok(counter)
}

/// What the replies to `INCR` have shown.
struct Counter {
    value: i64,
    /// When `value` was acknowledged.
    written: Instant,
    /// Commands that got an error and have not shown in `value`. Each may still do so.
    unknown: i64,
    errors: i64,
    gap_max: Duration,
}

impl Counter {
    const fn new(now: Instant) -> Self {
        Self { value: 0, written: now, unknown: 0, errors: 0, gap_max: Duration::ZERO }
    }

    /// Returns whether the write succeeded, and fails if one was lost or repeated.
    fn record(&mut self, reply: &Reply, now: Instant) -> Result<bool, BenchError> {
        match *reply {
            Reply::Error(_) => {
                self.errors += 1;
                self.unknown += 1;
                Ok(false)
            }
            Reply::Integer(value) if (1..=1 + self.unknown).contains(&(value - self.value)) => {
                self.gap_max = self.gap_max.max(now - self.written);
                self.unknown -= value - self.value - 1;
                (self.value, self.written) = (value, now);
                Ok(true)
            }
            _ => Err(BenchError::Failed(format!("INCR replied {reply} after :{}", self.value))),
        }
    }
}

/// Writes that must succeed once the old leader is gone.
const WRITES_AFTER: usize = 200;
const TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_part_of_the_gap_and_excuse_one_increment_each() {
        let start = Instant::now();
        let mut counter = Counter::new(start);
        let mut record = |reply, ms| counter.record(&reply, start + Duration::from_millis(ms)).ok();
        assert_eq!(record(Reply::Integer(1), 10), Some(true));
        assert_eq!(record(Reply::Error("TRYAGAIN".into()), 500), Some(false));
        assert_eq!(record(Reply::Integer(3), 910), Some(true));
        assert_eq!(record(Reply::Integer(3), 920), None, "a lost write");
        assert_eq!(record(Reply::Integer(5), 930), None, "a repeated write");
        assert_eq!((counter.gap_max, counter.errors), (Duration::from_millis(900), 1));
    }
}
