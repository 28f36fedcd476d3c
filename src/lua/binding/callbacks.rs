//! What Lua calls: natives, the meter of the call, and the operations on numbers.

use std::any::Any;
use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::slice;

use sunstar_meter as meter;

use super::{Heap, Value, ffi};
use crate::number;

/// More arguments of a native are gathered on the heap.
const FEW_ARGUMENTS: usize = 12;

/// The library functions that are written in Rust, with their state for one run.
pub(crate) trait Natives {
    /// Runs the one of this number. It pushes its results, or its error.
    fn call<'v>(&mut self, heap: Heap<'v>, number: usize, arguments: &[Value<'v>]) -> Conclusion;
}

/// How a native has ended.
pub(crate) struct Conclusion {
    /// Not charged yet.
    pub(crate) work: usize,
    pub(crate) memory: usize,
    pub(crate) status: Status,
}

#[derive(Clone, Copy)]
pub(crate) enum Status {
    /// With so many results.
    Returned(Returned),
    /// The error is a message, which gets the caller's position.
    Message,
    /// The error is a message about this argument, counted from 0.
    Argument(usize),
    /// The error is raised as it is.
    Thrown,
}

/// The number of results that a native has pushed.
#[derive(Clone, Copy)]
pub(crate) struct Returned(pub(crate) usize);

/// What `vm/sandbox.c` holds as `natives` during one call of a script.
struct Dispatcher<'a> {
    natives: &'a mut dyn Natives,
    /// A panic must not pass through Lua's frames. It stops the script, and goes on afterwards.
    panic: Option<Box<dyn Any + Send>>,
}

/// Calls `run` with a pointer that lets Lua call `natives` until `run` returns.
pub(super) fn lend(natives: &mut dyn Natives, run: impl FnOnce(*mut c_void)) {
    let mut dispatcher = Dispatcher { natives, panic: None };
    run((&raw mut dispatcher).cast());
    if let Some(panic) = dispatcher.panic {
        resume_unwind(panic);
    }
}

pub(super) const CALLBACKS: ffi::Callbacks =
    ffi::Callbacks { native, charge, pace, pow, print, scan };

/// # Safety
/// `dispatcher` is from [`lend`]. `thread` waits for this call with its meter off, and has `count` values at `first`.
unsafe extern "C" fn native(
    dispatcher: *mut c_void,
    thread: *mut ffi::Thread,
    number: usize,
    first: *const ffi::Tagged,
    count: usize,
    out: *mut ffi::Conclusion,
) {
    // SAFETY: the caller's promise. Natives never call a script, so no other call uses the dispatcher.
    let (dispatcher, heap) = unsafe { (&mut *dispatcher.cast::<Dispatcher>(), Heap::new(thread)) };
    let result = catch_unwind(AssertUnwindSafe(|| {
        let (mut few, mut many) = ([Value::Nil; FEW_ARGUMENTS], Vec::new());
        let arguments = few.get_mut(..count).unwrap_or_else(|| {
            many.resize(count, Value::Nil);
            &mut many
        });
        // SAFETY: the caller's promise. They are copied, because pushing a result may move the stack.
        unsafe {
            for (argument, &value) in arguments.iter_mut().zip(slice::from_raw_parts(first, count))
            {
                *argument = Value::read(value);
            }
        }
        let Conclusion { work, memory, status } = dispatcher.natives.call(heap, number, arguments);
        let small = |count: usize| {
            c_int::try_from(count).expect("a native has some thousand values at most")
        };
        let (results, status) = match status {
            Status::Returned(Returned(count)) => (small(count), 0),
            Status::Message => (1, -1),
            Status::Thrown => (1, -2),
            Status::Argument(index) => (1, small(index + 1)),
        };
        ffi::Conclusion { work, memory, results, status }
    }));
    let conclusion = result.unwrap_or_else(|panic| {
        dispatcher.panic = Some(panic);
        ffi::Conclusion { work: 0, memory: 0, results: 0, status: -3 }
    });
    // SAFETY: it points to a variable of `call_native`.
    unsafe { out.write(conclusion) }
}

extern "C" fn charge(work: u64) -> c_int {
    meter::charge(work);
    meter::is_exhausted().into()
}

extern "C" fn pace(work: u64) {
    meter::pace(work);
}

extern "C" fn pow(base: f64, exponent: f64) -> f64 {
    number::pow(base, exponent)
}

/// Returns the work.
extern "C" fn print(number: f64, out: &mut [u8; 32]) -> usize {
    number::with_text(number, |text| out[..text.len()].copy_from_slice(text));
    number::print_work(number)
}

/// Returns where the numeral ends.
///
/// # Safety
/// `text` has `size` bytes.
unsafe extern "C" fn scan(text: *const u8, size: usize, out: &mut f64) -> usize {
    // SAFETY: the caller's promise.
    let (number, end) =
        number::scan(unsafe { slice::from_raw_parts(text, size) }).unwrap_or_default();
    *out = number;
    end
}
