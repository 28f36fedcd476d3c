//! Integers of any width within a value's bits: `BITFIELD` and `BITFIELD_RO`.

use sunstar_commands::Id;
use sunstar_store::string::StrRef;
use sunstar_store::table::Entry;

use crate::calls::arguments::parse_int;
use crate::calls::failure::{Failure, SYNTAX, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, number};

/// The exclusive limit on the bit offsets that Redis accepts: 512 MiB.
pub(super) const BIT_OFFSET_LIMIT: u64 = 1 << 32;
pub(super) const BAD_OFFSET: Failure =
    static_error("ERR bit offset is not an integer or out of range");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IntegerType {
    signed: bool,
    /// The width: 1 to 64, or to 63 without a sign.
    bits: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy, Debug)]
struct Operation {
    integer_type: IntegerType,
    /// The offset of the integer's first bit.
    offset: usize,
    action: Action,
    overflow: Overflow,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Get,
    Set(i64),
    Increment(i64),
}

impl IntegerType {
    fn parse(text: &[u8]) -> Outcome<Self> {
        let invalid = static_error(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported \
             but i64 is.",
        );
        let signed = match text.first() {
            Some(b'i') => true,
            Some(b'u') => false,
            _ => return Err(invalid),
        };
        let widest = if signed { 64 } else { 63 };
        match number::parse_u64(&text[1..]).and_then(|bits| u32::try_from(bits).ok()) {
            Some(bits) if (1..=widest).contains(&bits) => Ok(Self { signed, bits }),
            _ => Err(invalid),
        }
    }

    const fn min_value(self) -> i128 {
        if self.signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    const fn max_value(self) -> i128 {
        let bits = if self.signed { self.bits - 1 } else { self.bits };
        (1 << bits) - 1
    }

    /// Decodes an integer of this type from the low bits of `bits`.
    fn decode(self, bits: u64) -> i64 {
        if self.signed {
            let unused = 64 - self.bits;
            (bits << unused).cast_signed() >> unused
        } else {
            bits.cast_signed()
        }
    }

    /// Wraps or saturates `number` to this type, according to `overflow`; `None` if the operation fails.
    fn apply_overflow(self, number: i128, overflow: Overflow) -> Option<i64> {
        let fits = (self.min_value()..=self.max_value()).contains(&number);
        let fitted = match overflow {
            Overflow::Fail if !fits => return None,
            Overflow::Saturate => number.clamp(self.min_value(), self.max_value()),
            Overflow::Wrap | Overflow::Fail => {
                let low = number & ((1_i128 << self.bits) - 1);
                if low > self.max_value() { low - (1_i128 << self.bits) } else { low }
            }
        };
        i64::try_from(fitted).ok()
    }
}

impl Operation {
    const fn end_offset(&self) -> usize {
        self.offset + self.integer_type.bits as usize
    }
}

/// Parses an integer's offset: in bits or, after a `#`, in integers of its width.
fn parse_offset(text: &[u8], width: IntegerType) -> Outcome<usize> {
    let (text, unit) = match text.strip_prefix(b"#") {
        Some(text) => (text, u64::from(width.bits)),
        None => (text, 1),
    };
    let offset = number::parse_u64(text).and_then(|number| number.checked_mul(unit));
    let offset = offset.filter(|&offset| offset <= BIT_OFFSET_LIMIT - u64::from(width.bits));
    offset.and_then(|offset| usize::try_from(offset).ok()).ok_or(BAD_OFFSET)
}

fn parse_operations(words: &[&[u8]]) -> Outcome<Vec<Operation>> {
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let name = word.to_ascii_uppercase();
        if name == b"OVERFLOW" {
            overflow = match &words.next().ok_or(SYNTAX)?.to_ascii_uppercase()[..] {
                b"WRAP" => Overflow::Wrap,
                b"SAT" => Overflow::Saturate,
                b"FAIL" => Overflow::Fail,
                _ => return Err(static_error("ERR Invalid OVERFLOW type specified")),
            };
            continue;
        }
        if !matches!(&name[..], b"GET" | b"SET" | b"INCRBY") {
            return Err(SYNTAX);
        }
        let (integer_type, offset) = (words.next().ok_or(SYNTAX)?, words.next().ok_or(SYNTAX)?);
        let by = if name == b"GET" { None } else { Some(words.next().ok_or(SYNTAX)?) };
        let integer_type = IntegerType::parse(integer_type)?;
        let offset = parse_offset(offset, integer_type)?;
        let action = match by {
            None => Action::Get,
            Some(number) if name == b"SET" => Action::Set(parse_int(number)?),
            Some(by) => Action::Increment(parse_int(by)?),
        };
        operations.push(Operation { integer_type, offset, action, overflow });
    }
    Ok(operations)
}

