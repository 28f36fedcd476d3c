//! Wakes a glommio executor that has parked with tasks to run.
//!
//! glommio parks if its time slice ends before the slice's first task has run, as it does when the thread loses its CPU
//! at that moment. Only the next event wakes it, and there may be none. A timer would not do: none can be set before the
//! executor's first task, and the task that renews a timer may be the one that waits. So a thread makes the events.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use futures_channel::oneshot;

/// How often the watchdog wakes the executor, which bounds the duration of a stall.
const WAKE_INTERVAL: Duration = Duration::from_millis(250);

type WatchdogTask = Pin<Box<dyn Future<Output = ()>>>;

thread_local! {
    /// The watchdog of this thread's latest glommio executor.
    static WATCHDOG: RefCell<Weak<Watchdog>> = const { RefCell::new(Weak::new()) };
}

/// Wakes one executor at intervals, until it is dropped.
pub(super) struct Watchdog {
    executor_id: usize,
    _stop_on_drop: mpsc::Sender<()>,
}

impl Watchdog {
    /// Returns the executor's watchdog, starting one with `spawn` if needed. `spawn` must poll the task at once.
    pub(super) fn for_executor(executor_id: usize, spawn: impl FnOnce(WatchdogTask)) -> Rc<Self> {
        let known = WATCHDOG.with_borrow(Weak::upgrade).filter(|it| it.executor_id == executor_id);
        known.unwrap_or_else(|| {
            let (running, rest) = mpsc::channel();
            spawn(Box::pin(run_waker_thread(rest)));
            let watchdog = Rc::new(Self { executor_id, _stop_on_drop: running });
            WATCHDOG.set(Rc::downgrade(&watchdog));
            watchdog
        })
    }
}

/// Starts the thread that wakes this task, and completes when that thread ends.
async fn run_waker_thread(rest: mpsc::Receiver<()>) {
    let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let (alive, ended) = oneshot::channel::<()>();
    let wake = move || {
        while rest.recv_timeout(WAKE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            waker.wake_by_ref();
        }
        drop((waker, alive));
    };
    match thread::Builder::new().name("raft-watchdog".to_owned()).spawn(wake) {
        Ok(_) => _ = ended.await,
        Err(error) => {
            tracing::warn!(%error, "cannot start the thread that wakes a stalled executor");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::{Context, Wake, Waker};

    use sunstar_testbed::machine::or_stand_aside;

    use super::*;
    use crate::IoBackend;
    use crate::io::tests::TEST_TIMEOUT;

    struct ChannelNotifyingWaker(mpsc::Sender<()>);

    impl Wake for ChannelNotifyingWaker {
        fn wake(self: Arc<Self>) {
            _ = self.0.send(());
        }
    }

    #[test]
    fn the_executor_is_woken_again_although_its_task_has_not_run() {
        let ((sender, calls), mut task) = (mpsc::channel(), None);
        let waker = Waker::from(Arc::new(ChannelNotifyingWaker(sender)));
        let watchdog = Watchdog::for_executor(0, |work| {
            assert!(task.insert(work).as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        });
        for _ in 0..2 {
            calls.recv_timeout(TEST_TIMEOUT).unwrap();
        }
        drop(watchdog);
        futures_lite::future::block_on(task.unwrap());
    }

    #[test]
    fn a_new_executor_is_watched_before_its_first_task() {
        or_stand_aside(IoBackend::IoUring.run(async {
            Watchdog::for_executor(glommio::executor().id(), |_| panic!("there is no watchdog"));
        }));
    }
}
