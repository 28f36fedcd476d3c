//! Bitmap commands. Bit 0 is the most significant bit of the first byte.

mod bitfield;
mod bitop;
mod vectors;

use sunstar_commands::{BitmapCommand, Id};
use sunstar_meter as meter;
use sunstar_store::string::StrRef;

use self::bitfield::{BAD_OFFSET, BIT_OFFSET_LIMIT};
use super::strings::{clamped_range, resolve_range};
use crate::calls::arguments::{arg_eq, parse_int};
use crate::calls::failure::{SYNTAX, static_error};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, number};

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

fn parse_offset(text: &[u8]) -> Outcome<usize> {
    let offset = number::parse_u64(text).filter(|&offset| offset < BIT_OFFSET_LIMIT);
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    offset.ok_or(BAD_OFFSET)
}

const fn bit_at_offset(byte: u8, offset: usize) -> u8 {
    byte >> (7 - offset % 8) & 1
}

fn getbit(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = parse_offset(args[2])?;
    let byte = space.look_up_value(args[1])?.unwrap_or_default().byte(offset / 8);
    reply.integer(bit_at_offset(byte, offset).into());
    Ok(())
}

fn setbit(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = parse_offset(args[2])?;
    let bit = match args[3] {
        b"0" => 0,
        b"1" => 1,
        _ => return Err(static_error("ERR bit is not an integer or out of range")),
    };
    if offset / 8 >= space.string_bytes_max {
        return Err(BAD_OFFSET);
    }
    space.check_value_length(offset / 8 + 1)?;
    let byte = space.string_value(args[1])?.unwrap_or_default().byte(offset / 8);
    let old = bit_at_offset(byte, offset);
    let mask = 0x80 >> (offset % 8);
    let byte = if bit == 1 { byte | mask } else { byte & !mask };
    space.write_if_changed(args[1], offset / 8, &[byte]);
    reply.integer(old.into());
    Ok(())
}

/// Turns a start and an end into the first and last index among a given count of bits or bytes.
type RangeResolver = fn(i64, i64, usize) -> Option<(usize, usize)>;

/// The part of a value that `BITCOUNT` or `BITPOS` looks at.
#[derive(Clone, Copy)]
struct BitmapRange {
    bounds: (i64, i64),
    in_bits: bool,
}

impl BitmapRange {
    /// Reads `[start [end [BYTE | BIT]]]`.
    fn parse(space: &Keyspace<'_>, id: Id, words: &[&[u8]]) -> Outcome<Self> {
        let is_unit = |word| arg_eq(word, "BIT") || arg_eq(word, "BYTE");
        let bounds = match *words {
            [] => (0, -1),
            [_] if id == Id::BITCOUNT => return Err(SYNTAX),
            [start] => (parse_int(start)?, -1),
            // `BITPOS` reports an invalid `BIT`/`BYTE` argument before it parses the end index.
            [start, _, unit]
                if id == Id::BITPOS && space.has_redis_compatible_replies() && !is_unit(unit) =>
            {
                return parse_int(start).and(Err(SYNTAX));
            }
            [_, _, _, _, ..] if space.rules().follows_redis_7_4() => return Err(SYNTAX),
            [start, end, ..] => (parse_int(start)?, parse_int(end)?),
        };
        match *words {
            [] | [_] | [_, _] => Ok(Self { bounds, in_bits: false }),
            [_, _, unit] if is_unit(unit) => Ok(Self { bounds, in_bits: arg_eq(unit, "BIT") }),
            _ => Err(SYNTAX),
        }
    }

    /// Returns the range's first and last bit in a value of `length` bytes; `None` if the range is empty.
    fn first_and_last_bit(self, length: usize, range_of: RangeResolver) -> Option<(usize, usize)> {
        let (start, end) = self.bounds;
        if self.in_bits {
            return range_of(start, end, length * 8);
        }
        range_of(start, end, length).map(|(first, last)| (first * 8, last * 8 + 7))
    }
}

/// Looks up the key and parses the range from argument `first` on. Redis 7.2 parsed it only if the key held a string.
fn look_up_with_range<'a>(
    space: &'a Keyspace<'_>,
    args: Args<'_>,
    first: usize,
) -> Outcome<Option<(StrRef<'a>, BitmapRange)>> {
    let read = || BitmapRange::parse(space, args.id(), &args[first..]);
    let span = space.rules().follows_redis_7_4().then(read).transpose()?;
    let Some(value) = space.look_up_value(args[1])? else { return Ok(None) };
    Ok(Some((value, span.map_or_else(read, Ok)?)))
}

fn bitcount(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let Some((value, span)) = look_up_with_range(space, args, 2)? else {
        reply.integer(0);
        return Ok(());
    };
    let count = span.first_and_last_bit(value.len(), resolve_range).map_or(0, |(first, last)| {
        let (from, to) = (first / 8, last / 8);
        let all: usize = value.slices(from..to + 1).map(count_ones).sum();
        let before = value.byte(from) & !(0xff_u8 >> (first % 8));
        let trailing = value.byte(to) & (0x7f_u8 >> (last % 8));
        all - (before.count_ones() + trailing.count_ones()) as usize
    });
    reply.integer_usize(count);
    Ok(())
}

fn count_ones(bytes: &[u8]) -> usize {
    meter::charge((bytes.len() as u64 - 1) / 8);
    vectors::count_ones(bytes)
}

fn bitpos(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let bit = match parse_int(args[2])? {
        0 => 0,
        1 => 1,
        _ => return Err(static_error("ERR The bit argument must be 1 or 0.")),
    };
    let Some((value, span)) = look_up_with_range(space, args, 3)? else {
        reply.integer(-i64::from(bit));
        return Ok(());
    };
    let range_of = if space.has_redis_compatible_replies() { clamped_range } else { resolve_range };
    let range = span.first_and_last_bit(value.len(), range_of);
    match range.and_then(|(first, last)| find_first_bit(value, bit, first, last)) {
        Some(at) => reply.integer_usize(at),
        // Without an explicit end, the string counts as padded with zeros.
        None if bit == 0 && args.len() < 5 && range.is_some() => {
            reply.integer_usize(value.len() * 8);
        }
        None => reply.integer(-1),
    }
    Ok(())
}

/// Returns the position of the first bit equal to `bit` in the range from `first` to `last`.
fn find_first_bit(value: StrRef<'_>, bit: u8, first: usize, last: usize) -> Option<usize> {
    let (none, mut start) = (if bit == 1 { 0 } else { 0xff }, first / 8 * 8);
    value.slices(first / 8..last / 8 + 1).find_map(|block| {
        let (from, to) = (first.max(start), last.min(start + block.len() * 8 - 1));
        // The first byte may have its only such bits before the range, so it is looked at apart.
        let rest = 1 + vectors::skip_bytes(&block[1..], none);
        let bytes = [0, rest].into_iter().filter_map(|at| Some((block.get(at)?, start + 8 * at)));
        let mut bits = bytes
            .flat_map(|(&byte, at)| (at..at + 8).filter(move |&at| bit_at_offset(byte, at) == bit));
        let found = bits.find(|&at| at >= from).filter(|&at| at <= to);
        meter::charge((found.unwrap_or(to) - from) as u64 / 32);
        start += block.len() * 8;
        found
    })
}