/// Returns the bits of an operation's integer. The value counts as padded with zeros.
fn read_bits(value: StrRef<'_>, operation: &Operation) -> u64 {
    let bit = |at: usize| value.byte(at / 8) >> (7 - at % 8) & 1;
    (operation.offset..operation.end_offset()).fold(0, |bits, at| bits << 1 | u64::from(bit(at)))
}

pub(super) fn bitfield(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let operations = parse_operations(&args[2..])?;
    let writes = operations.iter().filter(|it| !matches!(it.action, Action::Get));
    let end = writes.map(Operation::end_offset).max();
    if end.is_some() && args.id() == Id::BITFIELD_RO {
        return Err(static_error("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    if let Some(end) = end {
        // The string grows as far as the furthest write needs, even if that write overflows and fails.
        let bytes = end.div_ceil(8);
        if bytes > space.string_bytes_max {
            return Err(BAD_OFFSET);
        }
        space.check_value_length(bytes)?;
        if bytes > space.string_len(args[1])? {
            space.zero_pad_string(args[1], bytes);
        }
    } else {
        // The command only reads, so it counts as a hit or a miss.
        space.look_up_value(args[1])?;
    }
    reply.array(operations.len());
    for operation in &operations {
        match execute_operation(space, args[1], operation) {
            Some(number) => reply.integer(number),
            None => reply.null(),
        }
    }
    Ok(())
}

/// Executes one operation. Returns the number to reply with, or `None` on overflow in `FAIL` mode.
fn execute_operation(space: &mut Keyspace<'_>, key: &[u8], operation: &Operation) -> Option<i64> {
    let width = operation.integer_type;
    let bits =
        read_bits(space.entry(key).and_then(Entry::as_string).unwrap_or_default(), operation);
    let current = width.decode(bits);
    let (number, response) = match operation.action {
        Action::Get => return Some(current),
        Action::Set(number) => {
            // As in Redis, an unsigned field takes the number's 64 bits, whatever its sign.
            let number =
                if width.signed { i128::from(number) } else { i128::from(number.cast_unsigned()) };
            (width.apply_overflow(number, operation.overflow)?, current)
        }
        Action::Increment(by) => {
            let sum = i128::from(current) + i128::from(by);
            let sum = width.apply_overflow(sum, operation.overflow)?;
            (sum, sum)
        }
    };
    write_bits(space, key, operation, number.cast_unsigned());
    Some(response)
}

/// Writes the low bits of `number` to the operation's field. The string must already be long enough.
fn write_bits(space: &mut Keyspace<'_>, key: &[u8], operation: &Operation, number: u64) {
    let (first, end) = (operation.offset / 8, operation.end_offset().div_ceil(8));
    let value = space.entry(key).and_then(Entry::as_string).expect("made long enough before");
    let mut bytes = value.slice(first..end).into_owned();
    for bit_index in 0..operation.integer_type.bits as usize {
        let at = operation.offset + bit_index - first * 8;
        let bit = number >> (operation.integer_type.bits as usize - 1 - bit_index) & 1;
        let mask = 0x80 >> (at % 8);
        bytes[at / 8] = if bit == 1 { bytes[at / 8] | mask } else { bytes[at / 8] & !mask };
    }
    space.write_if_changed(key, first, &bytes);
}
