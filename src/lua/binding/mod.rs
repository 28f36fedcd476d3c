//! Calls the interpreter of `vm/`, and is called by it. The only module of this crate with `unsafe`.
//!
//! General bindings anchor every value that Rust holds, and protect every operation against errors. That costs more than a
//! short script does, and three rules make it needless here:
//!
//! - **Nothing is collected while Rust runs.** Only methods that take `&mut State` run a script or free objects, and the
//!   meter, which starts collections, is off during a native. So a [`Value`] is a plain pointer that borrows its state.
//! - **No error of Lua passes through Rust.** A native returns its error, and `call_native` raises it. Lua's own errors
//!   need the meter or a bug; a bug or a failed allocation aborts.
//! - **No panic passes through Lua.** It stops the script, and is resumed after the script's call has returned.
//!
//! The types leave two things to the rest of the crate. A value goes only to the state that made it, which holds because an
//! interpreter has one state. And a native reports as many results as it has pushed, which `MeteredHeap::push_results` sees to.
#![expect(unsafe_code, reason = "calls C and reads its values")]

mod allocator;
mod callbacks;
mod ffi;
mod heap;
pub(crate) mod meter;
mod value;

use std::ffi::{CStr, c_int};
use std::mem::MaybeUninit;

use allocator::Allocator;
pub(crate) use callbacks::{NativeCallStatus, NativeFunctions, NativeResult, ReturnValueCount};
pub(crate) use heap::{GcRootIndex, Heap};
pub(crate) use value::{LuaString, Table, Value};

use crate::number;

/// A Lua state with only those standard libraries that cannot access the outside world.
pub(crate) struct State {
    main: *mut ffi::Thread,
    /// The state's allocator, owned by this struct. Lua holds the same pointer.
    allocator: *mut Allocator,
    /// While a script runs: the last value that was protected from garbage collection (rooted) before it started.
    last_gc_root_before_script: Option<GcRootIndex>,
}

/// The limits and metering rules of one script run.
#[derive(Clone, Copy)]
pub(crate) struct ScriptBudget {
    pub(crate) instructions: usize,
    pub(crate) memory: usize,
    pub(crate) meters_all_bytes: bool,
    pub(crate) ignores_sign_of_nan: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ExitStatus {
    Returned,
    Failed,
    OutOfInstructions,
    OutOfMemory,
}

pub(crate) struct RunOutcome<'v> {
    pub(crate) heap: Heap<'v>,
    pub(crate) exit_status: ExitStatus,
    /// The script's return value or error.
    pub(crate) value: Value<'v>,
    pub(crate) error_position: Option<LuaString<'v>>,
}

/// The tables of a run's keys and arguments.
pub(crate) type KeysAndArgs = [GcRootIndex; 2];

impl State {
    /// Opens a Lua state. With `collects_garbage`, it also collects while a script runs (`vm/garbage.c`).
    pub(crate) fn new(collects_garbage: bool) -> Self {
        let allocator = Box::into_raw(Box::new(Allocator::new()));
        let (allocate, callbacks) = (Allocator::reallocate, &callbacks::CALLBACKS);
        // SAFETY: the allocator lives until the state is closed, and only Lua uses it.
        let main = unsafe {
            ffi::sandbox_open(allocate, allocator.cast(), callbacks, collects_garbage.into())
        };
        Self { main, allocator, last_gc_root_before_script: None }
    }

