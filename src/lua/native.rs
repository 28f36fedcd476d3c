//! Support for *natives*, the library functions written in Rust: arguments, errors and the meter.
//!
//! The interpreter's meter is off while a native runs, so a native charges for what it does, before it does it. It
//! uses only raw table access: a metamethod would run a script's code without limits.

use std::cell::Cell;

use crate::binding::{
    ExitStatus, Heap, LuaString, NativeResult, NativeStatus, ResultCount, Table, Value, meter,
};
use crate::number;

/// The maximum number of values that a native function may return, as for Lua's own functions.
pub(crate) const RETURN_VALUES_MAX: usize = 8000;

/// Charges are passed to the interpreter once they add up to this much work.
const PENDING_WORK_MAX: usize = 600;

/// The cap on a single charge: far above any limit, yet safe from overflow.
const SINGLE_CHARGE_MAX: usize = 1 << 40;

/// With garbage collection, strings longer than this cost less per byte, as in `bucket_of` of `vm/strings.h`.
const SHORT_STRING_BYTES_MAX: usize = 256;

/// A string's bytes beyond this length cost twice as much, as in `bucket_of` of `vm/strings.h`.
const CACHED_STRING_BYTES_MAX: usize = 1 << 20;

pub(crate) type Result<T = ResultCount> = std::result::Result<T, Error>;

#[derive(Debug)]
pub(crate) enum Error {
    /// A Lua error message, to which the caller's source position is added.
    Message(String),
    /// An invalid argument: its zero-based index and the message.
    BadArgument(usize, String),
    /// A Redis error reply, starting with its error code.
    Redis(String),
    /// The value that [`Meter::throw`] has pushed is raised as it is.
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
pub(crate) struct Meter<'v> {
    pub(crate) heap: Heap<'v>,
    /// The work and memory charges not yet passed to the interpreter.
    pending_charges: Cell<(usize, usize)>,
    cost_model: CostModel,
}

/// The cluster version's switches that determine what library functions charge.
#[derive(Clone, Copy)]
pub(crate) struct CostModel {
    pub(crate) collects_garbage: bool,
    pub(crate) meters_all_bytes: bool,
}

impl<'v> Meter<'v> {
    pub(crate) const fn new(heap: Heap<'v>, cost_model: CostModel) -> Self {
        Self { heap, pending_charges: Cell::new((0, 0)), cost_model }
    }

    #[inline]
    pub(crate) fn charge(&self, work: usize, memory: usize) -> Result<()> {
        self.add_charge(work.min(SINGLE_CHARGE_MAX) + memory.min(SINGLE_CHARGE_MAX) / 8, memory)
    }

    pub(crate) fn charge_since_v5(&self, work: usize) -> Result<()> {
        if self.cost_model.meters_all_bytes { self.charge(work, 0) } else { Ok(()) }
    }

    /// Charges the script for copying `bytes` bytes. The base cost of `work` instructions applies only to short copies.
    #[inline]
    pub(crate) fn charge_copy(&self, work: usize, bytes: usize) -> Result<()> {
        if self.cost_model.collects_garbage && bytes > SHORT_STRING_BYTES_MAX {
            self.charge_since_v5(bytes.saturating_sub(CACHED_STRING_BYTES_MAX) / 32)?;
            self.add_charge(60 + bytes.min(SINGLE_CHARGE_MAX) / 32, bytes)
        } else {
            self.charge(work, bytes)
        }
    }

    /// Charges for copying a string into the script's reply. Free in interpreters without garbage collection, whose
    /// replies are always short.
    pub(crate) fn charge_reply(&self, bytes: usize) -> Result<()> {
        if self.cost_model.collects_garbage { self.charge_copy(0, bytes) } else { Ok(()) }
    }

    #[inline]
    fn add_charge(&self, work: usize, memory: usize) -> Result<()> {
        let pending = self.pending_charges.take();
        let pending = (pending.0 + work, pending.1 + memory.min(SINGLE_CHARGE_MAX));
        if pending.0 < PENDING_WORK_MAX {
            self.pending_charges.set(pending);
            return Ok(());
        }
        meter::charge_script(pending.0, pending.1).map_err(Error::LimitReached)
    }

    /// Appends `bytes` to a buffer whose size the script controls.
    pub(crate) fn append(&self, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.charge_copy(2, bytes.len())?;
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    pub(crate) fn new_string(&self, bytes: impl AsRef<[u8]>) -> Result<Value<'v>> {
        Ok(Value::String(self.intern(bytes.as_ref())?))
    }

