//! The C declarations of `vm/`. There, `NativeCallResult` is `Conclusion`, `RunLimits` is `Terms`, and `MeterReading`
//! is `Reading`.

use std::ffi::{c_char, c_int, c_void};

/// A Lua thread: `lua_State`.
#[repr(C)]
pub(super) struct Thread([u8; 0]);

/// An opaque Lua heap object: a table, a function or a coroutine.
#[repr(C)]
pub(super) struct LuaHeapObject([u8; 0]);

/// Lua's `TString` header, which the string's bytes follow in memory.
#[repr(C)]
pub(super) struct StringHeader {
    _opaque_fields: [u64; 3],
    pub(super) length: usize,
}

/// Lua's `TValue`: a value with its type tag.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) struct TValue {
    pub(super) content: Content,
    pub(super) tag: c_int,
}

#[derive(Clone, Copy)]
#[repr(C)]
pub(super) union Content {
    pub(super) object: *mut LuaHeapObject,
    pub(super) number: f64,
    pub(super) boolean: c_int,
}

/// The type tags of `lua.h`, except full userdata, which is never created.
pub(super) mod tag {
    use std::ffi::c_int;

    pub(in super::super) const TYPE_NIL: c_int = 0;
    pub(in super::super) const TYPE_BOOLEAN: c_int = 1;
    pub(in super::super) const TYPE_LIGHT_USERDATA: c_int = 2;
    pub(in super::super) const TYPE_NUMBER: c_int = 3;
    pub(in super::super) const TYPE_STRING: c_int = 4;
    pub(in super::super) const TYPE_TABLE: c_int = 5;
    pub(in super::super) const TYPE_FUNCTION: c_int = 6;
    pub(in super::super) const TYPE_THREAD: c_int = 8;
}

#[repr(C)]
pub(super) struct NativeCallResult {
    pub(super) instructions_used: usize,
    pub(super) memory_used: usize,
    pub(super) result_count: c_int,
    pub(super) status: c_int,
}

#[repr(C)]
pub(super) struct VmHostCallbacks {
    pub(super) call_rust_function: unsafe extern "C" fn(
        *mut c_void,
        *mut Thread,
        usize,
        *const TValue,
        usize,
        *mut NativeCallResult,
    ),
    pub(super) charge: extern "C" fn(u64) -> c_int,
    pub(super) count_instructions: extern "C" fn(u64),
    pub(super) pow: extern "C" fn(f64, f64) -> f64,
    pub(super) print: extern "C" fn(f64, &mut [u8; 32]) -> usize,
    pub(super) parse_number: unsafe extern "C" fn(*const u8, usize, &mut f64) -> usize,
}

#[repr(C)]
pub(super) struct RunLimits {
    pub(super) instructions: i64,
    pub(super) memory: usize,
    pub(super) meters_all_bytes: c_int,
    pub(super) ignores_sign_of_nan: c_int,
}

#[repr(C)]
pub(super) struct RawRunOutcome {
    pub(super) value: TValue,
    pub(super) error_position: *mut StringHeader,
    pub(super) exit_status: c_int,
}

/// The meter values of this thread's current or last script.
#[derive(Default)]
#[repr(C)]
pub(crate) struct MeterReading {
    pub(crate) instructions_left: i64,
    /// The bytes live after the last garbage collection, plus those allocated since.
    pub(crate) memory_used: i64,
    /// The script's memory limit in bytes, including increases granted during the run.
    pub(crate) memory_max: usize,
}

type Allocate = unsafe extern "C" fn(*mut c_void, *mut u8, usize, usize) -> *mut u8;

