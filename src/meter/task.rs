//! Work on a stack of its own, which can be suspended at any charge.

use std::cell::RefCell;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use scoped_tls_hkt::scoped_thread_local;

use crate::{METER, terms, unpacked, used};

/// The deepest script needs 1.3 MiB without optimisation. Pages that are never touched take no memory.
const STACK_BYTES: usize = 4 << 20;

/// Stacks that a thread keeps for later tasks.
const SPARE_STACKS_MAX: usize = 32;

scoped_thread_local!(
    /// Suspends the running task.
    static PAUSE: for<'a> &'a (dyn Fn() + 'a)
);

thread_local! {
    static SPARE_STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// How far a task has come.
pub enum Progress<T, Rest> {
    /// To its end, with this result.
    Done(T),
    /// To the end of the slice.
    Suspended(Rest),
}

/// Suspended work that will give a `T`. It owns all that it works on, so nothing can see that half done.
pub struct Task<T> {
    /// Yields the work of its current call. `None` only once it is done.
    coroutine: Option<Coroutine<(), u64, T>>,
    used: u64,
}

impl<T: 'static> Task<T> {
    /// Runs `work` until it ends or the slice does.
    pub fn start(work: impl FnOnce() -> T + 'static) -> Progress<T, Self> {
        let stack = SPARE_STACKS.with_borrow_mut(Vec::pop);
        let stack = stack.unwrap_or_else(|| DefaultStack::new(STACK_BYTES).expect("out of memory"));
        let coroutine =
            Coroutine::with_stack(stack, |yielder, ()| PAUSE.set(&|| suspend(yielder), work));
        Self { coroutine: Some(coroutine), used: 0 }.resume()
    }
}

impl<T> Task<T> {
    /// Goes on until the work ends or the slice does.
    pub fn resume(mut self) -> Progress<T, Self> {
        match self.step() {
            Some(result) => Progress::Done(result),
            None => Progress::Suspended(self),
        }
    }

    /// The work of the call in which it is suspended, and a unit for each byte that the call unpacks.
    pub const fn used(&self) -> u64 {
        self.used
    }

    /// Runs it to its end without a pause, as if each of its calls had reached its limit. The result differs from that of
    /// other replicas, and is good only for being freed.
    pub fn cancel(mut self) -> T {
        self.run_out()
    }

    fn run_out(&mut self) -> T {
        METER.with(|meter| meter.is_cancelled.set(true));
        let result = self.step();
        METER.with(|meter| meter.is_cancelled.set(false));
        result.expect("a cancelled task is not suspended")
    }

    fn step(&mut self) -> Option<T> {
        // Taken out meanwhile: one that panics is not resumed by `drop`.
        let mut coroutine = self.coroutine.take().expect("it is not done");
        // Scopes do not nest across a switch of stacks. This one undoes whatever the task leaves set.
        match PAUSE.set(&go_on, || coroutine.resume(())) {
            CoroutineResult::Yield(used) => {
                (self.coroutine, self.used) = (Some(coroutine), used);
                None
            }
            CoroutineResult::Return(result) => {
                let stack = coroutine.into_stack();
                SPARE_STACKS.with_borrow_mut(|spare| {
                    spare.extend((spare.len() < SPARE_STACKS_MAX).then_some(stack));
                });
                Some(result)
            }
        }
    }
}

impl<T> Drop for Task<T> {
    /// A suspended stack cannot be unwound: the server aborts on a panic, and Lua's frames may be on it.
    fn drop(&mut self) {
        if self.coroutine.is_some() {
            self.run_out();
        }
    }
}

/// Runs `work`. Whenever it is to be suspended, `keep` is called with the function that does so: it can put aside what
/// belongs to the thread, and take it back afterwards.
#[inline]
pub fn around_pauses<T>(keep: &dyn Fn(&dyn Fn()), work: impl FnOnce() -> T) -> T {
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
        // The inner scope sets this task's function again when the task goes on.
        PAUSE.with(|pause| PAUSE.set(&go_on, pause));
    }
}

fn suspend(yielder: &Yielder<(), u64>) {
    let (used, terms, work_max) = (used(), terms(), METER.with(|meter| meter.work_max.get()));
    let unpacked = unpacked();
    // Unpacking is hardly charged, but takes memory as a long call does.
    yielder.suspend(used.saturating_add(unpacked as u64));
    METER.with(|meter| {
        meter.call_start.set(meter.spent.get() - used);
        meter.work_max.set(work_max);
        meter.terms.set(terms);
        meter.unpacked.set(unpacked);
    });
}

const fn go_on() {}
