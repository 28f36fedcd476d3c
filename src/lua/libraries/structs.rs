//! `struct`: binary records, with the sizes and default byte order of x86-64.

use super::{FunctionTable, LibraryState};
use crate::binding::Value;
use crate::native::{Arguments, Error, RETURN_VALUES_MAX, Result, check_argument, until_nul};
use crate::number;

pub(super) const FUNCTIONS: FunctionTable =
    &[("pack", pack), ("unpack", unpack), ("size", packed_size)];

const INTEGER_SIZE_MAX: usize = 32;

struct Field {
    format_char: u8,
    /// The field's size in bytes; 0 for variable-length strings.
    size: usize,
    alignment: usize,
    is_big_endian: bool,
}

impl Field {
    const fn padding(&self, offset: usize) -> usize {
        let mask = self.alignment - 1;
        (self.alignment - (offset & mask)) & mask
    }

    fn encode(&self, number: f64) -> Vec<u8> {
        let bits = match self.format_char {
            b'f' => number::to_f32_bits(number).into(),
            b'd' => number::to_canonical_f64_bits(number),
            _ => number::to_u64(number),
        };
        let mut bytes = bits.to_le_bytes().to_vec();
        bytes.resize(self.size, 0);
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }

    fn decode(&self, bytes: &[u8]) -> f64 {
        let bits = if self.is_big_endian {
            number::read_big_endian(bytes)
        } else {
            number::read_big_endian(bytes.iter().rev())
        };
        match self.format_char {
            b'f' => f32::from_bits((bits & 0xffff_ffff) as u32).into(),
            b'd' => f64::from_bits(bits),
            letter => {
                number::from_integer_bits(bits, self.size.max(1), letter.is_ascii_lowercase())
            }
        }
    }
}

fn pack(_: &mut LibraryState, args: Arguments) -> Result {
    // Redis reports a missing value as nil.
    let values = [args.values, &[Value::Nil]].concat();
    let (fields, args) = (parse_format(args)?, Arguments { values: &values, ..args });
    let (mut out, mut index) = (Vec::new(), 0);
    for field in fields {
        out.resize(out.len() + field.padding(out.len()), 0);
        index += usize::from(field.format_char != b'x');
        match field.format_char {
            b'x' => out.push(0),
            b'c' | b's' => {
                let text = args.string_at(index)?;
                check_argument(text.len() >= field.size, index + 1, "string too short")?;
                let text = if field.size == 0 { text } else { &text[..field.size] };
                args.heap.charge_and_append(&mut out, text)?;
                out.extend((field.format_char == b's').then_some(0));
            }
            _ => out.extend(field.encode(args.number_at(index)?)),
        }
    }
    Ok(args.set_result(args.heap.new_string(out)?))
}

fn unpack(_: &mut LibraryState, args: Arguments) -> Result {
    let (fields, data, start) = (parse_format(args)?, args.string_at(1)?, args.int_or(2, 1)?);
    check_argument(start != 0, 2, "offset must be 1 or greater")?;
    let mut offset = start.cast_unsigned() as usize - 1;
    let too_short = || Error::BadArgument(1, "data string too short".into());
    let mut values = Vec::new();
    for field in fields {
        offset += field.padding(offset);
        let rest = data.get(offset..).ok_or_else(too_short)?;
        let size = match (field.format_char, field.size) {
            (b'c', 0) => {
                let size = args.heap.to_number(values.pop().unwrap_or_default())?;
                let size = number::to_u64(size.ok_or("format 'c0' needs a previous size")?);
                size.try_into().unwrap_or(usize::MAX)
            }
            (b's', _) => {
                let size = until_nul(rest).len();
                args.heap.charge(size / 4, 0)?;
                (size < rest.len()).then_some(size).ok_or("unfinished string in data")?
            }
            (_, size) => size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        match field.format_char {
            _ if values.len() == RETURN_VALUES_MAX => {
                return Err("stack overflow (too many results)".into());
            }
            b'x' => {}
            b'c' | b's' => values.push(args.heap.new_string(bytes)?),
            _ => values.push(Value::Number(field.decode(bytes))),
        }
        offset += size + usize::from(field.format_char == b's');
    }
    values.push(number::count_to_value(offset + 1));
    Ok(args.heap.push_results(values))
}

fn packed_size(_: &mut LibraryState, args: Arguments) -> Result {
    let mut size = 0;
    for field in parse_format(args)? {
        check_argument(field.format_char != b's', 0, "option 's' has no fixed size")?;
        let has_fixed_size = (field.format_char, field.size) != (b'c', 0);
        check_argument(has_fixed_size, 0, "option 'c0' has no fixed size")?;
        size += field.padding(size) + field.size;
    }
    Ok(args.set_result(number::count_to_value(size)))
}

/// Parses the format, which is the first argument.
fn parse_format(args: Arguments) -> Result<Vec<Field>> {
    let format = args.string_at(0)?;
    args.heap.charge(10 * format.len(), 32 * format.len())?;
    let (mut rest, mut fields) = (until_nul(format), Vec::new());
    let (mut is_big_endian, mut alignment_max) = (false, 1);
    while let Some(&format_char) = rest.split_off_first() {
        match format_char {
            b' ' => {}
            b'<' | b'>' => is_big_endian = format_char == b'>',
            b'!' => {
                alignment_max = parse_count(&mut rest, 8)?;
                if !alignment_max.is_power_of_two() {
                    return Err(format!("alignment {alignment_max} is not a power of 2").into());
                }
            }
            _ => {
                let size = field_size(format_char, &mut rest)?;
                let alignment = if format_char == b'c' { 1 } else { size.clamp(1, alignment_max) };
                fields.push(Field { format_char, size, alignment, is_big_endian });
            }
        }
    }
    Ok(fields)
}

fn field_size(letter: u8, rest: &mut &[u8]) -> Result<usize> {
    match letter {
        b's' => Ok(0),
        b'b' | b'B' | b'x' => Ok(1),
        b'h' | b'H' => Ok(2),
        b'f' => Ok(4),
        b'l' | b'L' | b'T' | b'd' => Ok(8),
        b'c' => parse_count(rest, 1),
        b'i' | b'I' => match parse_count(rest, 4)? {
            size @ ..=INTEGER_SIZE_MAX => Ok(size),
            size => {
                Err(format!("integral size {size} is larger than limit of {INTEGER_SIZE_MAX}")
                    .into())
            }
        },
        _ => Err(Error::BadArgument(0, format!("invalid format option '{}'", char::from(letter)))),
    }
}

fn parse_count(rest: &mut &[u8], default: usize) -> Result<usize> {
    let mut count = None;
    while let [digit @ b'0'..=b'9', after @ ..] = *rest {
        (count, *rest) = (Some(10 * count.unwrap_or(0) + usize::from(digit - b'0')), after);
        if count >= Some(1 << 31) {
            return Err("integral size overflow".into());
        }
    }
    Ok(count.unwrap_or(default))
}
