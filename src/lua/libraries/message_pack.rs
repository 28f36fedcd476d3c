//! The `cmsgpack` library. As in Redis, it supports neither the binary nor the extension types.

use super::{FunctionTable, LibraryState};
use crate::binding::{Table, Value};
use crate::native::{Arguments, MeteredHeap, RETURN_VALUES_MAX, Result, check_argument};
use crate::number;

pub(super) const FUNCTIONS: FunctionTable = &[
    ("pack", pack),
    ("unpack", |_, args| unpack(args, 0, 0)),
    ("unpack_one", |_, args| unpack(args, 1, args.int_or(1, 0)?)),
    ("unpack_limit", |_, args| unpack(args, args.int_at(1)?, args.int_or(2, 0)?)),
];

/// The nesting depth beyond which `cmsgpack.pack` encodes tables as nil.
const PACK_DEPTH_MAX: usize = 16;

fn pack(_: &mut LibraryState, args: Arguments) -> Result {
    if args.values.is_empty() {
        return Err("bad argument #0 to 'pack' (MessagePack pack needs input.)".into());
    }
    let mut packer = Packer { heap: args.heap, out: Vec::with_capacity(128) };
    args.values.iter().try_for_each(|&value| packer.pack_value(value, 0))?;
    Ok(args.set_result(args.heap.new_string(packer.out)?))
}

struct Packer<'a> {
    heap: &'a MeteredHeap<'a>,
    out: Vec<u8>,
}

impl<'a> Packer<'a> {
    fn pack_value(&mut self, value: Value<'a>, depth: usize) -> Result<()> {
        self.heap.charge(10, 9)?;
        match value {
            Value::Number(number) => self.pack_number(number),
            Value::Boolean(flag) => self.out.push(0xc2 + u8::from(flag)),
            Value::String(text) => {
                let text = text.bytes();
                match u8::try_from(text.len()) {
                    Ok(size @ ..32) => self.out.push(0xa0 + size),
                    Ok(size) => self.out.extend([0xd9, size]),
                    Err(_) => self.write_size_header(0xa0, 0xda, text.len()),
                }
                self.heap.charge_and_append(&mut self.out, text)?;
            }
            Value::Table(table) if depth < PACK_DEPTH_MAX => self.pack_table(table, depth + 1)?,
            _ => self.out.push(0xc0),
        }
        Ok(())
    }

    fn pack_table(&mut self, table: Table<'a>, depth: usize) -> Result<()> {
        let entries = self.heap.table_entries(table)?;
        let size = entries.len();
        if number::max_array_index(&entries) == Some(size) {
            self.write_size_header(0x90, 0xdc, size);
            return (1..=size).try_for_each(|index| {
                self.pack_value(self.heap.get_table_element(table, index)?, depth)
            });
        }
        self.write_size_header(0x80, 0xde, size);
        let mut values = entries.into_iter().flat_map(<[Value; 2]>::from);
        values.try_for_each(|value| self.pack_value(value, depth))
    }

    fn pack_number(&mut self, number: f64) {
        let Some(integer) = number::exact_integer(number) else {
            let single = number::to_f32_bits(number);
            return if !number.is_nan()
                && f64::from(f32::from_bits(single)).to_bits() == number.to_bits()
            {
                self.write_with_marker(0xca, single.into(), 4);
            } else {
                self.write_with_marker(0xcb, number::to_canonical_f64_bits(number), 8);
            };
        };
        let (marker, size) = match integer {
            -32..0x80 => (integer.to_le_bytes()[0], 0),
            0x80..0x100 => (0xcc, 1),
            0x100..0x1_0000 => (0xcd, 2),
            0x1_0000..0x1_0000_0000 => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..-32 => (0xd0, 1),
            -0x8000..-0x80 => (0xd1, 2),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            _ => (0xd3, 8),
        };
        self.write_with_marker(marker, integer.cast_unsigned(), size);
    }

    /// Writes a size header. `short` is the marker that embeds the size, `long` the marker for a 16-bit size.
    fn write_size_header(&mut self, short: u8, long: u8, size: usize) {
        match size {
            0..16 => self.out.push(short + size.to_le_bytes()[0]),
            16..0x1_0000 => self.write_with_marker(long, size as u64, 2),
            _ => self.write_with_marker(long + 1, size as u64, 4),
        }
    }

    fn write_with_marker(&mut self, marker: u8, bits: u64, size: usize) {
        self.out.push(marker);
        self.out.extend(&bits.to_be_bytes()[8 - size..]);
    }
}

