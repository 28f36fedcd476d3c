//! Makes, changes and keeps the values of a state, while no script runs in it or one waits for a native.

use std::ffi::c_int;
use std::marker::PhantomData;

use super::ffi;
use super::value::{Table, Text, Value};

/// A state that collects nothing for `'v`. None of its methods charges a script, but for the steps of lookups.
#[derive(Clone, Copy)]
pub(crate) struct Heap<'v>(*mut ffi::Thread, PhantomData<&'v ()>);

/// The place of a value that outlasts collections. Kept values form a stack, and a place is reused once it is forgotten.
#[derive(Clone, Copy)]
pub(crate) struct Kept(pub(super) c_int);

impl Kept {
    /// The `pcall` of scripts.
    pub(crate) const PCALL: Self = Self(1);
    /// The `__index` of their globals.
    pub(crate) const MISSING_GLOBAL: Self = Self(2);
}

// Every call below needs the same: a live thread and live objects, which `'v` stands for, and that no error unwinds it.
// Lua raises one here only for a bug, and aborts then, because no protected call is open (`call_native`).
impl<'v> Heap<'v> {
    /// # Safety
    /// The thread lives for `'v`, and neither runs a script nor collects meanwhile.
    pub(super) const unsafe fn new(thread: *mut ffi::Thread) -> Self {
        Self(thread, PhantomData)
    }

    #[inline]
    pub(crate) fn text(self, bytes: &[u8]) -> Text<'v> {
        // SAFETY: a live thread; the bytes are copied.
        unsafe { Text::new(ffi::sandbox_string(self.0, bytes.as_ptr(), bytes.len())) }
    }

    #[inline]
    pub(crate) fn string(self, bytes: impl AsRef<[u8]>) -> Value<'v> {
        Value::String(self.text(bytes.as_ref()))
    }

    /// A table with room for so many elements and fields. The room decides the order of its keys.
    #[inline]
    pub(crate) fn table(self, elements: usize, fields: usize) -> Table<'v> {
        // SAFETY: a live thread.
        unsafe { Table::new(ffi::sandbox_table(self.0, small(elements), small(fields))) }
    }

    /// The function that [`Natives::call`](super::Natives::call) knows by this number.
    pub(crate) fn native(self, number: usize) -> Value<'v> {
        // SAFETY: a live thread.
        unsafe { Value::read(ffi::sandbox_native(self.0, number)) }
    }

    /// The globals of stock Lua, before the first run.
    pub(crate) fn globals(self) -> Table<'v> {
        // SAFETY: a live thread, which always has globals.
        unsafe { Table::new(ffi::sandbox_globals(self.0)) }
    }

    pub(crate) fn string_metatable(self) -> Table<'v> {
        // SAFETY: a live thread, which has opened the library of strings.
        unsafe { Table::new(ffi::sandbox_string_metatable(self.0)) }
    }

    /// Aborts if the table is frozen, or the key is nil or NaN.
    #[inline]
    pub(crate) fn set(self, table: Table<'v>, key: Value<'v>, value: Value<'v>) {
        // SAFETY: a live thread and live objects.
        unsafe { ffi::sandbox_set(self.0, table.0, key.tagged(), value.tagged()) }
    }

    /// Aborts if the table is frozen.
    #[inline]
    pub(crate) fn set_element(self, table: Table<'v>, index: usize, value: Value<'v>) {
        // SAFETY: a live thread and live objects.
        unsafe { ffi::sandbox_set_element(self.0, table.0, small(index), value.tagged()) }
    }

    /// Aborts if the table is frozen.
    pub(crate) fn set_metatable(self, table: Table<'v>, metatable: Table<'v>) {
        // SAFETY: a live thread and live objects.
        unsafe { ffi::sandbox_set_metatable(self.0, table.0, metatable.0) }
    }

    /// Keys and values in the order of `pairs`. The table must not change meanwhile, or Lua may abort.
    pub(crate) fn entries(self, table: Table<'v>) -> impl Iterator<Item = (Value<'v>, Value<'v>)> {
        let mut entry = [Value::Nil.tagged(); 2];
        // SAFETY: a live thread and table. Lua writes both values if it finds another entry.
        std::iter::from_fn(move || unsafe {
            let has_next = ffi::sandbox_next(self.0, table.0, &mut entry) != 0;
            has_next.then(|| (Value::read(entry[0]), Value::read(entry[1])))
        })
    }

    /// As Lua's `tostring`. Aborts for a table, which may have a script's `__tostring`.
    pub(crate) fn describe(self, value: Value<'v>) -> Text<'v> {
        // SAFETY: a live thread and value. No script runs, and with the meter off nothing is collected.
        unsafe { Text::new(ffi::sandbox_to_string(self.0, value.tagged())) }
    }

    /// Puts a result of the running native on its stack.
    #[inline]
    pub(crate) fn push(self, value: Value<'v>) {
        // SAFETY: a live thread and value. The stack grows as needed, and Rust holds no reference into it.
        unsafe { ffi::sandbox_push(self.0, value.tagged()) }
    }

    pub(crate) fn keep(self, value: Value<'v>) -> Kept {
        // SAFETY: a live thread and value.
        Kept(unsafe { ffi::sandbox_keep(self.0, value.tagged()) })
    }

    pub(crate) fn kept(self, place: Kept) -> Value<'v> {
        // SAFETY: a live thread. A place that is forgotten holds nil or a later value.
        unsafe { Value::read(ffi::sandbox_kept(self.0, place.0)) }
    }

    pub(crate) fn last_kept(self) -> Kept {
        // SAFETY: a live thread.
        Kept(unsafe { ffi::sandbox_kept_count(self.0) })
    }

    /// Forgets all values that were kept after `last`.
    pub(crate) fn forget_after(self, last: Kept) {
        // SAFETY: a live thread. Nothing is freed before `'v` ends.
        unsafe { ffi::sandbox_forget(self.0, last.0) }
    }
}

fn small(count: usize) -> c_int {
    count.try_into().expect("the limits of a call keep tables far smaller")
}
