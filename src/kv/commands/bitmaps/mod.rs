//! Values as rows of bits: bit 0 is the highest of the first byte.

mod bitfield;

use sunstar_base::limits::VALUE_MAX;
use sunstar_commands::BitmapCommand;
use sunstar_meter as meter;
use sunstar_store::string::{LongString, Text};
use sunstar_store::table::Entry;

use self::bitfield::BAD_OFFSET;
use super::strings::{nearest_range, range_of};
use crate::calls::failure::{Failure, NOT_AN_INTEGER, SYNTAX, fixed, fixed_limit};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome, number, work};

pub(super) const fn handler(id: BitmapCommand) -> Handler {
    match id {
        BitmapCommand::BITCOUNT => bitcount,
        BitmapCommand::BITFIELD | BitmapCommand::BITFIELD_RO => bitfield::bitfield,
        BitmapCommand::BITOP => bitop,
        BitmapCommand::BITPOS => bitpos,
        BitmapCommand::GETBIT => getbit,
        BitmapCommand::SETBIT => setbit,
    }
}

/// Bits that Redis numbers: those of 512 MiB.
const BITS_END: u64 = 1 << 32;

/// Bytes of values that one `BITOP` reads before cluster version 4, at most: what takes some milliseconds.
const OPERANDS_MAX: usize = 64 << 20;

/// `BITOP` computes so many bytes at a time.
const STRETCH_BYTES: usize = 64 << 10;

/// A bit's number.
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

/// How two numbers mean a range of so many things.
type Range = fn((i64, i64), usize) -> Option<(usize, usize)>;

/// A part of a value, in bits: `None` if there is nothing of it.
fn bits_of(
    words: &[&[u8]],
    length: usize,
    range_of: Range,
) -> Result<Option<(usize, usize)>, Failure> {
    let (start, end) = match words {
        [] => (0, -1),
        [start] => (number::integer(start).ok_or(NOT_AN_INTEGER)?, -1),
        [start, end, ..] => (
            number::integer(start).ok_or(NOT_AN_INTEGER)?,
            number::integer(end).ok_or(NOT_AN_INTEGER)?,
        ),
    };
    let in_bits = match words {
        [] | [_] | [_, _] => false,
        [_, _, unit] if unit.eq_ignore_ascii_case(b"BIT") => true,
        [_, _, unit] if unit.eq_ignore_ascii_case(b"BYTE") => false,
        _ => return Err(SYNTAX),
    };
    if in_bits {
        return Ok(range_of((start, end), length * 8));
    }
    let bytes = range_of((start, end), length);
    Ok(bytes.map(|(first, last)| (first * 8, last * 8 + 7)))
}

fn bitcount(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let Some(value) = space.look_up_value(args[1])? else {
        reply.integer(0);
        return Ok(());
    };
    if args.len() == 3 {
        return Err(SYNTAX);
    }
    let count = bits_of(&args[2..], value.len(), range_of)?.map_or(0, |(first, last)| {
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
    let bit = match number::integer(args[2]).ok_or(NOT_AN_INTEGER)? {
        0 => 0,
        1 => 1,
        _ => return Err(fixed("ERR The bit argument must be 1 or 0.")),
    };
    let Some(value) = space.look_up_value(args[1])? else {
        reply.integer(-i64::from(bit));
        return Ok(());
    };
    if let [start, _, unit] = args[3..]
        && space.is_amended()
        && ![&b"BIT"[..], b"BYTE"].iter().any(|known| unit.eq_ignore_ascii_case(known))
    {
        // Here the unit is looked at before the end.
        number::integer(start).ok_or(NOT_AN_INTEGER)?;
        return Err(SYNTAX);
    }
    let range_of = if space.is_amended() { nearest_range } else { range_of };
    let range = bits_of(&args[3..], value.len(), range_of)?;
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

fn bitop(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (target, sources) = (args[2], &args[3..]);
    let name = args[1].to_ascii_uppercase();
    let join: Join = match &name[..] {
        b"AND" => |result, other| result.iter_mut().zip(other).for_each(|(a, b)| *a &= b),
        b"OR" => |result, other| result.iter_mut().zip(other).for_each(|(a, b)| *a |= b),
        b"XOR" => |result, other| result.iter_mut().zip(other).for_each(|(a, b)| *a ^= b),
        b"NOT" if sources.len() == 1 => {
            |result, other| result.iter_mut().zip(other).for_each(|(a, b)| *a = !b)
        }
        b"NOT" => return Err(fixed("ERR BITOP NOT must be called with a single source key.")),
        _ => return Err(SYNTAX),
    };
    sources.iter().try_for_each(|key| space.look_up_value(key).map(drop))?;
    let lengths = sources.iter().flat_map(|key| space.length(key));
    let longest = lengths.max().unwrap_or(0);
    if longest * sources.len() > OPERANDS_MAX && !space.tables().moment().rules.has_long_values() {
        return Err(fixed_limit("ERR the source keys of one BITOP have more than 64 MiB in all"));
    }
    space.check_room(longest)?;
    let texts =
        sources.iter().map(|key| space.entry(key).and_then(Entry::text).unwrap_or_default());
    let (texts, neutral) = (texts.collect::<Vec<_>>(), if name == b"AND" { 0xff } else { 0 });
    if longest == 0 {
        space.remove(target);
    } else if longest <= VALUE_MAX {
        let result = joined(&texts, 0..longest, neutral, join)?;
        space.put(target, &result, 0);
    } else {
        let mut result = LongString::new();
        for start in (0..longest).step_by(STRETCH_BYTES) {
            result.append(&joined(
                &texts,
                start..longest.min(start + STRETCH_BYTES),
                neutral,
                join,
            )?);
        }
        space.put_long(target, result, 0);
    }
    reply.count(longest);
    Ok(())
}

/// Combines the bytes of a source with those of the result so far.
type Join = fn(&mut [u8], &[u8]);

/// A range of the result of `BITOP`. Sources go on with zeros.
fn joined(
    sources: &[Text<'_>],
    range: std::ops::Range<usize>,
    neutral: u8,
    join: Join,
) -> Result<Vec<u8>, Failure> {
    let mut result = vec![neutral; range.len()];
    for source in sources {
        meter::charge_bytes(4, range.len());
        work::check(0)?;
        let mut rest = &mut result[..];
        for block in source.blocks(range.start.min(source.len())..range.end.min(source.len())) {
            join(rest.split_off_mut(..block.len()).expect("the blocks lie in the range"), block);
        }
        join(rest, &vec![0; rest.len()]);
    }
    Ok(result)
}
