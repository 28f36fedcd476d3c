//! When one thread's commands are due.

use sunstar_base::{Micros, Time};

/// What all threads are told to do together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Sends this many commands to make the keys.
    Fill(u64),
    /// Sends this many commands to remove them.
    Remove(u64),
    /// Runs an open loop at `rate`, or else a closed one. It begins with a warm-up.
    Measure { rate: Option<u64>, start: Time, measured_from: Time, end: Time },
}

/// One thread's share of a task. The commands of a walk or an open loop are numbered, and dealt to the threads in turn.
#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) task: Task,
    pub(super) next_number: u64,
    thread_count: u64,
    /// From then on no command starts, even if it is overdue.
    closes_at: Time,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// A command is due, and its latency counts from this time.
    Due(Time),
    WaitUntil(Time),
    Done,
}

/// How long after its end an open loop still sends what is overdue. Those commands have met a stall, which must show.
const CATCH_UP_TIME: Micros = Micros::from_secs(1);

impl Schedule {
    pub(super) fn new(task: Task, thread: usize, thread_count: usize) -> Self {
        let closes_at = match task {
            Task::Fill(_) | Task::Remove(_) => Time(u64::MAX),
            Task::Measure { rate: None, end, .. } => end,
            Task::Measure { end, .. } => end + CATCH_UP_TIME,
        };
        Self { task, next_number: thread as u64, thread_count: thread_count as u64, closes_at }
    }

    #[inline]
    pub(super) fn next(&self, now: Time) -> Next {
        match self.task {
            _ if now >= self.closes_at => Next::Done,
            Task::Fill(count) | Task::Remove(count) if self.next_number >= count => Next::Done,
            Task::Measure { rate: Some(rate), start, end, .. } => {
                // In two parts, so that no product overflows in a long run.
                let (seconds, rest) = (self.next_number / rate, self.next_number % rate);
                match start + Micros(seconds * 1_000_000 + rest * 1_000_000 / rate) {
                    due if due < end && due <= now => Next::Due(due),
                    due if now < end => Next::WaitUntil(due.min(end)),
                    _ => Next::Done,
                }
            }
            _ => Next::Due(now),
        }
    }

    #[inline]
    pub(super) const fn advance(&mut self) {
        self.next_number += self.thread_count;
    }

    /// Ends the task at `now`.
    pub(super) fn stop(&mut self, now: Time) {
        self.closes_at = self.closes_at.min(now);
        if let Task::Measure { end, .. } = &mut self.task {
            *end = now.min(*end);
        }
    }

    /// Drops the commands of an open loop that were due before `time` and have not started, and returns their number.
    pub(super) fn skip_to(&mut self, time: Time) -> u64 {
        let Task::Measure { rate: Some(rate), start, end, .. } = self.task else { return 0 };
        let due = (u128::from(time.min(end).since(start).0) * u128::from(rate)).div_ceil(1_000_000);
        let due = u64::try_from(due).unwrap_or(u64::MAX);
        let skipped = due.saturating_sub(self.next_number).div_ceil(self.thread_count);
        self.next_number += skipped * self.thread_count;
        skipped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASK: Task = Task::Measure {
        rate: Some(300),
        start: Time(0),
        measured_from: Time(0),
        end: Time(2_000_000),
    };

    #[test]
    fn the_threads_of_an_open_loop_take_turns() {
        let mut times = Vec::new();
        for thread in 0..7 {
            let mut schedule = Schedule::new(TASK, thread, 7);
            while let Next::Due(at) = schedule.next(Time(2_000_000)) {
                times.push(at.0);
                schedule.advance();
            }
            assert_eq!(schedule.skip_to(Time(u64::MAX)), 0);
        }
        times.sort_unstable();
        assert!(times.into_iter().eq((0..600).map(|it| it * 10_000 / 3)));
    }

    #[test]
    fn what_is_overdue_at_the_close_is_unsent() {
        let mut schedule = Schedule::new(TASK, 1, 2);
        assert_eq!(schedule.next(Time(0)), Next::WaitUntil(Time(3_333)));
        assert_eq!(schedule.next(Time(2_999_999)), Next::Due(Time(3_333)));
        assert_eq!(schedule.next(Time(3_000_000)), Next::Done);
        schedule.stop(Time(1_000_000));
        assert_eq!(schedule.skip_to(Time(u64::MAX)), 150);
    }
}
