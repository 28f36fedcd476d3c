//! The decimal digits of a double by Grisu2, which Redis uses for scores.
//!
//! The standard library prints fewer digits for about one number in 300. The `dtoa` crate, a Grisu2 too, does
//! not round its last digit as Redis does: it prints 0.1 + 0.2 with a 7 at the end.
//!
//! Source: F. Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers", PLDI 2010.

/// The number `significand` × 2^`exponent`.
#[derive(Clone, Copy)]
struct ExtendedFloat {
    significand: u64,
    exponent: i32,
}

/// The lowest exponent in `POWERS_OF_TEN`, which holds every eighth power of ten and covers all doubles.
const POWER_MIN: i32 = -348;

static POWERS_OF_TEN: [ExtendedFloat; 87] = {
    let mut powers = [ExtendedFloat { significand: 0, exponent: 0 }; 87];
    let (mut at, mut power) = (0, POWER_MIN);
    while at < powers.len() {
        powers[at] = power_of_ten(power);
        (at, power) = (at + 1, power + 8);
    }
    powers
};

/// Returns 10^`power`, rounded to 64 bits. Intermediate results keep 124 bits, so their errors do not affect it.
const fn power_of_ten(mut power: i32) -> ExtendedFloat {
    let (mut significand, mut exponent) = (1_u128 << 123, -123);
    while power != 0 {
        significand = if power > 0 { significand * 10 } else { (significand << 4) / 10 };
        exponent -= if power > 0 { 0 } else { 4 };
        power -= power.signum();
        while significand >> 124 != 0 {
            (significand, exponent) = (significand >> 1, exponent + 1);
        }
    }
    ExtendedFloat { significand: upper_half(significand << 4), exponent: exponent + 60 }
}

/// Returns the high 64 bits of `number`, rounded to nearest.
const fn upper_half(number: u128) -> u64 {
    ((number + (1 << 63)) >> 64) as u64
}

/// Returns the decimal digits of a finite positive number, and the last digit's power of ten.
pub(super) fn decimal_digits(number: f64) -> (u128, i32) {
    let (exponent, interval) = rounding_interval(number);
    let (scale, power) = cached_power_of_ten(exponent);
    let [low, exact, high] =
        interval.map(|it| u128::from(upper_half(u128::from(it) * u128::from(scale.significand))));
    // Narrow the interval by one at each end, because the scaled bounds have rounding errors.
    let (mut rest, mut width, mut excess) = (high - 1, high - low - 2, high - 1 - exact);
    let (mut unit, mut digit_power) = (1_000_000_000_u128 << -(exponent + scale.exponent + 64), 9);
    let mut digits = 0;
    // Generate digits of the upper bound until the remainder fits between the bounds.
    loop {
        (digits, rest) = (digits * 10 + rest / unit, rest % unit);
        if rest < width || rest == width && digit_power >= 0 {
            break;
        }
        if digit_power > 0 {
            unit /= 10;
        } else {
            (rest, width, excess) = (rest * 10, width * 10, excess * 10);
        }
        digit_power -= 1;
    }
    while rest + unit <= width && (rest + unit).abs_diff(excess) < rest.abs_diff(excess) {
        (digits, rest) = (digits - 1, rest + unit);
    }
    (digits, digit_power - power)
}

/// Returns a shared exponent and the significands of `number`'s rounding interval: `[lower, exact, upper]`.
fn rounding_interval(number: f64) -> (i32, [u64; 3]) {
    const HIDDEN_BIT: u64 = 1 << 52;
    let (fraction, biased) = (number.to_bits() % HIDDEN_BIT, (number.to_bits() >> 52) as i32);
    let significand = 4 * if biased == 0 { fraction } else { fraction + HIDDEN_BIT };
    // Just below a power of two, the spacing of doubles is halved.
    let low = significand - if fraction == 0 { 1 } else { 2 };
    let shift = (significand + 2).leading_zeros();
    let exponent = biased.max(1) - 1_077 - shift.cast_signed();
    (exponent, [low, significand, significand + 2].map(|it| it << shift))
}

/// Returns a power of ten that scales a number with this binary `exponent` to 32 to 60 fractional bits. If two powers
/// qualify, picks the same one as Redis.
fn cached_power_of_ten(exponent: i32) -> (ExtendedFloat, i32) {
    let mut at = (-(exponent + 87) * 30_103 / 100_000 - POWER_MIN) / 8;
    loop {
        let scale = POWERS_OF_TEN[at.unsigned_abs() as usize];
        match -(exponent + scale.exponent + 64) {
            ..32 => at -= 1,
            61.. => at += 1,
            _ => return (scale, POWER_MIN + 8 * at),
        }
    }
}
