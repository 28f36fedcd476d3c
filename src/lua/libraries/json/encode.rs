//! The JSON encoder behind `cjson.encode`.

use std::ops::RangeInclusive;

use super::{OnOffSetting, Settings};
use crate::binding::{Table, Value};
use crate::native::{Error, MeteredHeap, Result};
use crate::number;

pub(super) fn encode<'a>(
    heap: &'a MeteredHeap<'a>,
    settings: &Settings,
    value: Value<'a>,
) -> Result<Value<'a>> {
    let mut encoder =
        Encoder { heap, settings, out: Vec::with_capacity(128), open_tables: Vec::new() };
    encoder.write_value(value)?;
    while let Some(open) = encoder.open_tables.last_mut() {
        match open {
            PartlyEncodedTable::Array(table, indices) => match indices.next() {
                Some(index) => {
                    let value = heap.get_table_element(*table, index)?;
                    encoder.write_member(None, value)?;
                }
                None => encoder.close_table(b']'),
            },
            PartlyEncodedTable::Object(entries) => match entries.next() {
                Some((key, value)) => encoder.write_member(Some(key), value)?,
                None => encoder.close_table(b'}'),
            },
        }
    }
    heap.new_string(encoder.out)
}

/// The remaining elements of a table that is being encoded.
enum PartlyEncodedTable<'a> {
    Array(Table<'a>, RangeInclusive<usize>),
    Object(std::vec::IntoIter<(Value<'a>, Value<'a>)>),
}

struct Encoder<'a, 's> {
    heap: &'a MeteredHeap<'a>,
    settings: &'s Settings,
    out: Vec<u8>,
    open_tables: Vec<PartlyEncodedTable<'a>>,
}

impl<'a> Encoder<'a, '_> {
    fn write_member(&mut self, key: Option<Value>, value: Value<'a>) -> Result<()> {
        if !matches!(self.out.last(), Some(b'[' | b'{')) {
            self.out.push(b',');
        }
        if let Some(key) = key {
            self.write_key(key)?;
            self.out.push(b':');
        }
        self.write_value(value)
    }

    fn write_key(&mut self, key: Value) -> Result<()> {
        if let Value::String(text) = key {
            return self.write_string(text.bytes());
        }
        let unsupported =
            || cannot_serialise(key.type_name(), "table key must be a number or string");
        let text = self.format_number(number::as_number(key).ok_or_else(unsupported)?)?;
        self.write_string(text.as_bytes())
    }

    fn write_value(&mut self, value: Value<'a>) -> Result<()> {
        let unsupported = || cannot_serialise(value.type_name(), "type not supported");
        let text = match value {
            Value::String(text) => return self.write_string(text.bytes()),
            Value::Table(table) => return self.begin_table(table),
            Value::Nil | Value::JsonNull => "null",
            Value::Boolean(true) => "true",
            Value::Boolean(false) => "false",
            _ => &self.format_number(number::as_number(value).ok_or_else(unsupported)?)?,
        };
        self.heap.charge_and_append(&mut self.out, text.as_bytes())
    }

    fn begin_table(&mut self, table: Table<'a>) -> Result<()> {
        let (settings, depth) = (self.settings, self.open_tables.len() + 1);
        if depth > settings.encode_depth_max {
            return Err(format!("Cannot serialise, excessive nesting ({depth})").into());
        }
        let entries = self.heap.table_entries(table)?;
        let last = number::max_array_index(&entries).unwrap_or(0);
        let is_sparse = settings.sparse_ratio > 0
            && last > settings.sparse_safe.max(entries.len() * settings.sparse_ratio);
        if is_sparse && settings.sparse_array_as_object == OnOffSetting::Off {
            return Err(cannot_serialise("table", "excessively sparse array"));
        }
        if last == 0 || is_sparse {
            self.out.push(b'{');
            self.open_tables.push(PartlyEncodedTable::Object(entries.into_iter()));
        } else {
            self.out.push(b'[');
            self.open_tables.push(PartlyEncodedTable::Array(table, 1..=last));
        }
        Ok(())
    }

    fn close_table(&mut self, bracket: u8) {
        self.open_tables.pop();
        self.out.push(bracket);
    }

    fn format_number(&self, number: f64) -> Result<String> {
        let precision = self.settings.precision;
        // With reduced precision, integers also take the slow formatting path, so they are charged like fractions.
        let charged_as = if precision < number::SIGNIFICANT_DIGITS { 0.5 } else { number };
        self.heap.charge(number::format_cost(charged_as), 0)?;
        match self.settings.encode_invalid_numbers {
            OnOffSetting::Off if !number.is_finite() => {
                Err(cannot_serialise("number", "must not be NaN or Inf"))
            }
            OnOffSetting::Null if !number.is_finite() => Ok("null".into()),
            _ => Ok(number::format_general(number, precision)),
        }
    }

    fn write_string(&mut self, text: &[u8]) -> Result<()> {
        self.heap.charge(10 + text.len() / 2, text.len())?;
        self.out.push(b'"');
        for &byte in text {
            match byte {
                b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                8..=10 | 12 | 13 => self.out.extend([b'\\', b"btn fr"[usize::from(byte - 8)]]),
                ..b' ' | 0x7f => {
                    self.heap.charge(20, 5)?;
                    self.out.extend(format!("\\u{byte:04x}").bytes());
                }
                _ => self.out.push(byte),
            }
        }
        self.out.push(b'"');
        Ok(())
    }
}

fn cannot_serialise(kind: &str, reason: &str) -> Error {
    format!("Cannot serialise {kind}: {reason}").into()
}
