//! An executor with virtual time, whose only source of randomness is its seed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_channel::{mpsc, oneshot};
use sunstar_base::{Micros, Time};

/// The task ID of the future that `block_on` runs.
const MAIN_TASK: u64 = 0;
/// The number of consecutive polling rounds with a ready task, after which the tasks are considered livelocked.
const LIVELOCK_POLL_ROUNDS_MAX: u32 = 1_000_000;

thread_local! {
    /// The calls of `block_on` in progress on this thread.
    static RUNNING_COUNT: Cell<u32> = const { Cell::new(0) };
}

/// Runs futures on this thread, in an order that the seed chooses. When all of them wait, time jumps to the next timer.
///
/// Clones mean the same simulation. Dropping the original drops all tasks, though they may hold clones.
pub struct Simulation {
    executor: Rc<ExecutorState>,
    cancels_tasks_on_drop: bool,
}

struct ExecutorState {
    seed: u64,
    random: RefCell<fastrand::Rng>,
    now: Cell<Time>,
    time_limit: Cell<Duration>,
    /// The last ID assigned to a task or a timer.
    last_id: Cell<u64>,
    tasks: RefCell<BTreeMap<u64, TaskEntry>>,
    timers: RefCell<BTreeMap<(Time, u64), Waker>>,
    /// The tasks that were woken. A waker must be `Send`, so this is a channel, though no other thread uses it.
    woken_tasks: RefCell<mpsc::UnboundedReceiver<u64>>,
    woken_task_sender: mpsc::UnboundedSender<u64>,
}

struct TaskEntry {
    /// The task's future. `None` while it is being polled.
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
    is_paused: bool,
}

struct TaskWaker {
    task_id: u64,
    woken_task_sender: mpsc::UnboundedSender<u64>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Ignore a send error, because the simulation may have been dropped.
        _ = self.woken_task_sender.unbounded_send(self.task_id);
    }
}

impl Simulation {
    /// A simulation at time zero, without tasks.
    pub fn new(seed: u64) -> Self {
        let (woken_task_sender, woken) = mpsc::unbounded();
        let shared = ExecutorState {
            seed,
            random: RefCell::new(fastrand::Rng::with_seed(seed)),
            now: Cell::new(Time(0)),
            time_limit: Cell::new(Duration::from_hours(1)),
            last_id: Cell::new(MAIN_TASK),
            tasks: RefCell::default(),
            timers: RefCell::default(),
            woken_tasks: RefCell::new(woken),
            woken_task_sender,
        };
        Self { executor: Rc::new(shared), cancels_tasks_on_drop: true }
    }

    /// Returns the simulation's seed.
    pub fn seed(&self) -> u64 {
        self.executor.seed
    }

    /// Returns the virtual time since the simulation was created.
    pub fn elapsed(&self) -> Duration {
        Duration::from_micros(self.now().0)
    }

    /// Draws a number below `end` from the seed.
    ///
    /// # Panics
    /// If `end` is 0.
    pub fn random(&self, end: u64) -> u64 {
        self.executor.random.borrow_mut().u64(..end)
    }

    /// Sets the virtual time after which [`block_on`](Self::block_on) considers its future hung. Defaults to an hour.
    pub fn set_time_limit(&self, limit: Duration) {
        self.executor.time_limit.set(limit);
    }

    /// Completes after this much virtual time.
    pub fn sleep(&self, duration: Duration) -> Sleep {
        self.sleep_until(Time(self.now().0.saturating_add(Micros::from(duration).0)))
    }

    /// Adds a task. It runs during [`block_on`](Self::block_on), and goes on if the returned handle is dropped.
    pub fn spawn<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> Task<T> {
        let (id, (sender, output)) = (self.next_id(), oneshot::channel());
        let future = Box::pin(async move { _ = sender.send(future.await) });
        let waker = self.waker(id);
        waker.wake_by_ref();
        let slot = TaskEntry { future: Some(future), waker, is_paused: false };
        self.executor.tasks.borrow_mut().insert(id, slot);
        Task { simulation: self.clone(), id, output }
    }