    pub(crate) const fn heap(&self) -> Heap<'_> {
        // SAFETY: while `self` is borrowed, no script or garbage collection can run, since both need `&mut self`.
        unsafe { Heap::new(self.main) }
    }

    pub(crate) fn compile(
        &mut self,
        budget: ScriptBudget,
        source: &[u8],
        name: &CStr,
    ) -> RunOutcome<'_> {
        let (budget, bytes, name) = (budget.into(), source.as_ptr(), name.as_ptr());
        // SAFETY: source and name outlive the call, which is protected.
        self.call_metered(|main, out| unsafe {
            ffi::sandbox_compile(main, &budget, bytes, source.len(), name, out);
        })
    }

    /// Runs a script, with its `KEYS` and `ARGV` set in the read-only `globals`.
    pub(crate) fn eval(
        &mut self,
        budget: ScriptBudget,
        natives: &mut dyn NativeFunctions,
        chunk: GcRootIndex,
        globals: GcRootIndex,
        input: KeysAndArgs,
    ) -> RunOutcome<'_> {
        let (budget, input) = (budget.into(), input.map(|it| it.0));
        self.call_metered(|main, out| {
            // SAFETY: the call is protected, and checks the types of the rooted values.
            callbacks::with_native_functions(natives, |natives| unsafe {
                ffi::sandbox_eval(main, &budget, natives, chunk.0, globals.0, &input, out);
            });
        })
    }

    /// Runs a library's top level. Its code is bound to `proxy`, whose metatable forwards to `globals`.
    pub(crate) fn load(
        &mut self,
        budget: ScriptBudget,
        natives: &mut dyn NativeFunctions,
        chunk: GcRootIndex,
        globals: GcRootIndex,
        proxy: GcRootIndex,
    ) -> RunOutcome<'_> {
        self.call_metered(|main, out| {
            // SAFETY: the call is protected, and checks the types of the rooted values.
            callbacks::with_native_functions(natives, |natives| unsafe {
                ffi::sandbox_load(main, &budget.into(), natives, chunk.0, proxy.0, globals.0, out);
            });
        })
    }

    /// Continues the run that [`Self::load`] began, with one of the library's functions and other globals.
    pub(crate) fn call_function(
        &mut self,
        natives: &mut dyn NativeFunctions,
        function: GcRootIndex,
        globals: GcRootIndex,
        input: KeysAndArgs,
    ) -> RunOutcome<'_> {
        self.call_metered(|main, out| {
            // SAFETY: the call is protected, and checks the types of the rooted values.
            callbacks::with_native_functions(natives, |natives| unsafe {
                let roots = input.map(|it| it.0);
                ffi::sandbox_invoke(main, natives, function.0, globals.0, &roots, out);
            });
        })
    }

    fn call_metered(
        &mut self,
        call: impl FnOnce(*mut ffi::Thread, *mut ffi::RawRunOutcome),
    ) -> RunOutcome<'_> {
        let mut outcome = MaybeUninit::uninit();
        call(self.main, outcome.as_mut_ptr());
        // SAFETY: `call` always initializes `outcome`, and its Lua objects live until `self` is next borrowed mutably.
        unsafe {
            let ffi::RawRunOutcome { value, error_position: position, exit_status: ending } =
                outcome.assume_init();
            let error_position = (!position.is_null()).then(|| LuaString::new(position));
            let exit_status = ExitStatus::from_code(ending);
            RunOutcome { heap: self.heap(), exit_status, value: Value::read(value), error_position }
        }
    }

    /// Starts a generation: objects created or rooted from now on belong to one run (`vm/generation.c`). Every older
    /// table that the run can reach must be frozen.
    pub(crate) fn begin_gc_generation(&mut self) {
        self.last_gc_root_before_script = Some(self.heap().last_gc_root());
        // SAFETY: the state is open.
        unsafe { ffi::sandbox_begin_generation(self.main) }
    }

    /// Ends the current script run, if any, making its Lua values garbage. If `frees` is set, frees them at once.
    pub(crate) fn end_gc_generation(&mut self, frees: bool) {
        if let Some(last_old) = self.last_gc_root_before_script.take() {
            // SAFETY: Rust borrows no Lua value. Tables from before this script run are read-only, so only the Lua
            // registry can still refer to the objects that the run created.
            unsafe { ffi::sandbox_end_generation(self.main, last_old.0, frees.into()) }
        }
    }

    /// Frees all garbage. `in_slices`: the task may be suspended meanwhile.
    pub(crate) fn collect_garbage(&mut self, in_slices: bool) {
        // SAFETY: no value is borrowed, and there are no finalizers.
        unsafe { ffi::sandbox_collect(self.main, in_slices.into()) }
    }

    pub(crate) fn used_memory(&self) -> usize {
        // SAFETY: the state is open.
        unsafe { ffi::sandbox_used_memory(self.main) }
    }

    /// Makes the state collect garbage at every opportunity, for tests (`vm/stress.c`).
    #[cfg(test)]
    pub(crate) fn enable_gc_stress(&mut self) {
        // SAFETY: the state is open, and is not allocating.
        unsafe {
            (*self.allocator).list_bytes_max = 0;
            ffi::sandbox_stress(self.main);
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // SAFETY: no value is borrowed, and Lua has no use for the allocator once it is closed.
        unsafe {
            ffi::lua_close(self.main);
            drop(Box::from_raw(self.allocator));
        }
    }
}

impl From<ScriptBudget> for ffi::RunLimits {
    fn from(budget: ScriptBudget) -> Self {
        Self {
            instructions: number::to_i64(number::count_to_f64(budget.instructions)),
            memory: budget.memory,
            meters_all_bytes: budget.meters_all_bytes.into(),
            ignores_sign_of_nan: budget.ignores_sign_of_nan.into(),
        }
    }
}

impl ExitStatus {
    /// Decodes a status code of `vm/sandbox.c`.
    const fn from_code(number: c_int) -> Self {
        match number {
            0 => Self::Returned,
            1 => Self::Failed,
            2 => Self::OutOfInstructions,
            _ => Self::OutOfMemory,
        }
    }
}
