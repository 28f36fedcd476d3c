//! What natives, the library functions written in Rust, work with: arguments, errors and the meter.
//!
//! The interpreter's meter is off while a native runs, so a native charges for what it does, before it does it. It
//! uses only raw table access: a metamethod would run a script's code without limits.

use std::cell::Cell;

use crate::binding::{Conclusion, Ending, Heap, Returned, Status, Table, Text, Value, meter};
use crate::number;

/// Results of one call, at most, as for Lua's own functions.
pub(crate) const RESULTS_MAX: usize = 8000;

/// Charges are passed to the interpreter once they add up to this much work.
const PENDING_WORK_MAX: usize = 600;

/// Far beyond any limit, and far from overflowing.
const AMOUNT_MAX: usize = 1 << 40;

/// Where garbage is collected, a longer string costs less for each byte, as in `bucket_of` of `vm/strings.h`.
const SHORT_STRING_MAX: usize = 256;

/// Further bytes of a string cost twice as much, as in `bucket_of` of `vm/strings.h`.
const CACHED_STRING_MAX: usize = 1 << 20;

pub(crate) type Result<T = Returned> = std::result::Result<T, Fault>;

/// Why a native fails.
#[derive(Debug)]
pub(crate) enum Fault {
    /// A Lua error, which gets the caller's position.
    Message(String),
    /// A bad argument, counted from 0.
    Argument(usize, String),
    /// An error reply, which begins with its code.
    Reply(String),
    /// The value that [`Meter::throw`] has pushed is raised as it is.
    Thrown,
    /// A limit was reached.
    Exhausted(Ending),
    /// The script's reply would have more than so many bytes.
    ReplyTooLong(usize),
}

impl From<&str> for Fault {
    fn from(message: &str) -> Self {
        Self::Message(message.into())
    }
}

impl From<String> for Fault {
    fn from(message: String) -> Self {
        Self::Message(message)
    }
}

/// Makes and reads Lua values at a script's expense.
pub(crate) struct Meter<'v> {
    pub(crate) heap: Heap<'v>,
    /// Work and memory that the interpreter has not been told of.
    pending: Cell<(usize, usize)>,
    prices: Prices,
}

/// The rules that decide what natives charge.
#[derive(Clone, Copy)]
pub(crate) struct Prices {
    pub(crate) collects_garbage: bool,
    pub(crate) meters_all_bytes: bool,
}

impl<'v> Meter<'v> {
    pub(crate) const fn new(heap: Heap<'v>, prices: Prices) -> Self {
        Self { heap, pending: Cell::new((0, 0)), prices }
    }

    #[inline]
    pub(crate) fn charge(&self, work: usize, memory: usize) -> Result<()> {
        self.add(work.min(AMOUNT_MAX) + memory.min(AMOUNT_MAX) / 8, memory)
    }

    /// Charges work that is free before cluster version 5.
    pub(crate) fn surcharge(&self, work: usize) -> Result<()> {
        if self.prices.meters_all_bytes { self.charge(work, 0) } else { Ok(()) }
    }

    /// Charges a copy of so many bytes, which costs `work` more unless it is long.
    #[inline]
    pub(crate) fn charge_copy(&self, work: usize, bytes: usize) -> Result<()> {
        if self.prices.collects_garbage && bytes > SHORT_STRING_MAX {
            self.surcharge(bytes.saturating_sub(CACHED_STRING_MAX) / 32)?;
            self.add(60 + bytes.min(AMOUNT_MAX) / 32, bytes)
        } else {
            self.charge(work, bytes)
        }
    }

    /// Charges a text in the script's reply. Where garbage is not collected, no reply is long enough to matter.
    pub(crate) fn charge_reply(&self, bytes: usize) -> Result<()> {
        if self.prices.collects_garbage { self.charge_copy(0, bytes) } else { Ok(()) }
    }

    #[inline]
    fn add(&self, work: usize, memory: usize) -> Result<()> {
        let pending = self.pending.take();
        let pending = (pending.0 + work, pending.1 + memory.min(AMOUNT_MAX));
        if pending.0 < PENDING_WORK_MAX {
            self.pending.set(pending);
            return Ok(());
        }
        meter::spend(pending.0, pending.1).map_err(Fault::Exhausted)
    }

    /// Appends to a buffer whose size the script decides.
    pub(crate) fn append(&self, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.charge_copy(2, bytes.len())?;
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    pub(crate) fn string(&self, bytes: impl AsRef<[u8]>) -> Result<Value<'v>> {
        Ok(Value::String(self.intern(bytes.as_ref())?))
    }

