//! The functions of `math` whose results or cost would depend on the C library.

use super::{FunctionTable, LibraryState};
use crate::binding::Value;
use crate::native::{Arguments, Result, check_argument};

pub(super) const FUNCTIONS: FunctionTable = &[
    ("acos", |_, args| apply_unary(args, libm::acos)),
    ("asin", |_, args| apply_unary(args, libm::asin)),
    ("atan", |_, args| apply_unary(args, libm::atan)),
    ("cos", |_, args| apply_unary(args, libm::cos)),
    ("cosh", |_, args| apply_unary(args, libm::cosh)),
    ("exp", |_, args| apply_unary(args, libm::exp)),
    ("log", |_, args| apply_unary(args, libm::log)),
    ("log10", |_, args| apply_unary(args, libm::log10)),
    ("sin", |_, args| apply_unary(args, libm::sin)),
    ("sinh", |_, args| apply_unary(args, libm::sinh)),
    ("tan", |_, args| apply_unary(args, libm::tan)),
    ("tanh", |_, args| apply_unary(args, libm::tanh)),
    ("atan2", |_, args| apply_binary(args, libm::atan2)),
    ("fmod", |_, args| apply_binary(args, libm::fmod)),
    ("mod", |_, args| apply_binary(args, libm::fmod)),
    ("pow", |_, args| apply_binary(args, crate::number::pow)),
    ("frexp", frexp),
    ("random", random),
    ("randomseed", seed_random),
];

/// POSIX's `lrand48`, so that `math.randomseed` starts the same sequence as in Redis.
pub(super) struct Random(u64);

impl Random {
    /// Scrambles the seed: the first numbers for consecutive seeds would be evenly spaced.
    pub(super) fn new(seed: u64) -> Self {
        let mix = |bits: u64| (bits ^ bits >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self(mix(mix(!seed)) >> 16)
    }

    fn next_fraction(&mut self) -> f64 {
        const MAX: u32 = i32::MAX.cast_unsigned();
        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(11);
        f64::from((self.0 >> 17 & 0x7fff_ffff) as u32 % MAX) / f64::from(MAX)
    }
}

fn apply_unary(args: Arguments, function: fn(f64) -> f64) -> Result {
    args.heap.charge(30, 0)?;
    Ok(args.set_result(Value::Number(function(args.number_at(0)?))))
}

fn apply_binary(args: Arguments, function: fn(f64, f64) -> f64) -> Result {
    args.heap.charge(30, 0)?;
    Ok(args.set_result(Value::Number(function(args.number_at(0)?, args.number_at(1)?))))
}

fn frexp(_: &mut LibraryState, args: Arguments) -> Result {
    let (fraction, exponent) = libm::frexp(args.number_at(0)?);
    Ok(args.heap.push_results([fraction, exponent.into()].map(Value::Number)))
}

fn random(run: &mut LibraryState, args: Arguments) -> Result {
    let fraction = run.rng.next_fraction();
    let (low, high) = match args.values.len() {
        0 => return Ok(args.set_result(Value::Number(fraction))),
        1 => (1.0, f64::from(args.int_at(0)?)),
        2 => (f64::from(args.int_at(0)?), f64::from(args.int_at(1)?)),
        _ => return Err("wrong number of arguments".into()),
    };
    check_argument(low <= high, args.values.len() - 1, "interval is empty")?;
    Ok(args.set_result(Value::Number((fraction * (high - low + 1.0)).floor() + low)))
}

fn seed_random(run: &mut LibraryState, args: Arguments) -> Result {
    run.rng = Random(u64::from(args.int_at(0)?.cast_unsigned()) << 16 | 0x330e);
    Ok(args.heap.push_results([]))
}
