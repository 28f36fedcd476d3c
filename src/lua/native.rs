//! Support for *natives*, the library functions written in Rust: arguments, errors and the meter.
//!
//! The interpreter's meter is off while a native runs, so a native charges for what it does, before it does it. It
//! uses only raw table access: a metamethod would run a script's code without limits.

use std::cell::Cell;

use crate::binding::{
    ExitStatus, Heap, LuaString, NativeCallStatus, NativeResult, ReturnValueCount, Table, Value,
    meter,
};
use crate::number;

/// The maximum number of values that a native function may return, as for Lua's own functions.
pub(crate) const RETURN_VALUES_MAX: usize = 8000;

/// Charges are passed to the interpreter once they add up to this much work.
const PENDING_WORK_MAX: usize = 600;

/// The cap on a single charge: far above any limit, yet safe from overflow.
const WORK_PER_CHARGE_MAX: usize = 1 << 40;

/// If garbage collection is on, scripts are charged less per byte for longer strings (`bucket_of` in `vm/strings.h`).
const SHORT_STRING_BYTES_MAX: usize = 256;

/// Scripts are charged double for each byte of a string past this length, as in `bucket_of` of `vm/strings.h`.
const SINGLE_COST_BYTES_MAX: usize = 1 << 20;

pub(crate) type Result<T = ReturnValueCount, E = Error> = std::result::Result<T, E>;

#[derive(Debug)]
pub(crate) enum Error {
    /// A Lua error message, to which the caller's source position is added.
    Message(String),
    /// An invalid argument: its zero-based index and the message.
    BadArgument(usize, String),
    /// A Redis error reply, starting with its error code.
    Redis(String),
    /// The value that [`MeteredHeap::throw_error`] has pushed is raised as it is.
    Thrown,
    LimitReached(ExitStatus),
    /// The script's reply would exceed the given number of bytes.
    ReplyTooLong(usize),
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        Self::Message(message.into())
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

/// Creates and reads Lua values, charging the work and memory to the script.
pub(crate) struct MeteredHeap<'v> {
    pub(crate) heap: Heap<'v>,
    /// The work and memory charges not yet passed to the interpreter.
    pending_charges: Cell<(usize, usize)>,
    cost_model: CostModel,
}

/// The rules, set by the cluster version, for how much Lua library functions count against a script's limits.
#[derive(Clone, Copy)]
pub(crate) struct CostModel {
    pub(crate) collects_garbage: bool,
    pub(crate) meters_all_bytes: bool,
}

impl<'v> MeteredHeap<'v> {
    pub(crate) const fn new(heap: Heap<'v>, cost_model: CostModel) -> Self {
        Self { heap, pending_charges: Cell::new((0, 0)), cost_model }
    }

    #[inline]
    pub(crate) fn charge(&self, work: usize, memory: usize) -> Result<()> {
        let work = work.min(WORK_PER_CHARGE_MAX) + memory.min(WORK_PER_CHARGE_MAX) / 8;
        self.charge_work_and_memory(work, memory)
    }

    pub(crate) fn charge_work_from_version_5(&self, work: usize) -> Result<()> {
        if self.cost_model.meters_all_bytes { self.charge(work, 0) } else { Ok(()) }
    }

    /// Charges the script for copying `bytes` bytes. The base cost of `work` instructions applies only to short copies.
    #[inline]
    pub(crate) fn charge_copy(&self, work: usize, bytes: usize) -> Result<()> {
        if self.cost_model.collects_garbage && bytes > SHORT_STRING_BYTES_MAX {
            self.charge_work_from_version_5(bytes.saturating_sub(SINGLE_COST_BYTES_MAX) / 32)?;
            self.charge_work_and_memory(60 + bytes.min(WORK_PER_CHARGE_MAX) / 32, bytes)
        } else {
            self.charge(work, bytes)
        }
    }

    /// Charges the script's budget for copying `bytes` into its reply. Nothing is charged if the interpreter runs
    /// without garbage collection, because replies are always short in that mode.
    pub(crate) fn charge_reply(&self, bytes: usize) -> Result<()> {
        if self.cost_model.collects_garbage { self.charge_copy(0, bytes) } else { Ok(()) }
    }

