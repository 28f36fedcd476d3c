//! Converts between Lua values and stored RESP3, by the rules of Redis.
//!
//! Stored RESP3 has three additions: `*-1` is a null array, `*+N` an array of pairs that is flat in RESP2, and
//! `%+N` a map that is an array of pairs in RESP2.

use mlua::{Table, Value};
use sunstar_base::decimal::{self, Decimal};

use crate::native::{Fault, Meter, Result, until_nul};
use crate::number;

/// Levels of nesting in a reply, at most. `wire::resp` accepts a few more, for a transaction around it.
const DEPTH_MAX: usize = 100;

const MALFORMED: &str = "the command gave a malformed reply";

/// An error reply.
pub(crate) fn error(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    push_line(&mut out, b'-', text);
    out
}

/// The reply for what a script returned.
pub(crate) fn encode(
    meter: &Meter,
    value: &Value,
    is_resp3: bool,
    size_max: usize,
) -> Result<Vec<u8>> {
    let mut encoder = Encoder { meter, is_resp3, size_max, out: Vec::new() };
    encoder.value(value, 0)?;
    Ok(encoder.out)
}

/// The value that a script gets for a command's reply.
pub(crate) fn decode(meter: &Meter, reply: &[u8], is_resp3: bool) -> Result<Value> {
    Decoder { meter, is_resp3, rest: reply }.value()
}

fn push_line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.reserve(text.len() + 3);
    out.push(kind);
    out.extend(text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.extend_from_slice(b"\r\n");
}