    pub(crate) fn new_table(&self) -> Result<Table<'v>> {
        self.charge(30, 80)?;
        Ok(self.heap.new_table(0, 0))
    }

    /// Creates the table `{name = value}`.
    pub(crate) fn single_field_table(&self, name: &str, value: Value<'v>) -> Result<Value<'v>> {
        let table = self.new_table()?;
        self.set_entry(table, self.new_string(name)?, value)?;
        Ok(Value::Table(table))
    }

    pub(crate) fn set_entry(
        &self,
        table: Table<'v>,
        key: Value<'v>,
        value: Value<'v>,
    ) -> Result<()> {
        self.charge(20, 80)?;
        match key {
            Value::Nil => return Err(self.throw(self.new_string("table index is nil")?)),
            Value::Number(key) if key.is_nan() => {
                return Err(self.throw(self.new_string("table index is NaN")?));
            }
            key => self.heap.set(table, key, value),
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn set_element(
        &self,
        table: Table<'v>,
        index: usize,
        value: Value<'v>,
    ) -> Result<()> {
        self.charge(15, 32)?;
        self.heap.set_element(table, index, value);
        Ok(())
    }

    pub(crate) fn get_field(&self, table: Table<'v>, name: &str) -> Result<Value<'v>> {
        self.charge(20, 0)?;
        Ok(table.get(self.heap.string_value(name)))
    }

    pub(crate) fn get_element(&self, table: Table<'v>, index: usize) -> Result<Value<'v>> {
        self.charge(20, 0)?;
        Ok(table.get(number::count_to_value(index)))
    }

    /// Returns a table's keys and values, in the order of `pairs`.
    pub(crate) fn table_entries(&self, table: Table<'v>) -> Result<Vec<(Value<'v>, Value<'v>)>> {
        self.charge(50, 0)?;
        self.heap.entries(table).map(|entry| self.charge(30, 96).map(|()| entry)).collect()
    }

    /// Returns a string, or a number converted to one.
    pub(crate) fn to_text(&self, value: Value<'v>) -> Result<Option<&'v [u8]>> {
        Ok(match value {
            Value::String(text) => Some(text.bytes()),
            Value::Number(number) => {
                self.charge(number::format_cost(number), 0)?;
                Some(number::with_number_text(number, |text| self.intern(text))?.bytes())
            }
            _ => None,
        })
    }

    /// Returns a number, or a string converted to one.
    pub(crate) fn to_number(&self, value: Value<'v>) -> Result<Option<f64>> {
        let Value::String(text) = value else { return Ok(number::as_number(value)) };
        self.charge(number::parse_cost(text.bytes().len()), 0)?;
        Ok(text.to_number())
    }

    #[inline]
    pub(crate) fn push_results(&self, values: impl IntoIterator<Item = Value<'v>>) -> ResultCount {
        ResultCount(values.into_iter().map(|value| self.heap.push(value)).count())
    }

    /// Pushes `value` as the error that a library function raises.
    pub(crate) fn throw(&self, value: Value<'v>) -> Error {
        self.heap.push(value);
        Error::Thrown
    }

    /// Pushes a library function's error, if any, and returns its status with the pending charges.
    #[inline]
    pub(crate) fn finish_call(&self, result: Result) -> NativeResult {
        let (status, count) = match result {
            Ok(returned) => (NativeStatus::Returned(returned), returned.0),
            Err(fault) => (self.push_error(fault), 1),
        };
        let (work, memory_used) = self.pending_charges.take();
        NativeResult { work_used: work + 10 * count, memory_used, status }
    }

    fn push_error(&self, fault: Error) -> NativeStatus {
        let (status, value) = match fault {
            Error::Message(text) => (NativeStatus::ErrorMessage, self.new_string(text)),
            Error::BadArgument(index, text) => {
                (NativeStatus::ArgumentError(index), self.new_string(text))
            }
            Error::Redis(text) => (NativeStatus::Thrown, self.error_reply(text.as_bytes())),
            Error::Thrown => return NativeStatus::Thrown,
            Error::LimitReached(_) | Error::ReplyTooLong(_) => {
                (NativeStatus::Thrown, Ok(Value::Nil))
            }
        };
        self.heap.push(value.unwrap_or_default());
        status
    }

    /// Creates the table `{err = text}`. A text of one word gets the prefix `ERR`.
    pub(crate) fn error_reply(&self, text: &[u8]) -> Result<Value<'v>> {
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
    fn intern(&self, bytes: &[u8]) -> Result<LuaString<'v>> {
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
    pub(crate) meter: &'a Meter<'a>,
}

impl<'a> Arguments<'a> {
    pub(crate) fn get(self, index: usize) -> Value<'a> {
        self.values.get(index).copied().unwrap_or_default()
    }

    /// Pushes `value` as the library function's only return value.
    pub(crate) fn set_result(self, value: Value<'a>) -> ResultCount {
        self.meter.push_results([value])
    }

    pub(crate) fn string_at(self, index: usize) -> Result<&'a [u8]> {
        self.meter.to_text(self.get(index))?.ok_or_else(|| self.type_error(index, "string"))
    }

    pub(crate) fn number_at(self, index: usize) -> Result<f64> {
        self.meter.to_number(self.get(index))?.ok_or_else(|| self.type_error(index, "number"))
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
