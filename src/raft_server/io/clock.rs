//! The system clocks, and the time slicing that keeps a busy host from starving its executor's I/O.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::ready;
use std::time::Duration;

use rustix::rand::{GetRandomFlags, getrandom};
use rustix::time::{ClockId, clock_gettime};
use sunstar_base::{Micros, Time, WallTime};

use super::runtime::executor_stall_watchdog;
use super::timers::{Sleep, sleep};
use crate::parts::Clock;

/// How long a host may work before its executor must poll I/O.
const TIME_SLICE: Micros = Micros::from_millis(1);
/// The host's future yields only after this many polls. By time alone, a mostly idle host would yield at every poll.
const POLLS_PER_TIME_SLICE_MIN: u32 = 16;

thread_local! {
    /// The number of I/O polls observed on this thread's executor.
    static IO_POLLS: Cell<u64> = const { Cell::new(0) };
}

/// The kernel's clocks and random numbers. It sleeps only inside a glommio executor or
/// [`IoBackend::run`](crate::IoBackend::run).
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Time {
        // Unlike `Instant`, this clock counts while the machine is suspended.
        Time(clock_micros(ClockId::Boottime))
    }

    fn coarse(&self) -> Time {
        Time(clock_micros(ClockId::MonotonicCoarse))
    }

    fn wall(&self) -> WallTime {
        WallTime(clock_micros(ClockId::Realtime))
    }

    async fn sleep_until(&self, deadline: Time) {
        loop {
            sleep(deadline.since(self.now()).into()).await;
            if self.now() >= deadline {
                return;
            }
        }
    }

    fn seed(&self) -> u64 {
        random_u64().expect("Linux has had getrandom since 3.17")
    }
}

/// Runs `work`, but holds it back after each [`TIME_SLICE`] until the executor has polled its I/O.
///
/// glommio polls I/O when no task is ready, or else every 100 ms. A host and a caller that wake each other are always
/// ready, so they would starve the sockets and the disk.
pub(super) async fn run_time_sliced<T>(work: impl Future<Output = T>) -> T {
    let (mut work, _watchdog) = (pin!(work), executor_stall_watchdog());
    let (mut pause, mut polls, mut resumed_at) = (None::<Sleep>, 0, SystemClock.now());
    let mut io_polls = IO_POLLS.get();
    poll_fn(|context| {
        if io_polls != IO_POLLS.get() {
            (io_polls, polls) = (IO_POLLS.get(), 0);
        }
        if let Some(sleep) = &mut pause {
            ready!(Pin::new(sleep).poll(context));
            (pause, polls, resumed_at) = (None, 0, SystemClock.now());
        }
        let poll = work.as_mut().poll(context);
        polls += 1;
        if polls >= POLLS_PER_TIME_SLICE_MIN && SystemClock.now().since(resumed_at) >= TIME_SLICE {
            pause = Some(sleep(Duration::ZERO));
        }
        poll
    })
    .await
}

/// Records that I/O was just polled, so that [`run_time_sliced`] need not pause its task to let that happen.
pub(super) fn record_io_poll() {
    IO_POLLS.set(IO_POLLS.get() + 1);
}

pub(super) fn random_u64() -> std::io::Result<u64> {
    let mut bytes = [0; 8];
    rustix::io::retry_on_intr(|| getrandom(&mut bytes, GetRandomFlags::empty()))?;
    Ok(u64::from_le_bytes(bytes))
}

/// Reads a system clock in microseconds. Returns 0 for a date before 1970.
fn clock_micros(clock: ClockId) -> u64 {
    Duration::try_from(clock_gettime(clock)).map_or(0, |span| Micros::from(span).0)
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{poll_once, yield_now};
    use futures_lite::{AsyncReadExt, AsyncWriteExt};
    use glommio::LocalExecutorBuilder;
    use glommio::net::UnixStream;
    use sunstar_testbed::machine::or_stand_aside;

    use super::*;
    use crate::IoBackend;
    use crate::io::tests::run_test;

    /// Spawns a task that completes only after glommio has polled its I/O.
    async fn spawn_io_poll_probe() -> impl Future<Output = ()> {
        let (mut near, mut far) = UnixStream::pair().unwrap();
        let task = glommio::spawn_local(async move { near.read_exact(&mut [0]).await.unwrap() });
        yield_now().await;
        far.write_all(&[1]).await.unwrap();
        task
    }

    #[test]
    fn a_sleep_ends_at_its_deadline_however_often_it_is_polled() {
        run_test(async {
            let deadline = SystemClock.now() + Micros::from_millis(5);
            let mut sleep = pin!(SystemClock.sleep_until(deadline));
            while poll_once(&mut sleep).await.is_none() {
                yield_now().await;
            }
            assert!(SystemClock.now() >= deadline);
            assert!(poll_once(SystemClock.sleep_until(Time(u64::MAX))).await.is_none());
        });
    }

    #[test]
    fn a_deadline_that_is_over_lets_the_executor_poll_its_io() {
        or_stand_aside(IoBackend::IoUring.run(async {
            let task = spawn_io_poll_probe().await;
            SystemClock.sleep_until(Time(0)).await;
            yield_now().await;
            assert!(poll_once(task).await.is_some());
        }));
    }

    #[test]
    fn an_always_ready_time_sliced_task_does_not_starve_io() {
        let builder =
            LocalExecutorBuilder::default().io_memory(0).preempt_timer(Duration::from_hours(1));
        let Some(executor) = or_stand_aside(builder.make()) else { return };
        executor.run(async {
            let (mut task, mut polls) = (pin!(spawn_io_poll_probe().await), 0);
            run_time_sliced(async {
                while poll_once(&mut task).await.is_none() {
                    polls += 1;
                    assert!(polls < 1_000_000, "the executor polls no I/O");
                    yield_now().await;
                }
            })
            .await;
        });
    }

    #[test]
    fn a_time_sliced_task_is_not_paused_if_io_was_just_polled() {
        run_test(async {
            let (polls, end) = (Cell::new(0), SystemClock.now() + TIME_SLICE + TIME_SLICE);
            let mut work = pin!(run_time_sliced(poll_fn(|_| {
                polls.update(|polls| polls + 1);
                std::task::Poll::<()>::Pending
            })));
            for count in (1..).take_while(|&count| count < 100 || SystemClock.now() < end) {
                record_io_poll();
                poll_once(&mut work).await;
                assert_eq!(polls.get(), count);
            }
        });
    }

    #[test]
    fn seeds_differ_and_the_date_is_after_2020() {
        assert_ne!(SystemClock.seed(), SystemClock.seed());
        assert!(SystemClock.wall() > WallTime(1_577_836_800_000_000));
    }
}
