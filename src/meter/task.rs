//! Stackful coroutines that can be suspended whenever work is charged.

use std::cell::RefCell;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use scoped_tls_hkt::scoped_thread_local;

use crate::{METER, unpacked_bytes, used, work_limits};

/// A task's stack size. The deepest script needs 1.3 MiB unoptimised, and untouched pages take no memory.
const STACK_BYTES: usize = 4 << 20;

const SPARE_COROUTINE_STACKS_MAX: usize = 32;

scoped_thread_local!(
    /// The function that suspends the task running on this thread.
    static PAUSE: for<'a> &'a (dyn Fn() + 'a)
);

thread_local! {
    static SPARE_STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// The result of running a task for one time slice.
pub enum TimeSliceResult<T, Rest> {
    /// The task finished with this result.
    Done(T),
    /// The task used up its time slice and can be resumed.
    Suspended(Rest),
}

/// A suspended computation that will return a `T`. It owns its data, so no partial state is visible.
pub struct Task<T> {
    /// The coroutine, which yields the running call's instruction count when it suspends. `None` once finished.
    coroutine: Option<Coroutine<(), u64, T>>,
    instructions_used: u64,
}

impl<T: 'static> Task<T> {
    /// Starts `work` as a task, and runs it until it finishes or the time slice ends.
    pub fn start(work: impl FnOnce() -> T + 'static) -> TimeSliceResult<T, Self> {
        let stack = SPARE_STACKS.with_borrow_mut(Vec::pop);
        let stack = stack.unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("out of memory"));
        let coroutine = Coroutine::with_stack(stack, |yielder, ()| {
            PAUSE.set(&|| yield_saving_meter_state(yielder), work)
        });
        Self { coroutine: Some(coroutine), instructions_used: 0 }.resume()
    }
}

impl<T> Task<T> {
    /// Resumes the task until it finishes or the time slice ends.
    pub fn resume(mut self) -> TimeSliceResult<T, Self> {
        match self.run_slice() {
            Some(result) => TimeSliceResult::Done(result),
            None => TimeSliceResult::Suspended(self),
        }
    }

    /// Returns the work that the suspended call has done: its instructions, plus the bytes it unpacked from streams.
    pub const fn instructions_used(&self) -> u64 {
        self.instructions_used
    }

    /// Makes the task finish at once, by treating every remaining command as over its instruction limit. Other replicas
    /// compute a different result, so the caller may only drop it.
    pub fn cancel(mut self) -> T {
        self.finish_cancelled()
    }

    fn finish_cancelled(&mut self) -> T {
        METER.with(|meter| meter.is_cancelled.set(true));
        let result = self.run_slice();
        METER.with(|meter| meter.is_cancelled.set(false));
        result.expect("a cancelled task is not suspended")
    }

    fn run_slice(&mut self) -> Option<T> {
        // Take the coroutine out, so that `drop` does not resume it after a panic.
        let mut coroutine = self.coroutine.take().expect("it is not done");
        // A task that yields leaves its hook in the scoped thread-local `PAUSE`. This outer scope restores the old value.
        match PAUSE.set(&noop_pause_hook, || coroutine.resume(())) {
            CoroutineResult::Yield(used) => {
                (self.coroutine, self.instructions_used) = (Some(coroutine), used);
                None
            }
            CoroutineResult::Return(result) => {
                let stack = coroutine.into_stack();
                SPARE_STACKS.with_borrow_mut(|spare| {
                    spare.extend((spare.len() < SPARE_COROUTINE_STACKS_MAX).then_some(stack));
                });
                Some(result)
            }
        }
    }
}

impl<T> Drop for Task<T> {
    /// Cancels the task and lets it finish. Its stack cannot be unwound instead: panics abort, and Lua may be on it.
    fn drop(&mut self) {
        if self.coroutine.is_some() {
            self.finish_cancelled();
        }
    }
}

/// Runs `work`, wrapping each suspension in `keep`. `keep` receives the function that suspends, so it can save and
/// restore thread-local state around it.
#[inline]
pub fn with_pause_hook<T>(keep: &dyn Fn(&dyn Fn()), work: impl FnOnce() -> T) -> T {
    if !PAUSE.is_set() {
        return work();
    }
    PAUSE.with(|pause| PAUSE.set(&|| keep(pause), work))
}

/// Suspends the running task, if there is one and it is not cancelled.
#[cold]
#[inline(never)]
pub fn pause() {
    if PAUSE.is_set() && !METER.with(|meter| meter.is_cancelled.get()) {
        // Pause inside a `PAUSE.set` scope: on resuming, the scope's end sets `PAUSE` back to this task's function.
        PAUSE.with(|pause| PAUSE.set(&noop_pause_hook, pause));
    }
}

fn yield_saving_meter_state(yielder: &Yielder<(), u64>) {
    let (used, saved_policy, work_max) =
        (used(), work_limits(), METER.with(|meter| meter.work_max.get()));
    let unpacked = unpacked_bytes();
    // Add unpacked stream bytes to the reported instruction count: they are cheap, but hold memory like a long call.
    yielder.suspend(used.saturating_add(unpacked as u64));
    METER.with(|meter| {
        meter.work_at_call_start.set(meter.total_work.get() - used);
        meter.work_max.set(work_max);
        meter.work_limits.set(saved_policy);
        meter.unpacked_bytes.set(unpacked);
    });
}

const fn noop_pause_hook() {}
