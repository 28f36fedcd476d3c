//! Creates, modifies and roots Lua values, while no script is running or a script is calling a Rust function.

use std::ffi::c_int;
use std::marker::PhantomData;

use super::ffi;
use super::value::{LuaString, Table, Value};

/// A handle to a Lua state whose garbage collector does not run during `'v`. Of the work that its methods do, only
/// table lookups count against the script's instruction limit.
#[derive(Clone, Copy)]
pub(crate) struct Heap<'v>(*mut ffi::Thread, PhantomData<&'v ()>);

/// The index of a value rooted against garbage collection. Roots form a stack, and released indexes are reused.
#[derive(Clone, Copy)]
pub(crate) struct GcRootIndex(pub(super) c_int);

impl GcRootIndex {
    /// The `pcall` function that scripts see.
    pub(crate) const PCALL: Self = Self(1);
    /// The `__index` handler that is called when a script reads an undefined global.
    pub(crate) const MISSING_GLOBAL_HANDLER: Self = Self(2);
}

// Every FFI call below requires a live thread and live objects, which `'v` guarantees, and that no Lua error unwinds.
// Lua raises an error here only for a bug, and then aborts, because no protected call is open (`call_native`).
impl<'v> Heap<'v> {
    /// # Safety
    /// The thread lives for `'v`, and neither runs a script nor collects meanwhile.
    pub(super) const unsafe fn new(thread: *mut ffi::Thread) -> Self {
        Self(thread, PhantomData)
    }

    #[inline]
    pub(crate) fn new_string(self, bytes: &[u8]) -> LuaString<'v> {
        // SAFETY: a live thread; the bytes are copied.
        unsafe { LuaString::new(ffi::sandbox_string(self.0, bytes.as_ptr(), bytes.len())) }
    }

    #[inline]
    pub(crate) fn string_value(self, bytes: impl AsRef<[u8]>) -> Value<'v> {
        Value::String(self.new_string(bytes.as_ref()))
    }

    /// Creates a table with capacity for `elements` and `fields`. The capacity affects the iteration order.
    #[inline]
    pub(crate) fn new_table(self, elements: usize, fields: usize) -> Table<'v> {
        // SAFETY: the Lua thread is alive for `'v`.
        unsafe { Table::new(ffi::sandbox_table(self.0, to_c_int(elements), to_c_int(fields))) }
    }

    /// Creates the Lua function that invokes [`NativeFunctions::call`](super::NativeFunctions::call) with `number`.
    pub(crate) fn native_function(self, number: usize) -> Value<'v> {
        // SAFETY: the Lua thread is alive for `'v`.
        unsafe { Value::read(ffi::sandbox_native(self.0, number)) }
    }

    /// Returns the globals of stock Lua, before the first run.
    pub(crate) fn stock_globals(self) -> Table<'v> {
        // SAFETY: a live thread, which always has globals.
        unsafe { Table::new(ffi::sandbox_globals(self.0)) }
    }

    pub(crate) fn string_metatable(self) -> Table<'v> {
        // SAFETY: the Lua thread is alive, and its `string` library is loaded.
        unsafe { Table::new(ffi::sandbox_string_metatable(self.0)) }
    }

    /// Sets `table[key] = value`. Aborts if the table is frozen, or the key is nil or NaN.
    #[inline]
    pub(crate) fn set_table_entry(self, table: Table<'v>, key: Value<'v>, value: Value<'v>) {
        // SAFETY: the Lua thread and the objects passed to it are alive for `'v`.
        unsafe { ffi::sandbox_set(self.0, table.0, key.to_tvalue(), value.to_tvalue()) }
    }

    /// Sets `table[index] = value`. Aborts if the table is frozen.
    #[inline]
    pub(crate) fn set_table_element(self, table: Table<'v>, index: usize, value: Value<'v>) {
        // SAFETY: the Lua thread and the objects passed to it are alive for `'v`.
        unsafe { ffi::sandbox_set_element(self.0, table.0, to_c_int(index), value.to_tvalue()) }
    }

    /// Sets a table's metatable. Aborts if the table is frozen.
    pub(crate) fn set_metatable(self, table: Table<'v>, metatable: Table<'v>) {
        // SAFETY: the Lua thread and the objects passed to it are alive for `'v`.
        unsafe { ffi::sandbox_set_metatable(self.0, table.0, metatable.0) }
    }

    /// Keys and values in the order of `pairs`. The table must not change meanwhile, or Lua may abort.
    pub(crate) fn entries(self, table: Table<'v>) -> impl Iterator<Item = (Value<'v>, Value<'v>)> {
        let mut entry = [Value::Nil.to_tvalue(); 2];
        // SAFETY: a live thread and table. Lua writes both values if it finds another entry.
        std::iter::from_fn(move || unsafe {
            let has_next = ffi::sandbox_next(self.0, table.0, &mut entry) != 0;
            has_next.then(|| (Value::read(entry[0]), Value::read(entry[1])))
        })
    }

    /// Converts a value like Lua's `tostring`. Aborts for a table, which may have a script's `__tostring`.
    pub(crate) fn stringify(self, value: Value<'v>) -> LuaString<'v> {
        // SAFETY: the Lua thread and value are live. No script runs, and garbage is collected only while metering is on.
        unsafe { LuaString::new(ffi::sandbox_to_string(self.0, value.to_tvalue())) }
    }

    /// Pushes a return value of the running library function onto the Lua stack.
    #[inline]
    pub(crate) fn push(self, value: Value<'v>) {
        // SAFETY: a live thread and value. The stack grows as needed, and Rust holds no reference into it.
        unsafe { ffi::sandbox_push(self.0, value.to_tvalue()) }
    }

    pub(crate) fn add_gc_root(self, value: Value<'v>) -> GcRootIndex {
        // SAFETY: the Lua thread and the value are alive for `'v`.
        GcRootIndex(unsafe { ffi::sandbox_keep(self.0, value.to_tvalue()) })
    }

    pub(crate) fn rooted_value(self, root: GcRootIndex) -> Value<'v> {
        // SAFETY: the thread is alive. A released root holds nil or a later value.
        unsafe { Value::read(ffi::sandbox_kept(self.0, root.0)) }
    }

    pub(crate) fn last_gc_root(self) -> GcRootIndex {
        // SAFETY: the Lua thread is alive for `'v`.
        GcRootIndex(unsafe { ffi::sandbox_kept_count(self.0) })
    }

    pub(crate) fn release_gc_roots_after(self, last: GcRootIndex) {
        // SAFETY: the Lua thread is alive, and the unrooted values are not freed before `'v` ends.
        unsafe { ffi::sandbox_forget(self.0, last.0) }
    }
}

fn to_c_int(count: usize) -> c_int {
    count.try_into().expect("the limits of a call keep tables far smaller")
}
