//! The callbacks from Lua into Rust: library functions, the work meter, and number conversions.

use std::any::Any;
use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::slice;

use sunstar_meter as meter;

use super::{Heap, Value, ffi};
use crate::number;

/// The number of a library function's arguments that fit on the stack; more are heap-allocated.
const ARGUMENTS_ON_STACK: usize = 12;

/// The library functions that are written in Rust, with their state for one run.
pub(crate) trait NativeFunctions {
    /// Runs the library function with the given `number`, which pushes its results or its error.
    fn call<'v>(&mut self, heap: Heap<'v>, number: usize, arguments: &[Value<'v>]) -> NativeResult;
}

/// How a Lua library function written in Rust ended, and the work and memory to charge to the script for it.
pub(crate) struct NativeResult {
    /// The work and memory that the function has used and that are not charged yet.
    pub(crate) instructions_used: usize,
    pub(crate) memory_used: usize,
    pub(crate) status: NativeCallStatus,
}

#[derive(Clone, Copy)]
pub(crate) enum NativeCallStatus {
    /// The function succeeded and pushed the given number of results.
    Returned(ReturnValueCount),
    /// The function failed with a message, to which the caller's source position is added.
    FailedWithMessage,
    /// The error is a message about the argument with this zero-based index.
    ArgumentError(usize),
    /// The function failed with an error value that is raised unchanged.
    FailedWithValue,
}

/// The number of return values that a library function has pushed onto the Lua stack.
#[derive(Clone, Copy)]
pub(crate) struct ReturnValueCount(pub(crate) usize);

/// The context behind the `natives` pointer of `vm/sandbox.c` during one script call.
struct NativeCallContext<'a> {
    natives: &'a mut dyn NativeFunctions,
    /// A caught panic, which must not unwind through Lua's frames. It stops the script, and is resumed afterwards.
    caught_panic: Option<Box<dyn Any + Send>>,
}

/// Calls `run` with a pointer that lets Lua call `natives` until `run` returns.
pub(super) fn with_native_functions(
    natives: &mut dyn NativeFunctions,
    run: impl FnOnce(*mut c_void),
) {
    let mut dispatcher = NativeCallContext { natives, caught_panic: None };
    run((&raw mut dispatcher).cast());
    if let Some(panic) = dispatcher.caught_panic {
        resume_unwind(panic);
    }
}

pub(super) const CALLBACKS: ffi::VmHostCallbacks = ffi::VmHostCallbacks {
    call_rust_function,
    charge,
    count_instructions,
    pow,
    print,
    parse_number,
};

/// # Safety
/// `dispatcher` is from [`with_native_functions`]. `thread` waits for this call with its meter off, and has `count` values at `first`.
unsafe extern "C" fn call_rust_function(
    dispatcher: *mut c_void,
    thread: *mut ffi::Thread,
    number: usize,
    first: *const ffi::TValue,
    count: usize,
    out: *mut ffi::NativeCallResult,
) {
    // SAFETY: the caller guarantees valid pointers. Natives never call a script, so no other call uses the dispatcher.
    let (dispatcher, heap) =
        unsafe { (&mut *dispatcher.cast::<NativeCallContext>(), Heap::new(thread)) };
    let result = catch_unwind(AssertUnwindSafe(|| {
        let (mut few, mut many) = ([Value::Nil; ARGUMENTS_ON_STACK], Vec::new());
        let arguments = few.get_mut(..count).unwrap_or_else(|| {
            many.resize(count, Value::Nil);
            &mut many
        });
        // SAFETY: the caller guarantees `count` values at `first`. They are copied, because a push may move the stack.
        unsafe {
            for (argument, &value) in arguments.iter_mut().zip(slice::from_raw_parts(first, count))
            {
                *argument = Value::read(value);
            }
        }
        let NativeResult { instructions_used, memory_used, status } =
            dispatcher.natives.call(heap, number, arguments);
        let small = |count: usize| {
            c_int::try_from(count).expect("a native has some thousand values at most")
        };
        let (result_count, status) = match status {
            NativeCallStatus::Returned(ReturnValueCount(count)) => (small(count), 0),
            NativeCallStatus::FailedWithMessage => (1, -1),
            NativeCallStatus::FailedWithValue => (1, -2),
            NativeCallStatus::ArgumentError(index) => (1, small(index + 1)),
        };
        ffi::NativeCallResult { instructions_used, memory_used, result_count, status }
    }));
    let outcome = result.unwrap_or_else(|panic| {
        dispatcher.caught_panic = Some(panic);
        ffi::NativeCallResult { instructions_used: 0, memory_used: 0, result_count: 0, status: -3 }
    });
    // SAFETY: `out` points to a local variable of `call_native`.
    unsafe { out.write(outcome) }
}

extern "C" fn charge(work: u64) -> c_int {
    meter::charge(work);
    meter::is_over_limit().into()
}

extern "C" fn count_instructions(work: u64) {
    meter::tick(work);
}

extern "C" fn pow(base: f64, exponent: f64) -> f64 {
    number::pow(base, exponent)
}

/// Formats `number` into `out`, and returns the work to charge.
extern "C" fn print(number: f64, out: &mut [u8; 32]) -> usize {
    number::with_number_text(number, |text| out[..text.len()].copy_from_slice(text));
    number::format_cost(number)
}

/// Parses a numeral into `out`, and returns the offset of its end.
///
/// # Safety
/// `text` has `size` bytes.
unsafe extern "C" fn parse_number(text: *const u8, size: usize, out: &mut f64) -> usize {
    // SAFETY: the caller guarantees that `text` has `size` bytes.
    let (number, end) =
        number::strtod(unsafe { slice::from_raw_parts(text, size) }).unwrap_or_default();
    *out = number;
    end
}