    /// Runs all tasks until `future` completes. If anything panics meanwhile, the seed is printed.
    ///
    /// # Panics
    /// With the seed, if the future hangs: it passes the time limit, or nothing is left that could wake it.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let (mut future, waker) = (pin!(future), self.waker(MAIN_TASK));
        let (started, limit) = (self.elapsed(), self.executor.time_limit.get());
        let (mut ready, mut busy_rounds) = (Vec::new(), 0);
        let mut guard = RunGuard(Some(self));
        RUNNING_COUNT.set(RUNNING_COUNT.get() + 1);
        waker.wake_by_ref();
        loop {
            self.take_woken_tasks(&mut ready);
            if ready.is_empty() {
                let next = self.executor.timers.borrow().first_key_value().map(|(key, _)| key.0);
                let Some(next) = next else { self.fail("the test hangs: nothing can wake it") };
                self.executor.now.set(next.max(self.now()));
                busy_rounds = 0;
            }
            let mut output = Poll::Pending;
            for &task in &ready {
                if task == MAIN_TASK {
                    output = future.as_mut().poll(&mut Context::from_waker(&waker));
                } else {
                    self.poll_task(task);
                }
            }
            // Advance time after each round, so that effects are later than their causes and timestamps order a history.
            self.executor.now.set(self.now() + Micros(u64::from(!ready.is_empty())));
            if let Poll::Ready(output) = output {
                guard.0 = None;
                return output;
            }
            busy_rounds += 1;
            if busy_rounds > LIVELOCK_POLL_ROUNDS_MAX {
                self.fail("the test hangs: its tasks are busy, and never wait");
            }
            if self.elapsed().saturating_sub(started) > limit {
                self.fail(format_args!("the test hangs: it has not ended after {limit:?}"));
            }
        }
    }

    pub(crate) fn is_running_on_this_thread() -> bool {
        RUNNING_COUNT.get() > 0
    }

    pub(super) fn fail(&self, message: impl fmt::Display) -> ! {
        panic!("seed {}: {message}", self.seed())
    }

    pub(crate) fn now(&self) -> Time {
        self.executor.now.get()
    }

    pub(super) fn sleep_until(&self, deadline: Time) -> Sleep {
        Sleep { simulation: self.clone(), timer_key: (deadline, self.next_id()) }
    }

    pub(super) fn chance(&self, percent: u8) -> bool {
        percent > 0 && self.random(100) < u64::from(percent)
    }

    pub(super) fn random_duration(&self, range: &RangeInclusive<Duration>) -> Duration {
        let (low, high) = (Micros::from(*range.start()).0, Micros::from(*range.end()).0);
        Duration::from_micros(self.executor.random.borrow_mut().u64(low..=high.max(low)))
    }

    pub(super) fn shuffle<T>(&self, items: &mut [T]) {
        self.executor.random.borrow_mut().shuffle(items);
    }

    pub(super) fn pick_random<T>(&self, items: Vec<T>) -> Option<T> {
        self.executor.random.borrow_mut().choice(items)
    }

    pub(super) fn next_id(&self) -> u64 {
        self.executor.last_id.update(|number| number + 1);
        self.executor.last_id.get()
    }

    fn waker(&self, task_id: u64) -> Waker {
        Arc::new(TaskWaker { task_id, woken_task_sender: self.executor.woken_task_sender.clone() })
            .into()
    }

    /// Replaces `ready` by the tasks to poll now, each once, in random order.
    fn take_woken_tasks(&self, ready: &mut Vec<u64>) {
        let due = || {
            let mut timers = self.executor.timers.borrow_mut();
            Some(timers.first_entry().filter(|timer| timer.key().0 <= self.now())?.remove())
        };
        std::iter::from_fn(due).for_each(Waker::wake);
        ready.clear();
        ready.extend(std::iter::from_fn(|| self.executor.woken_tasks.borrow_mut().try_recv().ok()));
        ready.sort_unstable();
        ready.dedup();
        self.shuffle(ready);
    }

    fn poll_task(&self, task: u64) {
        let mut tasks = self.executor.tasks.borrow_mut();
        let Some(slot) = tasks.get_mut(&task).filter(|slot| !slot.is_paused) else { return };
        let mut future = slot.future.take().expect("`block_on` is not called from within a task");
        let waker = slot.waker.clone();
        drop(tasks);
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            self.executor.tasks.borrow_mut().remove(&task);
        } else if let Some(slot) = self.executor.tasks.borrow_mut().get_mut(&task) {
            slot.future = Some(future);
        }
    }
}

impl Clone for Simulation {
    fn clone(&self) -> Self {
        Self { executor: self.executor.clone(), cancels_tasks_on_drop: false }
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if self.cancels_tasks_on_drop {
            self.executor.tasks.take();
        }
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Simulation").field(&self.seed()).field(&self.elapsed()).finish()
    }
}

/// Ends a call of `block_on`, and prints the seed if a panic unwinds through it.
struct RunGuard<'a>(Option<&'a Simulation>);

impl Drop for RunGuard<'_> {
    fn drop(&mut self) {
        RUNNING_COUNT.set(RUNNING_COUNT.get() - 1);
        if let Some(simulation) = self.0 {
            let (seed, elapsed) = (simulation.seed(), simulation.elapsed());
            eprintln!("the simulation of seed {seed} failed after {elapsed:?} of virtual time");
        }
    }
}

/// A spawned task. Await it for its output.
#[derive(Debug)]
pub struct Task<T> {
    simulation: Simulation,
    id: u64,
    output: oneshot::Receiver<T>,
}

impl<T> Task<T> {
    /// Drops the task's future at once. For a host's future, that is a crash.
    pub fn cancel(self) {
        let slot = self.simulation.executor.tasks.borrow_mut().remove(&self.id);
        drop(slot);
    }

    /// Pauses or resumes polling the task. Time keeps passing while it is paused.
    pub fn set_paused(&self, is_paused: bool) {
        if let Some(slot) = self.simulation.executor.tasks.borrow_mut().get_mut(&self.id) {
            slot.is_paused = is_paused;
            slot.waker.wake_by_ref();
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let output = Pin::new(&mut self.output).poll(context);
        output.map(|output| output.expect("the simulation outlives its tasks"))
    }
}

/// Completes at a moment of virtual time.
#[must_use = "it does nothing unless it is awaited"]
#[derive(Debug)]
pub struct Sleep {
    simulation: Simulation,
    timer_key: (Time, u64),
}

impl Sleep {
    /// Wakes `waker` at the deadline, or in the next round if the deadline has passed.
    pub(super) fn register_waker(&self, waker: &Waker) {
        self.simulation.executor.timers.borrow_mut().insert(self.timer_key, waker.clone());
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.simulation.now() >= self.timer_key.0 {
            return Poll::Ready(());
        }
        self.register_waker(context.waker());
        Poll::Pending
    }
}

/// Cancels the timer, because a stale one could mask a wake-up that the host failed to request.
impl Drop for Sleep {
    fn drop(&mut self) {
        self.simulation.executor.timers.borrow_mut().remove(&self.timer_key);
    }
}
