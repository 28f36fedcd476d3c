//! A core's [`Ring`](super::Ring) on a glommio executor. The core's loop is one task, and each watch and transfer another.
//!
//! Sockets work as glommio's own do: the executor reports readiness, and bytes move by non-blocking calls.
//!
//! The core sets no timer of glommio. If one fires just before tasks would run, the executor parks although it has work. And
//! at 256 timers it changes to a wheel, which stalls for two seconds for each day of uptime. So a wait ends by a timerfd,
//! and the time slice is endless.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_lite::FutureExt;
use glommio::channels::oneshot::{Sender, oneshot};
use glommio::io::PollableFd;
use glommio::{LocalExecutor, LocalExecutorBuilder, Placement, spawn_local};
use rustix::event::{EventfdFlags, eventfd};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use sunstar_base::Micros;
use sunstar_base::collections::Map;

use super::dma_files::{DmaFiles, os_error};
use super::failure::die;
use super::operations::{Completion, FileIo, Interest, WaitParams};
use super::syscall_count;

const TIME_SLICE: Duration = Duration::from_hours(24 * 365);
const RING_DEPTH: usize = 128;
/// glommio cancels an operation by a number that it reuses. A cancellation that had to wait for room in the ring could
/// therefore hit a later operation, such as a write of the log.
const CANCELS_PER_SUBMISSION_MAX: usize = RING_DEPTH / 2;
/// Higher than any tag that callers may use.
const TIMER_TAG: u64 = u64::MAX;

pub(crate) struct Executor {
    pub(super) glommio: Rc<LocalExecutor>,
    /// What the next wait starts. Tasks can be spawned and woken only while the executor runs.
    queued: VecDeque<Operation>,
    /// Dropping a sender ends its watch's task. glommio would never free a task that is cancelled.
    watches: Map<(u64, Interest), Sender<()>>,
    files: DmaFiles,
    transfers_in_flight: usize,
    inbox: Rc<Inbox>,
    timer: OwnedFd,
    /// glommio looks for I/O only when all tasks wait, so a busy core waits for this eventfd.
    always_writable: OwnedFd,
    pub(super) completions: Vec<Completion>,
}

enum Operation {
    Watch(u64, RawFd, Interest),
    Cancel(u64, Interest),
    Transfer(FileIo),
}

/// The results that other tasks leave for the core's task.
#[derive(Default)]
struct Inbox {
    completions: RefCell<Vec<Completion>>,
    waker: Cell<Option<Waker>>,
}

impl Executor {
    pub(super) fn new() -> io::Result<Self> {
        // `Unbound` keeps the thread on the CPU to which the caller has pinned it. By default glommio locks 10 MiB,
        // which is more than the usual limit for all of a user's processes.
        let builder = LocalExecutorBuilder::new(Placement::Unbound).io_memory(0);
        let made = builder.ring_depth(RING_DEPTH).preempt_timer(TIME_SLICE).make();
        Ok(Self {
            glommio: Rc::new(made.map_err(os_error)?),
            queued: VecDeque::new(),
            watches: Map::default(),
            files: DmaFiles::new()?,
            transfers_in_flight: 0,
            inbox: Rc::default(),
            timer: timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?,
            always_writable: eventfd(0, EventfdFlags::CLOEXEC)?,
            completions: Vec::new(),
        })
    }

    pub(super) fn watch_fd(&mut self, tag: u64, fd: BorrowedFd<'_>, interest: Interest) {
        assert_ne!(interest, Interest::MultishotReceive, "glommio has no such receive");
        self.queued.push_back(Operation::Watch(tag, fd.as_raw_fd(), interest));
    }

    pub(super) fn cancel(&mut self, tag: u64, interest: Interest) {
        self.queued.push_back(Operation::Cancel(tag, interest));
    }

    pub(super) fn submit_file_io(&mut self, transfer: FileIo) {
        self.queued.push_back(Operation::Transfer(transfer));
    }