    pub(crate) fn table(&self) -> Result<Table<'v>> {
        self.charge(30, 80)?;
        Ok(self.heap.table(0, 0))
    }

    /// A table with one field.
    pub(crate) fn tagged(&self, name: &str, value: Value<'v>) -> Result<Value<'v>> {
        let table = self.table()?;
        self.set(table, self.string(name)?, value)?;
        Ok(Value::Table(table))
    }

    pub(crate) fn set(&self, table: Table<'v>, key: Value<'v>, value: Value<'v>) -> Result<()> {
        self.charge(20, 80)?;
        match key {
            Value::Nil => return Err(self.throw(self.string("table index is nil")?)),
            Value::Number(key) if key.is_nan() => {
                return Err(self.throw(self.string("table index is NaN")?));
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

    pub(crate) fn field(&self, table: Table<'v>, name: &str) -> Result<Value<'v>> {
        self.charge(20, 0)?;
        Ok(table.get(self.heap.string(name)))
    }

    pub(crate) fn element(&self, table: Table<'v>, index: usize) -> Result<Value<'v>> {
        self.charge(20, 0)?;
        Ok(table.get(number::value(index)))
    }

    /// A table's keys and values, in the order of `pairs`.
    pub(crate) fn entries(&self, table: Table<'v>) -> Result<Vec<(Value<'v>, Value<'v>)>> {
        self.charge(50, 0)?;
        self.heap.entries(table).map(|entry| self.charge(30, 96).map(|()| entry)).collect()
    }

    /// A string, or a number converted to one.
    pub(crate) fn text_of(&self, value: Value<'v>) -> Result<Option<&'v [u8]>> {
        Ok(match value {
            Value::String(text) => Some(text.bytes()),
            Value::Number(number) => {
                self.charge(number::print_work(number), 0)?;
                Some(number::with_text(number, |text| self.intern(text))?.bytes())
            }
            _ => None,
        })
    }

    /// A number, or a string converted to one.
    pub(crate) fn number_of(&self, value: Value<'v>) -> Result<Option<f64>> {
        let Value::String(text) = value else { return Ok(number::of(value)) };
        self.charge(number::scan_work(text.bytes().len()), 0)?;
        Ok(text.to_number())
    }

    /// Ends a native with these results.
    #[inline]
    pub(crate) fn returns(&self, values: impl IntoIterator<Item = Value<'v>>) -> Returned {
        Returned(values.into_iter().map(|value| self.heap.push(value)).count())
    }

    /// Ends a native by raising this value.
    pub(crate) fn throw(&self, value: Value<'v>) -> Fault {
        self.heap.push(value);
        Fault::Thrown
    }

    /// Pushes a native's error, if it has one, and hands over the charges that are pending.
    #[inline]
    pub(crate) fn conclude(&self, result: Result) -> Conclusion {
        let (status, count) = match result {
            Ok(returned) => (Status::Returned(returned), returned.0),
            Err(fault) => (self.push_error(fault), 1),
        };
        let (work, memory) = self.pending.take();
        Conclusion { work: work + 10 * count, memory, status }
    }

    fn push_error(&self, fault: Fault) -> Status {
        let (status, value) = match fault {
            Fault::Message(text) => (Status::Message, self.string(text)),
            Fault::Argument(index, text) => (Status::Argument(index), self.string(text)),
            Fault::Reply(text) => (Status::Thrown, self.error_reply(text.as_bytes())),
            Fault::Thrown => return Status::Thrown,
            Fault::Exhausted(_) | Fault::ReplyTooLong(_) => (Status::Thrown, Ok(Value::Nil)),
        };
        self.heap.push(value.unwrap_or_default());
        status
    }

    /// `{err = text}`. A single word is taken to lack its code.
    pub(crate) fn error_reply(&self, text: &[u8]) -> Result<Value<'v>> {
        self.charge(text.len() / 2, 0)?;
        let (code, mut message) = match text.iter().position(|&byte| byte == b' ') {
            Some(space) => text.split_at(space + 1),
            None => (&b"ERR "[..], text),
        };
        while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
            message = rest;
        }
        self.tagged("err", self.string([code, message].concat())?)
    }

    #[inline]
    fn intern(&self, bytes: &[u8]) -> Result<Text<'v>> {
        if self.prices.collects_garbage && bytes.len() > SHORT_STRING_MAX {
            self.charge_copy(0, 48 + bytes.len())?;
        } else {
            self.charge(25 + bytes.len() / 4, 48 + bytes.len())?;
        }
        Ok(self.heap.text(bytes))
    }
}

/// A native's arguments, checked as by Lua's auxiliary library. Indices count from 0.
#[derive(Clone, Copy)]
pub(crate) struct Arguments<'a> {
    pub(crate) values: &'a [Value<'a>],
    pub(crate) meter: &'a Meter<'a>,
}

impl<'a> Arguments<'a> {
    pub(crate) fn get(self, index: usize) -> Value<'a> {
        self.values.get(index).copied().unwrap_or_default()
    }

    /// Ends the native with one result.
    pub(crate) fn returns(self, value: Value<'a>) -> Returned {
        self.meter.returns([value])
    }

    pub(crate) fn text(self, index: usize) -> Result<&'a [u8]> {
        self.meter.text_of(self.get(index))?.ok_or_else(|| self.expected(index, "string"))
    }

    pub(crate) fn number(self, index: usize) -> Result<f64> {
        self.meter.number_of(self.get(index))?.ok_or_else(|| self.expected(index, "number"))
    }

    #[expect(clippy::cast_possible_truncation, reason = "as luaL_checkint")]
    pub(crate) fn int(self, index: usize) -> Result<i32> {
        Ok(number::signed(self.number(index)?) as i32)
    }

    pub(crate) fn int_or(self, index: usize, default: i32) -> Result<i32> {
        if self.get(index).is_nil() { Ok(default) } else { self.int(index) }
    }

    fn expected(self, index: usize, kind: &str) -> Fault {
        let found = self.values.get(index).map_or("no value", |value| value.type_name());
        Fault::Argument(index, format!("{kind} expected, got {found}"))
    }
}

/// Blames the argument at `index` unless the condition holds.
pub(crate) fn check_argument(holds: bool, index: usize, message: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Fault::Argument(index, message.into())) }
}

/// What C sees of a string.
pub(crate) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|&byte| byte == 0).next().unwrap_or_default()
}