    #[inline]
    fn charge_work_and_memory(&self, work: usize, memory: usize) -> Result<()> {
        let pending = self.pending_charges.take();
        let pending = (pending.0 + work, pending.1 + memory.min(WORK_PER_CHARGE_MAX));
        if pending.0 < PENDING_WORK_MAX {
            self.pending_charges.set(pending);
            return Ok(());
        }
        meter::charge_script(pending.0, pending.1).map_err(Error::LimitReached)
    }

    /// Appends `bytes` to a buffer whose size the script controls.
    pub(crate) fn charge_and_append(&self, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.charge_copy(2, bytes.len())?;
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    pub(crate) fn new_string(&self, bytes: impl AsRef<[u8]>) -> Result<Value<'v>> {
        Ok(Value::String(self.intern_string(bytes.as_ref())?))
    }

    pub(crate) fn new_table(&self) -> Result<Table<'v>> {
        self.charge(30, 80)?;
        Ok(self.heap.new_table(0, 0))
    }

    /// Creates the table `{name = value}`.
    pub(crate) fn single_field_table(&self, name: &str, value: Value<'v>) -> Result<Value<'v>> {
        let table = self.new_table()?;
        self.set_table_entry(table, self.new_string(name)?, value)?;
        Ok(Value::Table(table))
    }

    pub(crate) fn set_table_entry(
        &self,
        table: Table<'v>,
        key: Value<'v>,
        value: Value<'v>,
    ) -> Result<()> {
        self.charge(20, 80)?;
        match key {
            Value::Nil => return Err(self.throw_error(self.new_string("table index is nil")?)),
            Value::Number(key) if key.is_nan() => {
                return Err(self.throw_error(self.new_string("table index is NaN")?));
            }
            key => self.heap.set_table_entry(table, key, value),
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn set_table_element(
        &self,
        table: Table<'v>,
        index: usize,
        value: Value<'v>,
    ) -> Result<()> {
        self.charge(15, 32)?;
        self.heap.set_table_element(table, index, value);
        Ok(())
    }

    pub(crate) fn get_table_field(&self, table: Table<'v>, name: &str) -> Result<Value<'v>> {
        self.charge(20, 0)?;
        Ok(table.get(self.heap.string_value(name)))
    }

    pub(crate) fn get_table_element(&self, table: Table<'v>, index: usize) -> Result<Value<'v>> {
        self.charge(20, 0)?;
        Ok(table.get(number::count_to_value(index)))
    }

    /// Returns a table's keys and values, in the order of `pairs`.
    pub(crate) fn table_entries(&self, table: Table<'v>) -> Result<Vec<(Value<'v>, Value<'v>)>> {
        self.charge(50, 0)?;
        self.heap.entries(table).map(|entry| self.charge(30, 96).map(|()| entry)).collect()
    }

    /// Returns a string, or a number converted to one.
    pub(crate) fn coerce_to_string(&self, value: Value<'v>) -> Result<Option<&'v [u8]>> {
        Ok(match value {
            Value::String(text) => Some(text.bytes()),
            Value::Number(number) => {
                self.charge(number::format_cost(number), 0)?;
                Some(number::with_number_text(number, |text| self.intern_string(text))?.bytes())
            }
            _ => None,
        })
    }

    /// Returns a number, or a string converted to one.
    pub(crate) fn to_number(&self, value: Value<'v>) -> Result<Option<f64>> {
        let Value::String(text) = value else { return Ok(number::as_number(value)) };
        self.charge(number::numeral_parsing_cost(text.bytes().len()), 0)?;
        Ok(text.to_number())
    }

    #[inline]
    pub(crate) fn push_results(
        &self,
        values: impl IntoIterator<Item = Value<'v>>,
    ) -> ReturnValueCount {
        ReturnValueCount(values.into_iter().map(|value| self.heap.push(value)).count())
    }

    /// Pushes `value` as the error that a library function raises.
    pub(crate) fn throw_error(&self, value: Value<'v>) -> Error {
        self.heap.push(value);
        Error::Thrown
    }

    /// Ends a library function's call: pushes any error, and returns the status with the work and memory to charge.
    #[inline]
    pub(crate) fn finish_call(&self, result: Result) -> NativeResult {
        let (status, count) = match result {
            Ok(returned) => (NativeCallStatus::Returned(returned), returned.0),
            Err(fault) => (self.push_error(fault), 1),
        };
        let (work, memory_used) = self.pending_charges.take();
        NativeResult { instructions_used: work + 10 * count, memory_used, status }
    }

    fn push_error(&self, fault: Error) -> NativeCallStatus {
        use NativeCallStatus::{ArgumentError, FailedWithMessage, FailedWithValue};
        let (status, value) = match fault {
            Error::Message(text) => (FailedWithMessage, self.new_string(text)),
            Error::BadArgument(index, text) => (ArgumentError(index), self.new_string(text)),
            Error::Redis(text) => (FailedWithValue, self.error_table(text.as_bytes())),
            Error::Thrown => return FailedWithValue,
            Error::LimitReached(_) | Error::ReplyTooLong(_) => (FailedWithValue, Ok(Value::Nil)),
        };
        self.heap.push(value.unwrap_or_default());
        status
    }

    /// Creates the table `{err = text}`. A text of one word gets the prefix `ERR`.
    pub(crate) fn error_table(&self, text: &[u8]) -> Result<Value<'v>> {
        self.charge(text.len() / 2, 0)?;
        let (code, mut message) = match text.iter().position(|&byte| byte == b' ') {
            Some(space) => text.split_at(space + 1),
            None => (&b"ERR "[..], text),
        };
        while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
            message = rest;
        }
        self.single_field_table("err", self.new_string([code, message].concat())?)
    }

    #[inline]
    fn intern_string(&self, bytes: &[u8]) -> Result<LuaString<'v>> {
        if self.cost_model.collects_garbage && bytes.len() > SHORT_STRING_BYTES_MAX {
            self.charge_copy(0, 48 + bytes.len())?;
        } else {
            self.charge(25 + bytes.len() / 4, 48 + bytes.len())?;
        }
        Ok(self.heap.new_string(bytes))
    }
}

/// The arguments of a library function written in Rust, checked like `luaL_check*` does. Indices count from 0.
#[derive(Clone, Copy)]
pub(crate) struct Arguments<'a> {
    pub(crate) values: &'a [Value<'a>],
    pub(crate) heap: &'a MeteredHeap<'a>,
}

