//! Values as rows of bits: bit 0 is the highest of the first byte.

use sunstar_commands::BitmapCommand;
use sunstar_meter as meter;

use super::bitfield;
use super::strings::{nearest_range, range_of};
use crate::calls::failure::{Failure, NOT_AN_INTEGER, SYNTAX, fixed, fixed_limit};
use crate::calls::keyspace::{Keyspace, check_length};
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome, number};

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

/// Bytes of values that one `BITOP` reads, at most: what takes some milliseconds.
const OPERANDS_MAX: usize = 64 << 20;

/// A bit's number.
fn offset_of(text: &[u8]) -> Result<usize, Failure> {
    let offset = number::natural(text).filter(|&offset| offset < BITS_END);
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    offset.ok_or(fixed("ERR bit offset is not an integer or out of range"))
}

fn bit_at(value: &[u8], offset: usize) -> u8 {
    value.get(offset / 8).map_or(0, |byte| byte >> (7 - offset % 8) & 1)
}

fn getbit(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = offset_of(args[2])?;
    reply.integer(bit_at(space.look_up_value(args[1])?.unwrap_or_default(), offset).into());
    Ok(())
}

fn setbit(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let offset = offset_of(args[2])?;
    let bit = match args[3] {
        b"0" => 0,
        b"1" => 1,
        _ => return Err(fixed("ERR bit is not an integer or out of range")),
    };
    check_length(offset / 8 + 1)?;
    let held = space.value(args[1])?.unwrap_or_default();
    let old = bit_at(held, offset);
    let byte = held.get(offset / 8).copied().unwrap_or(0);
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
        meter::charge((to - from) as u64 / 8);
        let all: u32 = value[from..=to].iter().map(|byte| byte.count_ones()).sum();
        let before = value[from] & !(0xff_u8 >> (first % 8));
        let behind = value[to] & (0x7f_u8 >> (last % 8));
        all - before.count_ones() - behind.count_ones()
    });
    reply.integer(count.into());
    Ok(())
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
    meter::charge(range.map_or(0, |(first, last)| found.unwrap_or(last) - first) as u64 / 32);
    match found {
        Some(at) => reply.count(at),
        // Zeros go on behind the end, unless an end was named.
        None if bit == 0 && args.len() < 5 && range.is_some() => reply.count(value.len() * 8),
        None => reply.integer(-1),
    }
    Ok(())
}

/// The first bit from `first` to `last` that is `bit`.
fn first_bit(value: &[u8], bit: u8, (first, last): (usize, usize)) -> Option<usize> {
    let mut at = first;
    while at <= last {
        let none = if bit == 1 { 0 } else { 0xff };
        if at.is_multiple_of(8) && value[at / 8] == none {
            at += 8;
        } else if bit_at(value, at) == bit {
            return Some(at);
        } else {
            at += 1;
        }
    }
    None
}

fn bitop(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (target, sources) = (args[2], &args[3..]);
    let name = args[1].to_ascii_uppercase();
    let join: fn(u8, u8) -> u8 = match &name[..] {
        b"AND" => |a, b| a & b,
        b"OR" => |a, b| a | b,
        b"XOR" => |a, b| a ^ b,
        b"NOT" if sources.len() == 1 => |a, _| !a,
        b"NOT" => return Err(fixed("ERR BITOP NOT must be called with a single source key.")),
        _ => return Err(SYNTAX),
    };
    sources.iter().try_for_each(|key| space.look_up_value(key).map(drop))?;
    let lengths = sources.iter().flat_map(|key| space.length(key));
    let longest = lengths.max().unwrap_or(0);
    if longest * sources.len() > OPERANDS_MAX {
        return Err(fixed_limit("ERR the source keys of one BITOP have more than 64 MiB in all"));
    }
    let padded = |key: &[u8]| {
        let mut value = space.entry(key).map_or_else(Vec::new, |entry| entry.value().to_vec());
        value.resize(longest, 0);
        value
    };
    meter::charge(longest as u64 / 4);
    let mut result = padded(sources[0]);
    if name == b"NOT" {
        for byte in &mut result {
            *byte = join(*byte, 0);
        }
    }
    for source in &sources[1..] {
        meter::charge(longest as u64 / 2);
        let other = space.value(source)?.unwrap_or_default();
        let other = other.iter().chain(std::iter::repeat(&0));
        for (byte, other) in result.iter_mut().zip(other) {
            *byte = join(*byte, *other);
        }
    }
    if result.is_empty() {
        space.remove(target);
    } else {
        space.put(target, &result, 0);
    }
    reply.count(longest);
    Ok(())
}
