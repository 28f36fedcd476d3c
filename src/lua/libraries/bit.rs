//! `bit`: operations on 32-bit integers, with signed results.

use super::{FunctionTable, LibraryState};
use crate::binding::{ReturnValueCount, Value};
use crate::native::{Arguments, Result};
use crate::number;

pub(super) const FUNCTIONS: FunctionTable = &[
    ("tobit", |_, args| Ok(return_int32(args, to_i32(args, 0)?))),
    ("bnot", |_, args| Ok(return_int32(args, !to_i32(args, 0)?))),
    ("band", |_, args| fold_arguments(args, |a, b| a & b)),
    ("bor", |_, args| fold_arguments(args, |a, b| a | b)),
    ("bxor", |_, args| fold_arguments(args, |a, b| a ^ b)),
    ("lshift", |_, args| shift(args, i32::wrapping_shl)),
    ("rshift", |_, args| shift(args, |a, by| a.cast_unsigned().wrapping_shr(by).cast_signed())),
    ("arshift", |_, args| shift(args, i32::wrapping_shr)),
    ("rol", |_, args| shift(args, i32::rotate_left)),
    ("ror", |_, args| shift(args, i32::rotate_right)),
    ("bswap", |_, args| Ok(return_int32(args, to_i32(args, 0)?.swap_bytes()))),
    ("tohex", to_hex),
];

fn fold_arguments(args: Arguments, operation: fn(i32, i32) -> i32) -> Result {
    let step = |sum, index| Ok(operation(sum, to_i32(args, index)?));
    let result = (1..args.values.len()).rev().try_fold(to_i32(args, 0)?, step);
    result.map(|word| return_int32(args, word))
}

fn shift(args: Arguments, operation: fn(i32, u32) -> i32) -> Result {
    Ok(return_int32(args, operation(to_i32(args, 0)?, to_i32(args, 1)?.cast_unsigned())))
}

fn to_hex(_: &mut LibraryState, args: Arguments) -> Result {
    let bits = to_i32(args, 0)?;
    let digits = if args.values.len() > 1 { to_i32(args, 1)? } else { 8 };
    let text = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    Ok(args.set_result(args.heap.new_string(&text[8 - digits.unsigned_abs().min(8) as usize..])?))
}

/// Converts an argument to 32 bits. Adding 2^52 + 2^51 rounds it and leaves it, modulo 2^32, in the low bits.
#[expect(clippy::cast_possible_truncation, reason = "takes the low bits")]
fn to_i32(args: Arguments, index: usize) -> Result<i32> {
    Ok(number::to_canonical_f64_bits(args.number_at(index)? + 6_755_399_441_055_744.0) as i32)
}

fn return_int32(args: Arguments, word: i32) -> ReturnValueCount {
    args.set_result(Value::Number(word.into()))
}