// The functions declared `safe` access only the thread-local work meter.
unsafe extern "C" {
    // Defined in `vm/sandbox.c`.
    pub(super) fn sandbox_compile(
        thread: *mut Thread,
        terms: &RunLimits,
        source: *const u8,
        size: usize,
        name: *const c_char,
        outcome: *mut RawRunOutcome,
    );
    pub(super) fn sandbox_eval(
        thread: *mut Thread,
        terms: &RunLimits,
        natives: *mut c_void,
        chunk: c_int,
        globals: c_int,
        input: &[c_int; 2],
        outcome: *mut RawRunOutcome,
    );
    pub(super) fn sandbox_load(
        thread: *mut Thread,
        terms: &RunLimits,
        natives: *mut c_void,
        chunk: c_int,
        proxy: c_int,
        globals: c_int,
        outcome: *mut RawRunOutcome,
    );
    pub(super) fn sandbox_invoke(
        thread: *mut Thread,
        natives: *mut c_void,
        function: c_int,
        globals: c_int,
        input: &[c_int; 2],
        outcome: *mut RawRunOutcome,
    );

    // Defined in `vm/stress.c`.
    #[cfg(test)]
    pub(super) fn sandbox_stress(thread: *mut Thread);

    // Raises the running script's work and memory limits. Defined in `vm/garbage.c`.
    pub(super) safe fn sandbox_extend(work: u64, memory: u64);
    pub(super) fn sandbox_collect(thread: *mut Thread, in_slices: c_int);

    // Defined in `vm/binding.c`.
    pub(super) fn sandbox_open(
        allocate: Allocate,
        context: *mut c_void,
        callbacks: &VmHostCallbacks,
        is_collected: c_int,
    ) -> *mut Thread;
    pub(super) fn sandbox_used_memory(thread: *mut Thread) -> usize;
    pub(super) fn sandbox_string(
        thread: *mut Thread,
        bytes: *const u8,
        size: usize,
    ) -> *mut StringHeader;
    pub(super) fn sandbox_table(
        thread: *mut Thread,
        elements: c_int,
        fields: c_int,
    ) -> *mut LuaHeapObject;
    pub(super) fn sandbox_globals(thread: *mut Thread) -> *mut LuaHeapObject;
    pub(super) fn sandbox_get(table: *mut LuaHeapObject, key: TValue) -> TValue;
    pub(super) fn sandbox_set(
        thread: *mut Thread,
        table: *mut LuaHeapObject,
        key: TValue,
        value: TValue,
    );
    pub(super) fn sandbox_set_element(
        thread: *mut Thread,
        table: *mut LuaHeapObject,
        index: c_int,
        value: TValue,
    );
    pub(super) fn sandbox_next(
        thread: *mut Thread,
        table: *mut LuaHeapObject,
        entry: &mut [TValue; 2],
    ) -> c_int;
    pub(super) fn sandbox_freeze(table: *mut LuaHeapObject);
    pub(super) fn sandbox_set_metatable(
        thread: *mut Thread,
        table: *mut LuaHeapObject,
        metatable: *mut LuaHeapObject,
    );
    pub(super) fn sandbox_string_metatable(thread: *mut Thread) -> *mut LuaHeapObject;
    pub(super) fn sandbox_native(thread: *mut Thread, number: usize) -> TValue;
    pub(super) fn sandbox_to_number(text: *mut StringHeader, number: &mut f64) -> c_int;
    pub(super) fn sandbox_push(thread: *mut Thread, value: TValue);
    pub(super) fn sandbox_to_string(thread: *mut Thread, value: TValue) -> *mut StringHeader;
    pub(super) fn sandbox_keep(thread: *mut Thread, value: TValue) -> c_int;
    pub(super) fn sandbox_kept(thread: *mut Thread, place: c_int) -> TValue;
    pub(super) fn sandbox_kept_count(thread: *mut Thread) -> c_int;
    pub(super) fn sandbox_forget(thread: *mut Thread, count: c_int);
    pub(super) safe fn sandbox_spend(work: usize, memory: usize) -> c_int;
    pub(super) safe fn sandbox_charge_lookup();
    pub(super) safe fn sandbox_read_meter(reading: &mut MeterReading);
    pub(super) fn sandbox_put_aside(
        pause: unsafe extern "C" fn(*const c_void),
        context: *const c_void,
    );

    // Defined in `vm/generation.c`.
    pub(super) fn sandbox_begin_generation(thread: *mut Thread);
    pub(super) fn sandbox_end_generation(thread: *mut Thread, kept: c_int, frees: c_int);

    // Part of Lua's own C API.
    pub(super) fn lua_close(thread: *mut Thread);
}
