//! Converts between Lua values and stored replies ([`sunstar_base::resp`]), by the rules of Redis.

use sunstar_base::resp::{Protocol, Reader, Token, Writer};

use crate::binding::{Table, Value};
use crate::native::{Error, MeteredHeap, Result, until_nul};
use crate::number;

/// The nesting limit of a script's reply. `resp::convert` accepts a few more levels, for an enclosing transaction.
const DEPTH_MAX: usize = 100;

/// The initial buffer capacity: enough for a short reply, or for a string's RESP framing.
const SHORT_REPLY_BYTES: usize = 64;

const MALFORMED_REPLY: &str = "the command gave a malformed reply";

pub(crate) fn encode_error(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Writer::new(&mut out, Protocol::Resp3).error_bytes(text);
    out
}

/// Encodes a script's return value as a RESP3 reply.
pub(crate) fn encode<'a>(
    heap: &'a MeteredHeap<'a>,
    value: Value<'a>,
    is_resp3: bool,
    size_max: usize,
) -> Result<Vec<u8>> {
    let text_bytes = if let Value::String(text) = value { text.bytes().len() } else { 0 };
    let out = Vec::with_capacity(SHORT_REPLY_BYTES + text_bytes.min(size_max));
    let mut encoder = Encoder { heap, is_resp3, size_max, out };
    encoder.encode_value(value, 0)?;
    Ok(encoder.out)
}

pub(crate) fn decode<'a>(
    heap: &'a MeteredHeap<'a>,
    reply: &[u8],
    is_resp3: bool,
) -> Result<Value<'a>> {
    Decoder { heap, is_resp3, reader: Reader::new(reply) }.decode_value()
}

struct Encoder<'a> {
    heap: &'a MeteredHeap<'a>,
    is_resp3: bool,
    size_max: usize,
    out: Vec<u8>,
}

impl<'a> Encoder<'a> {
    fn encode_value(&mut self, value: Value<'a>, depth: usize) -> Result<()> {
        let mut nested = Vec::new();
        match value {
            Value::Number(number) => self.writer().integer(number::to_i64(number)),
            Value::String(text) => {
                let text = text.bytes();
                self.check_size(text.len())?.writer().bulk(text);
            }
            Value::Boolean(flag) if self.is_resp3 => self.writer().boolean(flag),
            Value::Boolean(true) => self.writer().integer(1),
            Value::Table(_) if depth == DEPTH_MAX => {
                self.writer().error("ERR reached lua stack limit");
            }
            Value::Table(table) if self.try_encode_scalar(table)? => {}
            Value::Table(table) => nested = self.write_collection_header(table)?,
            _ => self.writer().null(),
        }
        self.check_size(0)?;
        nested.into_iter().try_for_each(|value| self.encode_value(value, depth + 1))
    }

