//! Multiplexes any number of sleeps onto a few of the executor's timers.
//!
//! At 256 timers glommio changes to a wheel, which first steps through every millisecond since the executor began: two
//! seconds of work for each day. That number is soon reached, because glommio adds a timer each time one is polled, and
//! cannot cancel any after its first 2³². So the sleeps of an executor wait in one queue. A timer of glommio, an *alarm*,
//! is set only for a deadline before all other alarms. It is polled once before it is due, and is never cancelled.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_lite::FutureExt;

use super::runtime::{SpawnedTask, is_on_epoll, spawn, spawn_detached};

/// The longest sleep. A much longer one would overflow the clock.
const SLEEP_MAX: Duration = Duration::from_hours(1);
/// The most glommio timers set for exact deadlines. Each further timer is set for half the remaining time, which bounds
/// their number because an hour can be halved only 42 times.
const EXACT_DEADLINE_TIMERS_MAX: usize = 16;

thread_local! {
    /// The queue of pending sleeps of this thread's latest glommio executor.
    static QUEUE: RefCell<Weak<SleepQueue>> = const { RefCell::new(Weak::new()) };
}

/// A running timer. It may be polled any number of times, and dropped at any time.
pub(super) enum Sleep {
    Glommio(QueuedSleep),
    Epoll(SpawnedTask),
}

/// A sleep's registration in the timer queue.
pub(super) struct QueuedSleep {
    queue: Rc<SleepQueue>,
    key: SleepDeadlineKey,
}

/// A sleep's deadline, and a serial number to break ties.
type SleepDeadlineKey = (Instant, u64);

#[derive(Default)]
struct SleepQueue {
    /// The ID of the glommio executor that runs this queue's timers.
    executor_id: usize,
    next_serial: Cell<u64>,
    sleeps: RefCell<BTreeMap<SleepDeadlineKey, Waker>>,
    /// The deadlines of the armed glommio timers. Invariant: the first of them fires in time for every pending sleep.
    alarm_deadlines: RefCell<BTreeSet<Instant>>,
}

/// Completes after `span` or an hour, whichever is less, and never before the executor has polled its I/O.
pub(super) fn sleep(span: Duration) -> Sleep {
    let span = span.min(SLEEP_MAX);
    if is_on_epoll() {
        return Sleep::Epoll(spawn(sleep_and_poll_io(span, async_io::Timer::after)));
    }
    let queue = SleepQueue::for_current_executor();
    let key = (now() + span, queue.next_serial.replace(queue.next_serial.get() + 1));
    queue.sleeps.borrow_mut().insert(key, Waker::noop().clone());
    queue.set_alarm();
    Sleep::Glommio(QueuedSleep { queue, key })
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match self.get_mut() {
            Self::Glommio(QueuedSleep { queue, key }) => {
                let mut sleeps = queue.sleeps.borrow_mut();
                let Some(waker) = sleeps.get_mut(key) else { return Poll::Ready(()) };
                waker.clone_from(context.waker());
                Poll::Pending
            }
            Self::Epoll(task) => task.poll(context),
        }
    }
}

impl Drop for QueuedSleep {
    fn drop(&mut self) {
        let _dropped_after_the_borrow = self.queue.sleeps.borrow_mut().remove(&self.key);
    }
}

impl SleepQueue {
    fn for_current_executor() -> Rc<Self> {
        // Reuse the thread's sleep queue only if it is this executor's. An earlier executor may have leaked its own.
        let executor_id = glommio::executor().id();
        QUEUE.with_borrow(Weak::upgrade).filter(|it| it.executor_id == executor_id).unwrap_or_else(
            || {
                let queue = Rc::new(Self { executor_id, ..Self::default() });
                QUEUE.set(Rc::downgrade(&queue));
                queue
            },
        )
    }

    /// Arms a glommio timer for the earliest sleep, unless an armed one fires in time.
    fn set_alarm(self: &Rc<Self>) {
        let Some(&(deadline, _)) = self.sleeps.borrow().keys().next() else { return };
        let (now, mut alarms) = (now(), self.alarm_deadlines.borrow_mut());
        let mut span = deadline.saturating_duration_since(now);
        if alarms.first().is_some_and(|&first| first <= now + span) {
            return;
        }
        if alarms.len() >= EXACT_DEADLINE_TIMERS_MAX {
            span /= 2;
        }
        alarms.insert(now + span);
        drop(alarms);
        let queue = Rc::clone(self);
        let alarm = async move {
            sleep_and_poll_io(span, glommio::timer::Timer::new).await;
            queue.wake_due_sleeps(now + span);
        };
        spawn_detached(alarm);
    }

    /// Wakes the sleeps due by `alarm`, the expired timer's deadline. Later sleeps keep waiting, because they may have
    /// started after the executor last polled I/O.
    fn wake_due_sleeps(self: &Rc<Self>, alarm: Instant) {
        self.alarm_deadlines.borrow_mut().remove(&alarm);
        let due = ..=(alarm, u64::MAX);
        let ended: Vec<_> = self.sleeps.borrow_mut().extract_if(due, |_, _| true).collect();
        for (_, waker) in ended {
            waker.wake();
        }
        self.set_alarm();
    }
}

/// Sleeps for `span`, and makes sure that the executor polls for I/O at least once. A timer that is ready immediately
/// never yields to the executor, so it is set again.
async fn sleep_and_poll_io<T: Future>(mut span: Duration, set_timer: fn(Duration) -> T) {
    let (mut span_min, mut has_waited) = (Duration::from_micros(1), false);
    while !has_waited {
        let mut timer = pin!(set_timer(span.max(span_min)));
        poll_fn(|context| {
            let poll = timer.as_mut().poll(context);
            has_waited |= poll.is_pending();
            poll
        })
        .await;
        (span, span_min) = (Duration::ZERO, 2 * span_min);
    }
}

#[expect(clippy::disallowed_methods, reason = "deadlines must be on the clock of glommio's timers")]
fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Wake;

    use sunstar_testbed::machine::or_stand_aside;

    use super::*;
    use crate::IoBackend;
    use crate::io::tests::run_test;

    struct PanicOnWake;

    impl Wake for PanicOnWake {
        fn wake(self: Arc<Self>) {
            panic!("the sleep has ended early");
        }
    }

    #[test]
    fn a_sleep_is_registered_once_however_often_it_is_polled() {
        run_test(async {
            let (mut sleep, counted) = (sleep(SLEEP_MAX), Arc::new(PanicOnWake));
            for _ in 0..1_000 {
                let waker = Waker::from(counted.clone());
                assert!(sleep.poll(&mut Context::from_waker(&waker)).is_pending());
            }
            assert_eq!(Arc::strong_count(&counted), 2);
            assert!(sleep.poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!(Arc::strong_count(&counted), 1);
        });
    }

    #[test]
    fn many_sleeps_share_few_timers_in_successive_executors() {
        for _ in 0..2 {
            or_stand_aside(IoBackend::IoUring.run(async {
                (1..3_000).rev().for_each(|seconds| drop(sleep(Duration::from_secs(seconds))));
                let spans = (0..1_000).rev().map(|step| Duration::from_micros(20 * step));
                let sleeps: Vec<_> = spans.map(|span| (now() + span, sleep(span))).collect();
                let armed = SleepQueue::for_current_executor().alarm_deadlines.borrow().len();
                assert!(armed < 64);
                for (deadline, sleep) in sleeps.into_iter().rev() {
                    sleep.await;
                    assert!(now() >= deadline);
                }
                assert!(SleepQueue::for_current_executor().sleeps.borrow().is_empty());
            }));
        }
    }
}
