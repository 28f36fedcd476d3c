//! Integers of any width within a value's bits: `BITFIELD` and `BITFIELD_RO`.

use sunstar_commands::Id;
use sunstar_store::string::Text;
use sunstar_store::table::Entry;

use crate::calls::arguments::integer;
use crate::calls::failure::{Failure, SYNTAX, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number};

/// The end of the bit offsets that Redis accepts: 512 MiB.
pub(super) const BITS_END: u64 = 1 << 32;
pub(super) const BAD_OFFSET: Failure = fixed("ERR bit offset is not an integer or out of range");

/// An integer's width and whether it has a sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Width {
    signed: bool,
    /// The width: 1 to 64, or to 63 without a sign.
    bits: u32,
}

/// What becomes of a number that does not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// One of the operations of a command.
#[derive(Clone, Copy, Debug)]
struct Operation {
    width: Width,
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

impl Width {
    fn read(text: &[u8]) -> Result<Self, Failure> {
        let invalid = fixed(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported \
             but i64 is.",
        );
        let signed = match text.first() {
            Some(b'i') => true,
            Some(b'u') => false,
            _ => return Err(invalid),
        };
        let widest = if signed { 64 } else { 63 };
        match number::natural(&text[1..]).and_then(|bits| u32::try_from(bits).ok()) {
            Some(bits) if (1..=widest).contains(&bits) => Ok(Self { signed, bits }),
            _ => Err(invalid),
        }
    }

    const fn least(self) -> i128 {
        if self.signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    const fn most(self) -> i128 {
        let bits = if self.signed { self.bits - 1 } else { self.bits };
        (1 << bits) - 1
    }

    /// The integer that these low bits stand for.
    fn number_of(self, bits: u64) -> i64 {
        if self.signed {
            let unused = 64 - self.bits;
            (bits << unused).cast_signed() >> unused
        } else {
            bits.cast_signed()
        }
    }

    /// Fits a number into the width as `overflow` says; `None` if the operation fails.
    fn fitted(self, number: i128, overflow: Overflow) -> Option<i64> {
        let fits = (self.least()..=self.most()).contains(&number);
        let fitted = match overflow {
            Overflow::Fail if !fits => return None,
            Overflow::Saturate => number.clamp(self.least(), self.most()),
            Overflow::Wrap | Overflow::Fail => {
                let low = number & ((1_i128 << self.bits) - 1);
                if low > self.most() { low - (1_i128 << self.bits) } else { low }
            }
        };
        i64::try_from(fitted).ok()
    }
}

impl Operation {
    const fn end(&self) -> usize {
        self.offset + self.width.bits as usize
    }
}

/// Parses an integer's offset: in bits or, after a `#`, in integers of its width.
fn offset_of(text: &[u8], width: Width) -> Result<usize, Failure> {
    let (text, unit) = match text.strip_prefix(b"#") {
        Some(text) => (text, u64::from(width.bits)),
        None => (text, 1),
    };
    let offset = number::natural(text).and_then(|number| number.checked_mul(unit));
    let offset = offset.filter(|&offset| offset <= BITS_END - u64::from(width.bits));
    offset.and_then(|offset| usize::try_from(offset).ok()).ok_or(BAD_OFFSET)
}

fn operations_of(words: &[&[u8]]) -> Result<Vec<Operation>, Failure> {
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let name = word.to_ascii_uppercase();
        if name == b"OVERFLOW" {
            overflow = match &words.next().ok_or(SYNTAX)?.to_ascii_uppercase()[..] {
                b"WRAP" => Overflow::Wrap,
                b"SAT" => Overflow::Saturate,
                b"FAIL" => Overflow::Fail,
                _ => return Err(fixed("ERR Invalid OVERFLOW type specified")),
            };
            continue;
        }
        if !matches!(&name[..], b"GET" | b"SET" | b"INCRBY") {
            return Err(SYNTAX);
        }
        let (width, offset) = (words.next().ok_or(SYNTAX)?, words.next().ok_or(SYNTAX)?);
        let by = if name == b"GET" { None } else { Some(words.next().ok_or(SYNTAX)?) };
        let width = Width::read(width)?;
        let offset = offset_of(offset, width)?;
        let action = match by {
            None => Action::Get,
            Some(number) if name == b"SET" => Action::Set(integer(number)?),
            Some(by) => Action::Increment(integer(by)?),
        };
        operations.push(Operation { width, offset, action, overflow });
    }
    Ok(operations)
}

/// The bits of an operation's integer. The value counts as padded with zeros.
fn bits_of(value: Text<'_>, operation: &Operation) -> u64 {
    let bit = |at: usize| value.byte(at / 8) >> (7 - at % 8) & 1;
    (operation.offset..operation.end()).fold(0, |bits, at| bits << 1 | u64::from(bit(at)))
}

pub(super) fn bitfield(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let operations = operations_of(&args[2..])?;
    let writes = operations.iter().filter(|it| !matches!(it.action, Action::Get));
    let end = writes.map(Operation::end).max();
    if end.is_some() && args.id() == Id::BITFIELD_RO {
        return Err(fixed("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    if let Some(end) = end {
        // The string grows as far as the furthest write needs, even if that write overflows and fails.
        let bytes = end.div_ceil(8);
        if bytes > space.string_max {
            return Err(BAD_OFFSET);
        }
        space.check_length(bytes)?;
        if bytes > space.length(args[1])? {
            space.lengthen(args[1], bytes);
        }
    } else {
        // The command only reads, so it counts as a hit or a miss.
        space.look_up_value(args[1])?;
    }
    reply.array(operations.len());
    for operation in &operations {
        match perform(space, args[1], operation) {
            Some(number) => reply.integer(number),
            None => reply.null(),
        }
    }
    Ok(())
}

/// Carries out one operation. Returns the number for the reply, or `None` if it overflows and must not.
fn perform(space: &mut Keyspace<'_>, key: &[u8], operation: &Operation) -> Option<i64> {
    let width = operation.width;
    let bits = bits_of(space.entry(key).and_then(Entry::text).unwrap_or_default(), operation);
    let held = width.number_of(bits);
    let (number, response) = match operation.action {
        Action::Get => return Some(held),
        Action::Set(number) => {
            // As in Redis, an unsigned field takes the number's 64 bits, whatever its sign.
            let number =
                if width.signed { i128::from(number) } else { i128::from(number.cast_unsigned()) };
            (width.fitted(number, operation.overflow)?, held)
        }
        Action::Increment(by) => {
            let sum = i128::from(held) + i128::from(by);
            let sum = width.fitted(sum, operation.overflow)?;
            (sum, sum)
        }
    };
    write_bits(space, key, operation, number.cast_unsigned());
    Some(response)
}

/// Writes the low bits of `number`, where the value has bytes for all of them.
fn write_bits(space: &mut Keyspace<'_>, key: &[u8], operation: &Operation, number: u64) {
    let (first, end) = (operation.offset / 8, operation.end().div_ceil(8));
    let value = space.entry(key).and_then(Entry::text).expect("made long enough before");
    let mut bytes = value.bytes_of(first..end).into_owned();
    for place in 0..operation.width.bits as usize {
        let at = operation.offset + place - first * 8;
        let bit = number >> (operation.width.bits as usize - 1 - place) & 1;
        let mask = 0x80 >> (at % 8);
        bytes[at / 8] = if bit == 1 { bytes[at / 8] | mask } else { bytes[at / 8] & !mask };
    }
    space.write_over(key, first, &bytes);
}