struct Encoder<'a> {
    meter: &'a Meter<'a>,
    is_resp3: bool,
    size_max: usize,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        if let Some(number) = number::of(value) {
            return self.line(b':', Decimal::new(number::signed(number)).as_slice());
        }
        match value {
            Value::String(text) => self.blob(b'$', &text.as_bytes()),
            Value::Boolean(truth) if self.is_resp3 => {
                self.line(b'#', if *truth { b"t" } else { b"f" })
            }
            Value::Boolean(true) => self.line(b':', b"1"),
            Value::Table(_) if depth == DEPTH_MAX => {
                self.line(b'-', b"ERR reached lua stack limit")
            }
            Value::Table(table) if self.maybe_scalar(table)? => Ok(()),
            Value::Table(table) => self
                .begin_aggregate(table)?
                .iter()
                .try_for_each(|value| self.value(value, depth + 1)),
            _ => self.line(b'_', b""),
        }
    }

    /// Writes a table such as `{ok = "OK"}`, if it is one.
    fn maybe_scalar(&mut self, table: &Table) -> Result<bool> {
        let meter = self.meter;
        if let Value::String(text) = meter.get(table, "err")? {
            self.line(b'-', until_nul(&text.as_bytes()))?;
        } else if let Value::String(text) = meter.get(table, "ok")? {
            self.line(b'+', until_nul(&text.as_bytes()))?;
        } else if let Some(number) = number::of(&meter.get(table, "double")?) {
            meter.charge(number::print_work(number), 0)?;
            self.line(b',', number::as_in_reply(number).as_bytes())?;
        } else if let Value::String(text) = meter.get(table, "big_number")? {
            self.line(b'(', &text.as_bytes())?;
        } else if let Value::Table(verbatim) = meter.get(table, "verbatim_string")?
            && let Value::String(format) = meter.get(&verbatim, "format")?
            && let Value::String(text) = meter.get(&verbatim, "string")?
        {
            let mut prefix = *b"   :";
            for (slot, &byte) in prefix[..3].iter_mut().zip(format.as_bytes().iter()) {
                *slot = byte;
            }
            self.blob(b'=', &[&prefix, &text.as_bytes()[..]].concat())?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Writes the header of a map, set or array, and returns what must follow it.
    fn begin_aggregate(&mut self, table: &Table) -> Result<Vec<Value>> {
        let mut values = Vec::new();
        if let Value::Table(map) = self.meter.get(table, "map")? {
            values.extend(self.meter.entries(&map)?.into_iter().flat_map(<[Value; 2]>::from));
            self.header(b'%', values.len() / 2)?;
        } else if let Value::Table(set) = self.meter.get(table, "set")? {
            values.extend(self.meter.entries(&set)?.into_iter().map(|(member, _)| member));
            self.header(b'~', values.len())?;
        } else {
            for value in table.sequence_values() {
                self.meter.charge(25, 48)?;
                values.push(value?);
            }
            self.header(b'*', values.len())?;
        }
        Ok(values)
    }

    fn blob(&mut self, kind: u8, bytes: &[u8]) -> Result<()> {
        self.header(kind, bytes.len())?;
        self.reserve(bytes.len() + 2)?;
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
        Ok(())
    }

    fn header(&mut self, kind: u8, size: usize) -> Result<()> {
        self.line(kind, Decimal::new((size as u64).cast_signed()).as_slice())
    }

    fn line(&mut self, kind: u8, text: &[u8]) -> Result<()> {
        self.reserve(text.len() + 3)?;
        push_line(&mut self.out, kind, text);
        Ok(())
    }

    fn reserve(&mut self, size: usize) -> Result<()> {
        if self.out.len() + size > self.size_max {
            return Err(Fault::ReplyTooLong(self.size_max));
        }
        self.out.reserve(size);
        Ok(())
    }
}

struct Decoder<'a> {
    meter: &'a Meter<'a>,
    is_resp3: bool,
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    fn value(&mut self) -> Result<Value> {
        let (meter, is_resp3) = (self.meter, self.is_resp3);
        match self.line()? {
            b"_" | b"$-1" | b"*-1" => Ok(if is_resp3 { Value::Nil } else { Value::Boolean(false) }),
            [b'$', size @ ..] => meter.string(self.take(count(size)?)?),
            [b':', text @ ..] => Ok(Value::Integer(decimal::read(text).ok_or(MALFORMED)?)),
            [b'+', text @ ..] => meter.tagged("ok", meter.string(text)?),
            [b'-', text @ ..] => meter.error_reply(text),
            [b'#', truth] if is_resp3 => Ok(Value::Boolean(*truth == b't')),
            [b'#', truth] => Ok(Value::Integer((*truth == b't').into())),
            [b',' | b'(', text @ ..] if !is_resp3 => meter.string(text),
            [b',', text @ ..] => {
                meter.tagged("double", Value::Number(number::scan(text).ok_or(MALFORMED)?.0))
            }
            [b'(', text @ ..] => meter.tagged("big_number", meter.string(text)?),
            [b'=', size @ ..] => self.verbatim(count(size)?),
            [b'%', b'+', size @ ..] | [b'%', size @ ..] if is_resp3 => {
                self.keyed("map", count(size)?, Self::value)
            }
            [b'~', size @ ..] if is_resp3 => {
                self.keyed("set", count(size)?, |_| Ok(Value::Boolean(true)))
            }
            [b'%', b'+', size @ ..] => self.array_of(count(size)?, |this, _| this.array(2)),
            [b'%', size @ ..] => self.array(2 * count(size)?),
            [b'*', b'+', size @ ..] if !is_resp3 => {
                self.array_of(2 * count(size)?, Self::half_of_pair)
            }
            [b'*', b'+', size @ ..] | [b'*' | b'~', size @ ..] => self.array(count(size)?),
            _ => Err(MALFORMED.into()),
        }
    }

    fn array(&mut self, size: usize) -> Result<Value> {
        self.array_of(size, |this, _| this.value())
    }

    fn array_of(
        &mut self,
        size: usize,
        element: fn(&mut Self, usize) -> Result<Value>,
    ) -> Result<Value> {
        let table = self.meter.table()?;
        for index in 1..=size {
            self.meter.set_element(&table, index, element(self, index)?)?;
        }
        Ok(Value::Table(table))
    }

    /// Skips the header before the first half.
    fn half_of_pair(&mut self, index: usize) -> Result<Value> {
        if index % 2 == 1 {
            self.line()?;
        }
        self.value()
    }

    fn keyed(
        &mut self,
        tag: &str,
        size: usize,
        value: fn(&mut Self) -> Result<Value>,
    ) -> Result<Value> {
        let table = self.meter.table()?;
        for _ in 0..size {
            self.meter.set(&table, self.value()?, value(self)?)?;
        }
        self.meter.tagged(tag, Value::Table(table))
    }

    fn verbatim(&mut self, size: usize) -> Result<Value> {
        let meter = self.meter;
        let (format, text) = self.take(size)?.split_at_checked(4).ok_or(MALFORMED)?;
        if !self.is_resp3 {
            return meter.string(text);
        }
        let table = meter.table()?;
        meter.set(&table, meter.string("string")?, meter.string(text)?)?;
        meter.set(&table, meter.string("format")?, meter.string(&format[..3])?)?;
        meter.tagged("verbatim_string", Value::Table(table))
    }

    fn line(&mut self) -> Result<&'a [u8]> {
        self.take(self.rest.iter().position(|&byte| byte == b'\r').ok_or(MALFORMED)?)
    }

    /// Takes `size` bytes and skips the line end after them.
    fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        let (bytes, rest) = self.rest.split_at_checked(size + 2).ok_or(MALFORMED)?;
        self.rest = rest;
        Ok(&bytes[..size])
    }
}

fn count(text: &[u8]) -> Result<usize> {
    decimal::read(text)
        .and_then(|count| count.try_into().ok())
        .ok_or_else(|| Fault::from(MALFORMED))
}