/// Unpacks all values or, given a limit or offset, returns the next offset (-1 at the end) followed by the values.
fn unpack(args: Arguments, limit: i32, offset: i32) -> Result {
    let data = args.string_at(0)?;
    let size = data.len();
    let (Ok(limit), Ok(offset)) = (usize::try_from(limit), usize::try_from(offset)) else {
        let text =
            format!("Invalid request to unpack with offset of {offset} and limit of {size}.");
        return Err(text.into());
    };
    let beyond = || format!("Start offset {offset} greater than input length {size}.");
    let mut unpacker = Unpacker { heap: args.heap, rest: data.get(offset..).ok_or_else(beyond)? };
    let (takes_all, mut values) = ((limit, offset) == (0, 0), Vec::new());
    while !unpacker.rest.is_empty() && (takes_all || values.len() < limit) {
        check_argument(values.len() < RETURN_VALUES_MAX, 0, "too many values: use unpack_limit")?;
        values.push(unpacker.unpack_value()?);
    }
    match unpacker.rest.len() {
        _ if takes_all => {}
        0 => values.insert(0, number::integer_to_value(-1)),
        left => values.insert(0, number::count_to_value(size - left)),
    }
    Ok(args.heap.push_results(values))
}

struct Unpacker<'a> {
    heap: &'a MeteredHeap<'a>,
    rest: &'a [u8],
}

/// A table that is being filled. A map's keys and values count separately.
struct PartlyUnpackedTable<'a> {
    table: Table<'a>,
    is_map: bool,
    size: usize,
    filled_count: usize,
    key: Value<'a>,
}

impl<'a> Unpacker<'a> {
    /// Decodes one value iteratively, because untrusted input controls the nesting depth.
    fn unpack_value(&mut self) -> Result<Value<'a>> {
        let mut open: Vec<PartlyUnpackedTable> = Vec::new();
        loop {
            let value = match open.pop_if(|last| last.filled_count == last.size) {
                Some(full) => Some(Value::Table(full.table)),
                None => self.unpack_item(&mut open)?,
            };
            let Some(value) = value else { continue };
            let Some(parent) = open.last_mut() else { return Ok(value) };
            parent.filled_count += 1;
            if !parent.is_map {
                self.heap.set_table_element(parent.table, parent.filled_count, value)?;
            } else if parent.filled_count % 2 == 1 {
                parent.key = value;
            } else {
                self.heap.set_table_entry(parent.table, parent.key, value)?;
            }
        }
    }

    /// Reads a scalar, or opens a table.
    fn unpack_item(
        &mut self,
        open: &mut Vec<PartlyUnpackedTable<'a>>,
    ) -> Result<Option<Value<'a>>> {
        self.heap.charge(8, 0)?;
        let marker = self.take(1)?[0];
        let (is_map, size) = match marker {
            0x80..=0x9f => (marker < 0x90, usize::from(marker & 15)),
            0xdc..=0xdf => (marker >= 0xde, self.read_size(2 << (marker & 1))? as usize),
            _ => return self.unpack_scalar(marker).map(Some),
        };
        self.heap.charge(0, 128)?;
        let size = if is_map { 2 * size } else { size };
        let table = self.heap.new_table()?;
        open.push(PartlyUnpackedTable { table, is_map, size, filled_count: 0, key: Value::Nil });
        Ok(None)
    }

    fn unpack_scalar(&mut self, marker: u8) -> Result<Value<'a>> {
        Ok(match marker {
            ..0x80 | 0xe0.. => number::integer_to_value(marker.cast_signed().into()),
            0xa0..=0xbf => self.heap.new_string(self.take(usize::from(marker & 31))?)?,
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(marker == 0xc3),
            0xca => Value::Number(f32::from_bits(self.read_size(4)?).into()),
            0xcb => Value::Number(f64::from_bits(number::read_big_endian(self.take(8)?))),
            0xcc..=0xd3 => {
                let size = 1 << (marker & 3);
                let bits = number::read_big_endian(self.take(size)?);
                // Redis reads an unsigned integer of 64 bits as signed.
                Value::Number(number::from_integer_bits(bits, size, marker >= 0xcf))
            }
            0xd9..=0xdb => {
                let size = self.read_size(1 << (marker - 0xd9))?;
                self.heap.new_string(self.take(size as usize)?)?
            }
            _ => return Err("Bad data format in input.".into()),
        })
    }

    fn read_size(&mut self, size: usize) -> Result<u32> {
        Ok(number::read_big_endian(self.take(size)?).try_into().expect("at most four bytes"))
    }

    fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        Ok(self.rest.split_off(..size).ok_or("Missing bytes in input.")?)
    }
}
