//! Values as rows of bits: bit 0 is the highest of the first byte.

mod bitfield;
mod bitop;

use sunstar_commands::{BitmapCommand, Id};
use sunstar_meter as meter;
use sunstar_store::string::Text;

use self::bitfield::{BAD_OFFSET, BITS_END};
use super::strings::{nearest_range, range_of};
use crate::calls::arguments::{integer, is};
use crate::calls::failure::{Failure, SYNTAX, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome, number};

pub(super) const fn handler(id: BitmapCommand) -> Handler {
    match id {
        BitmapCommand::BITCOUNT => bitcount,
        BitmapCommand::BITFIELD | BitmapCommand::BITFIELD_RO => bitfield::bitfield,
        BitmapCommand::BITOP => bitop::bitop,
        BitmapCommand::BITPOS => bitpos,
        BitmapCommand::GETBIT => getbit,
        BitmapCommand::SETBIT => setbit,
    }
}

/// Parses a bit's offset.
fn offset_of(text: &[u8]) -> Result<usize, Failure> {
    let offset = number::natural(text).filter(|&offset| offset < BITS_END);
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    offset.ok_or(BAD_OFFSET)
}

const fn bit_of(byte: u8, offset: usize) -> u8 {
    byte >> (7 - offset % 8) & 1
}

fn getbit(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = offset_of(args[2])?;
    let byte = space.look_up_value(args[1])?.unwrap_or_default().byte(offset / 8);
    reply.integer(bit_of(byte, offset).into());
    Ok(())
}

fn setbit(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = offset_of(args[2])?;
    let bit = match args[3] {
        b"0" => 0,
        b"1" => 1,
        _ => return Err(fixed("ERR bit is not an integer or out of range")),
    };
    if offset / 8 >= space.string_max {
        return Err(BAD_OFFSET);
    }
    space.check_length(offset / 8 + 1)?;
    let byte = space.value(args[1])?.unwrap_or_default().byte(offset / 8);
    let old = bit_of(byte, offset);
    let mask = 0x80 >> (offset % 8);
    let byte = if bit == 1 { byte | mask } else { byte & !mask };
    space.write_over(args[1], offset / 8, &[byte]);
    reply.integer(old.into());
    Ok(())
}

/// Turns a start and an end into the first and last index among a given count of bits or bytes.
type Range = fn((i64, i64), usize) -> Option<(usize, usize)>;

/// The part of a value that `BITCOUNT` or `BITPOS` looks at.
#[derive(Clone, Copy)]
struct Span {
    ends: (i64, i64),
    in_bits: bool,
}

impl Span {
    /// Reads `[start [end [BYTE | BIT]]]`.
    fn read(space: &Keyspace<'_>, id: Id, words: &[&[u8]]) -> Result<Self, Failure> {
        let is_unit = |word| is(word, "BIT") || is(word, "BYTE");
        let ends = match *words {
            [] => (0, -1),
            [_] if id == Id::BITCOUNT => return Err(SYNTAX),
            [start] => (integer(start)?, -1),
            // `BITPOS` checks the unit before the end.
            [start, _, unit]
                if id == Id::BITPOS && space.has_corrected_replies() && !is_unit(unit) =>
            {
                return integer(start).and(Err(SYNTAX));
            }
            [_, _, _, _, ..] if space.rules().follows_redis_7_4() => return Err(SYNTAX),
            [start, end, ..] => (integer(start)?, integer(end)?),
        };
        match *words {
            [] | [_] | [_, _] => Ok(Self { ends, in_bits: false }),
            [_, _, unit] if is_unit(unit) => Ok(Self { ends, in_bits: is(unit, "BIT") }),
            _ => Err(SYNTAX),
        }
    }

    /// The span's first and last bit in a value of `length` bytes; `None` if the span is empty.
    fn bits(self, length: usize, range_of: Range) -> Option<(usize, usize)> {
        if self.in_bits {
            return range_of(self.ends, length * 8);
        }
        range_of(self.ends, length).map(|(first, last)| (first * 8, last * 8 + 7))
    }
}

/// The key's value, and the span in the arguments from `first` on. Redis 7.2 read these only if it found a string.
fn look_up_span<'a>(
    space: &'a Keyspace<'_>,
    args: Args<'_>,
    first: usize,
) -> Result<Option<(Text<'a>, Span)>, Failure> {
    let read = || Span::read(space, args.id(), &args[first..]);
    let span = space.rules().follows_redis_7_4().then(read).transpose()?;
    let Some(value) = space.look_up_value(args[1])? else { return Ok(None) };
    Ok(Some((value, span.map_or_else(read, Ok)?)))
}

fn bitcount(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let Some((value, span)) = look_up_span(space, args, 2)? else {
        reply.integer(0);
        return Ok(());
    };
    let count = span.bits(value.len(), range_of).map_or(0, |(first, last)| {
        let (from, to) = (first / 8, last / 8);
        let all: usize = value.blocks(from..to + 1).map(ones_in).sum();
        let before = value.byte(from) & !(0xff_u8 >> (first % 8));
        let behind = value.byte(to) & (0x7f_u8 >> (last % 8));
        all - (before.count_ones() + behind.count_ones()) as usize
    });
    reply.count(count);
    Ok(())
}

fn ones_in(bytes: &[u8]) -> usize {
    meter::charge((bytes.len() as u64 - 1) / 8);
    let (words, tail) = bytes.as_chunks();
    let words = words.iter().map(|&word| u64::from_le_bytes(word).count_ones());
    words.chain(tail.iter().map(|byte| byte.count_ones())).sum::<u32>() as usize
}

fn bitpos(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let bit = match integer(args[2])? {
        0 => 0,
        1 => 1,
        _ => return Err(fixed("ERR The bit argument must be 1 or 0.")),
    };
    let Some((value, span)) = look_up_span(space, args, 3)? else {
        reply.integer(-i64::from(bit));
        return Ok(());
    };
    let range_of = if space.has_corrected_replies() { nearest_range } else { range_of };
    let range = span.bits(value.len(), range_of);
    let found = range.and_then(|range| first_bit(value, bit, range));
    match found {
        Some(at) => reply.count(at),
        // Zeros go on behind the end, unless an end was named.
        None if bit == 0 && args.len() < 5 && range.is_some() => reply.count(value.len() * 8),
        None => reply.integer(-1),
    }
    Ok(())
}

/// The first bit from `first` to `last` that is `bit`.
fn first_bit(value: Text<'_>, bit: u8, (first, last): (usize, usize)) -> Option<usize> {
    let (none, mut start) = (if bit == 1 { 0 } else { 0xff }, first / 8 * 8);
    value.blocks(first / 8..last / 8 + 1).find_map(|block| {
        let (from, to) = (first.max(start), last.min(start + block.len() * 8 - 1));
        let bytes = block.iter().zip((start..).step_by(8)).filter(|&(&byte, _)| byte != none);
        let mut bits =
            bytes.flat_map(|(&byte, at)| (at..at + 8).filter(move |&at| bit_of(byte, at) == bit));
        let found = bits.find(|&at| at >= from).filter(|&at| at <= to);
        meter::charge((found.unwrap_or(to) - from) as u64 / 32);
        start += block.len() * 8;
        found
    })
}