    /// Waits for I/O. Returns after the first event, even if `wait.min_events` is higher.
    pub(super) async fn wait(&mut self, wait: WaitParams) -> bool {
        self.files.close_unused();
        self.start_queued().await;
        self.collect();
        if wait.min_events == 0 || wait.timeout == Micros(0) || self.has_events() {
            self.submit().await;
        } else {
            self.set_timer(wait.timeout);
            self.inbox.filled().await;
        }
        self.collect();
        self.has_events()
    }

    async fn start_queued(&mut self) {
        let mut cancels = 0;
        while let Some(operation) = self.queued.pop_front() {
            match operation {
                Operation::Watch(tag, fd, interest) => self.start_watch(tag, fd, interest),
                Operation::Cancel(tag, interest) => {
                    self.end_watch(tag, interest);
                    cancels += 1;
                    if cancels % CANCELS_PER_SUBMISSION_MAX == 0 {
                        self.submit().await;
                    }
                }
                Operation::Transfer(transfer) => {
                    self.transfers_in_flight += 1;
                    let (done, inbox) = (self.files.transfer(transfer), self.inbox.clone());
                    spawn_local(async move { inbox.post(done.await) }).detach();
                }
            }
        }
    }

    fn start_watch(&mut self, tag: u64, fd: RawFd, interest: Interest) {
        self.watches.entry((tag, interest)).or_insert_with(|| {
            let (inbox, (running, stopped)) = (self.inbox.clone(), oneshot());
            let watch = async move {
                await_readiness(fd, interest).await;
                inbox.post(readiness(tag, interest));
            };
            spawn_local(async { _ = stopped.await }.or(watch)).detach();
            running
        });
    }

    /// Reports a watch, unless it has ended already.
    fn end_watch(&mut self, tag: u64, interest: Interest) {
        if self.watches.remove(&(tag, interest)).is_some() && tag != TIMER_TAG {
            self.completions.push(readiness(tag, interest));
        }
    }

    /// Submits all that has been started, and lets the tasks run whose I/O is complete.
    async fn submit(&self) {
        await_readiness(self.always_writable.as_raw_fd(), Interest::Writable).await;
        glommio::executor().yield_now().await;
    }

    /// Setting the timer also clears its last expiry.
    fn set_timer(&mut self, timeout: Micros) {
        let it_value = Duration::from(timeout).try_into().expect("fewer than 2^63 seconds");
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        syscall_count::count_syscall();
        if let Err(error) = timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once) {
            die("waiting for I/O", &error);
        }
        self.start_watch(TIMER_TAG, self.timer.as_raw_fd(), Interest::Readable);
    }

    fn collect(&mut self) {
        for completion in self.inbox.clone().completions.borrow_mut().drain(..) {
            match completion {
                Completion::Readable(tag) => self.end_watch(tag, Interest::Readable),
                Completion::Writable(tag) => self.end_watch(tag, Interest::Writable),
                transfer => {
                    self.transfers_in_flight -= 1;
                    self.completions.push(transfer);
                }
            }
        }
    }

    fn has_events(&self) -> bool {
        self.completions.iter().any(Completion::counts_toward_min_events)
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        let glommio = self.glommio.clone();
        glommio.run(async {
            self.watches.clear();
            self.files.close_all();
            self.submit().await;
        });
        // The kernel may still use the executor's buffers.
        if self.transfers_in_flight > 0 {
            std::mem::forget(glommio);
        }
    }
}

impl Inbox {
    fn post(&self, completion: Completion) {
        self.completions.borrow_mut().push(completion);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn filled(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.completions.borrow().is_empty() {
                self.waker.set(Some(context.waker().clone()));
                return Poll::Pending;
            }
            Poll::Ready(())
        })
    }
}

/// A poll that fails counts as readiness, as on `io_uring`: the owner's next call on the descriptor finds the cause.
async fn await_readiness(fd: RawFd, interest: Interest) {
    let Ok(fd) = PollableFd::new(fd) else { return };
    _ = if interest == Interest::Writable { fd.writable().await } else { fd.readable().await };
}

const fn readiness(tag: u64, interest: Interest) -> Completion {
    match interest {
        Interest::Writable => Completion::Writable(tag),
        Interest::Readable | Interest::MultishotReceive => Completion::Readable(tag),
    }
}