impl<'a> Arguments<'a> {
    pub(crate) fn get(self, index: usize) -> Value<'a> {
        self.values.get(index).copied().unwrap_or_default()
    }

    /// Pushes `value` as the library function's only return value.
    pub(crate) fn set_result(self, value: Value<'a>) -> ReturnValueCount {
        self.heap.push_results([value])
    }

    pub(crate) fn string_at(self, index: usize) -> Result<&'a [u8]> {
        let text = self.heap.coerce_to_string(self.get(index))?;
        text.ok_or_else(|| self.type_error(index, "string"))
    }

    pub(crate) fn number_at(self, index: usize) -> Result<f64> {
        self.heap.to_number(self.get(index))?.ok_or_else(|| self.type_error(index, "number"))
    }

    #[expect(clippy::cast_possible_truncation, reason = "as luaL_checkint")]
    pub(crate) fn int_at(self, index: usize) -> Result<i32> {
        Ok(number::to_i64(self.number_at(index)?) as i32)
    }

    pub(crate) fn int_or(self, index: usize, default: i32) -> Result<i32> {
        if self.get(index).is_nil() { Ok(default) } else { self.int_at(index) }
    }

    fn type_error(self, index: usize, kind: &str) -> Error {
        let found = self.values.get(index).map_or("no value", |value| value.type_name());
        Error::BadArgument(index, format!("{kind} expected, got {found}"))
    }
}

/// Fails with a bad-argument error for `index` unless `is_valid` is true.
pub(crate) fn check_argument(is_valid: bool, index: usize, message: &str) -> Result<()> {
    if is_valid { Ok(()) } else { Err(Error::BadArgument(index, message.into())) }
}

pub(crate) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|&byte| byte == 0).next().unwrap_or_default()
}
