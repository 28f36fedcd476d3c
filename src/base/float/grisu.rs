//! The decimal digits of a double by Grisu2, which Redis uses for scores.
//!
//! The standard library prints fewer digits for about one number in 300. The `dtoa` crate, a Grisu2 too, does
//! not round its last digit as Redis does: it prints 0.1 + 0.2 with a 7 at the end.
//!
//! Source: F. Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers", PLDI 2010.

/// `significand` × 2 to the `exponent`.
#[derive(Clone, Copy)]
struct Wide {
    significand: u64,
    exponent: i32,
}

/// `POWERS` holds every eighth power of ten from this one on, which is enough for all doubles.
const POWER_MIN: i32 = -348;

static POWERS: [Wide; 87] = {
    let mut powers = [Wide { significand: 0, exponent: 0 }; 87];
    let (mut at, mut power) = (0, POWER_MIN);
    while at < powers.len() {
        powers[at] = power_of_ten(power);
        (at, power) = (at + 1, power + 8);
    }
    powers
};

/// Rounded to 64 bits. The steps keep 124, so their errors do not reach those.
const fn power_of_ten(mut power: i32) -> Wide {
    let (mut significand, mut exponent) = (1_u128 << 123, -123);
    while power != 0 {
        significand = if power > 0 { significand * 10 } else { (significand << 4) / 10 };
        exponent -= if power > 0 { 0 } else { 4 };
        power -= power.signum();
        while significand >> 124 != 0 {
            (significand, exponent) = (significand >> 1, exponent + 1);
        }
    }
    Wide { significand: upper_half(significand << 4), exponent: exponent + 60 }
}

/// Rounded to the nearest.
const fn upper_half(number: u128) -> u64 {
    ((number + (1 << 63)) >> 64) as u64
}

/// Digits and the power of ten of the last, for a finite number above zero.
pub(super) fn digits_of(number: f64) -> (u128, i32) {
    let (exponent, neighbourhood) = neighbourhood(number);
    let (scale, power) = scale_for(exponent);
    let [low, exact, high] = neighbourhood
        .map(|it| u128::from(upper_half(u128::from(it) * u128::from(scale.significand))));
    // Each product may be off by one, so the bounds move inwards.
    let (mut rest, mut room, mut excess) = (high - 1, high - low - 2, high - 1 - exact);
    let (mut unit, mut place) = (1_000_000_000_u128 << -(exponent + scale.exponent + 64), 9);
    let mut digits = 0;
    // Digits of the upper bound, until what is left out fits between the bounds.
    loop {
        (digits, rest) = (digits * 10 + rest / unit, rest % unit);
        if rest < room || rest == room && place >= 0 {
            break;
        }
        if place > 0 {
            unit /= 10;
        } else {
            (rest, room, excess) = (rest * 10, room * 10, excess * 10);
        }
        place -= 1;
    }
    while rest + unit <= room && (rest + unit).abs_diff(excess) < rest.abs_diff(excess) {
        (digits, rest) = (digits - 1, rest + unit);
    }
    (digits, place - power)
}

/// An exponent, and the significands of the number and of the midpoints to the doubles below and above it.
fn neighbourhood(number: f64) -> (i32, [u64; 3]) {
    const HIDDEN: u64 = 1 << 52;
    let (fraction, biased) = (number.to_bits() % HIDDEN, (number.to_bits() >> 52) as i32);
    let significand = 4 * if biased == 0 { fraction } else { fraction + HIDDEN };
    // Below a power of two, doubles lie twice as close.
    let low = significand - if fraction == 0 { 1 } else { 2 };
    let shift = (significand + 2).leading_zeros();
    let exponent = biased.max(1) - 1_077 - shift.cast_signed();
    (exponent, [low, significand, significand + 2].map(|it| it << shift))
}

/// A power of ten that leaves 32 to 60 bits of a product behind the point. Where two do, the guess chooses as Redis does.
fn scale_for(exponent: i32) -> (Wide, i32) {
    let mut at = (-(exponent + 87) * 30_103 / 100_000 - POWER_MIN) / 8;
    loop {
        let scale = POWERS[at.unsigned_abs() as usize];
        match -(exponent + scale.exponent + 64) {
            ..32 => at -= 1,
            61.. => at += 1,
            _ => return (scale, POWER_MIN + 8 * at),
        }
    }
}