    /// Writes a table that represents a scalar, such as `{ok = "OK"}`. Returns false for any other table.
    fn try_encode_scalar(&mut self, table: Table<'a>) -> Result<bool> {
        let meter = self.heap;
        if let Value::String(text) = meter.get_table_field(table, "err")? {
            let text = until_nul(text.bytes());
            self.check_size(text.len())?.writer().error_bytes(text);
        } else if let Value::String(text) = meter.get_table_field(table, "ok")? {
            let text = until_nul(text.bytes());
            self.check_size(text.len())?.writer().simple_bytes(text);
        } else if let Some(number) = number::as_number(meter.get_table_field(table, "double")?) {
            meter.charge(number::format_cost(number), 0)?;
            self.writer().double(&number::format_for_reply(number));
        } else if let Value::String(text) = meter.get_table_field(table, "big_number")? {
            self.check_size(text.bytes().len())?.writer().big_number(text.bytes());
        } else if let Value::Table(verbatim) = meter.get_table_field(table, "verbatim_string")?
            && let Value::String(format) = meter.get_table_field(verbatim, "format")?
            && let Value::String(text) = meter.get_table_field(verbatim, "string")?
        {
            let mut prefix = *b"   ";
            for (slot, &byte) in prefix.iter_mut().zip(format.bytes()) {
                *slot = byte;
            }
            self.check_size(text.bytes().len())?.writer().verbatim_as(prefix, text.bytes());
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Writes the header of a map, set or array, and returns the values to write after it.
    fn write_collection_header(&mut self, table: Table<'a>) -> Result<Vec<Value<'a>>> {
        let mut values = Vec::new();
        if let Value::Table(map) = self.heap.get_table_field(table, "map")? {
            let entries = self.heap.table_entries(map)?;
            values.extend(entries.into_iter().flat_map(<[Value; 2]>::from));
            self.writer().map(values.len() / 2);
        } else if let Value::Table(set) = self.heap.get_table_field(table, "set")? {
            values.extend(self.heap.table_entries(set)?.into_iter().map(|(member, _)| member));
            self.writer().set(values.len());
        } else {
            for value in table.array_elements() {
                self.heap.charge(25, 48)?;
                values.push(value);
            }
            self.writer().array(values.len());
        }
        Ok(values)
    }

    const fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.out, Protocol::Resp3)
    }

    /// Fails unless `more` bytes still fit. Also called before a text is written, so that a huge one is not copied.
    fn check_size(&mut self, more: usize) -> Result<&mut Self> {
        if self.out.len() + more > self.size_max {
            return Err(Error::ReplyTooLong(self.size_max));
        }
        self.heap.charge_reply(more)?;
        Ok(self)
    }
}

struct Decoder<'a, 'r> {
    heap: &'a MeteredHeap<'a>,
    is_resp3: bool,
    reader: Reader<'r>,
}

impl<'a, 'r> Decoder<'a, 'r> {
    fn decode_value(&mut self) -> Result<Value<'a>> {
        let (meter, is_resp3) = (self.heap, self.is_resp3);
        match self.next_token()? {
            Token::Null | Token::NullArray if is_resp3 => Ok(Value::Nil),
            Token::Null | Token::NullArray => Ok(Value::Boolean(false)),
            Token::Bulk(bytes) => meter.new_string(bytes),
            Token::Integer(number) => Ok(number::integer_to_value(number)),
            Token::Simple(text) => meter.single_field_table("ok", meter.new_string(text)?),
            Token::Error(text) => meter.error_table(text),
            Token::Boolean(flag) if is_resp3 => Ok(Value::Boolean(flag)),
            Token::Boolean(flag) => Ok(number::integer_to_value(flag.into())),
            Token::Double(text) | Token::BigNumber(text) if !is_resp3 => meter.new_string(text),
            Token::Double(text) => meter.single_field_table(
                "double",
                Value::Number(number::strtod(text).ok_or(MALFORMED_REPLY)?.0),
            ),
            Token::BigNumber(text) => {
                meter.single_field_table("big_number", meter.new_string(text)?)
            }
            Token::Verbatim(bytes) => self.decode_verbatim(bytes),
            Token::Map(size) | Token::NestedMap(size) if is_resp3 => {
                self.decode_map_or_set("map", size, Self::decode_value)
            }
            Token::Set(size) if is_resp3 => {
                self.decode_map_or_set("set", size, |_| Ok(Value::Boolean(true)))
            }
            Token::NestedMap(size) => self.decode_array_with(size, |this, _| this.decode_array(2)),
            Token::Map(size) => self.decode_array(2 * size),
            Token::Pairs(size) if !is_resp3 => {
                self.decode_array_with(2 * size, Self::decode_pair_element)
            }
            Token::Pairs(size) | Token::Array(size) | Token::Set(size) => self.decode_array(size),
            _ => Err(MALFORMED_REPLY.into()),
        }
    }

    fn decode_array(&mut self, size: usize) -> Result<Value<'a>> {
        self.decode_array_with(size, |this, _| this.decode_value())
    }

    fn decode_array_with(
        &mut self,
        size: usize,
        element: fn(&mut Self, usize) -> Result<Value<'a>>,
    ) -> Result<Value<'a>> {
        let table = self.heap.new_table()?;
        for index in 1..=size {
            self.heap.set_table_element(table, index, element(self, index)?)?;
        }
        Ok(Value::Table(table))
    }

    /// Decodes the next element of a flattened array of pairs, skipping each pair's array header.
    fn decode_pair_element(&mut self, index: usize) -> Result<Value<'a>> {
        if index % 2 == 1 {
            self.next_token()?;
        }
        self.decode_value()
    }

    fn decode_map_or_set(
        &mut self,
        tag: &str,
        size: usize,
        value: fn(&mut Self) -> Result<Value<'a>>,
    ) -> Result<Value<'a>> {
        let table = self.heap.new_table()?;
        for _ in 0..size {
            self.heap.set_table_entry(table, self.decode_value()?, value(self)?)?;
        }
        self.heap.single_field_table(tag, Value::Table(table))
    }

    fn decode_verbatim(&self, bytes: &[u8]) -> Result<Value<'a>> {
        let meter = self.heap;
        let (format, text) = bytes.split_at_checked(4).ok_or(MALFORMED_REPLY)?;
        if !self.is_resp3 {
            return meter.new_string(text);
        }
        let table = meter.new_table()?;
        for (name, value) in [("string", text), ("format", &format[..3])] {
            meter.set_table_entry(table, meter.new_string(name)?, meter.new_string(value)?)?;
        }
        meter.single_field_table("verbatim_string", Value::Table(table))
    }

    fn next_token(&mut self) -> Result<Token<'r>> {
        self.reader.token().map_err(|_| MALFORMED_REPLY.into())
    }
}
