//! Doubles as text, with the same results on every machine.

mod grisu;

/// Reads a number in C's notation, without spaces around it. NaN is refused.
pub fn parse(text: &[u8]) -> Option<f64> {
    if let Some(whole) = crate::decimal::read(text) {
        #[expect(
            clippy::cast_precision_loss,
            reason = "rounds to the nearest double, as parsing does"
        )]
        return Some(whole as f64);
    }
    let text = str::from_utf8(text).ok()?;
    text.parse().ok().or_else(|| parse_hexadecimal(text)).filter(|number| !number.is_nan())
}

/// Parses a C hexadecimal float such as `0x1.8p3`, with up to 32 digits.
fn parse_hexadecimal(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let rest = unsigned.strip_prefix('0')?.strip_prefix(['x', 'X'])?;
    let (mantissa, exponent) = rest.split_once(['p', 'P']).unwrap_or((rest, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = Some([whole, fraction].concat()).filter(|digits| !digits.starts_with('+'))?;
    let shift = i32::try_from(4 * fraction.len()).ok()?;
    #[expect(clippy::cast_precision_loss, reason = "rounds to the nearest double")]
    let mantissa = u128::from_str_radix(&digits, 16).ok()? as f64;
    let number = libm::scalbn(mantissa, exponent.parse::<i32>().ok()?.checked_sub(shift)?);
    Some(if text.starts_with('-') { -number } else { number })
}

/// Returns the integer whose text is that of `number`, if there is one.
#[inline]
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    reason = "the way back shows any loss"
)]
pub fn as_whole(number: f64) -> Option<i64> {
    let whole = number as i64;
    ((whole as f64).to_bits() == number.to_bits() && whole.unsigned_abs() <= 1 << 62)
        .then_some(whole)
}

/// Formats `number` with the same digits and notation as Redis. The text parses back exactly.
pub fn text(number: f64) -> String {
    if number == 0.0 || !number.is_finite() {
        return number.to_string();
    }
    if let Some(whole) = as_whole(number) {
        return whole.to_string();
    }
    let (digits, last_place) = grisu::decimal_digits(number.abs());
    let (digits, last_place) = (digits.to_string(), last_place as isize);
    let sign = if number < 0.0 { "-" } else { "" };
    let exponent = last_place + digits.len().cast_signed() - 1;
    let zeros = |count: isize| "0".repeat(count.unsigned_abs());
    if !(-6..8).contains(&last_place) && exponent.abs() >= 4 {
        let (first, rest) = digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        format!("{sign}{first}{point}{rest}e{exponent:+}")
    } else if last_place >= 0 {
        format!("{sign}{digits}{}", zeros(last_place))
    } else if exponent < 0 {
        format!("{sign}0.{}{digits}", zeros(exponent + 1))
    } else {
        let (whole, fraction) = digits.split_at(exponent.unsigned_abs() + 1);
        format!("{sign}{whole}.{fraction}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_matches_redis() {
        let texts = "-4516.5999999999995 5388.4000000000005 99999999999999990000000 1e+21 1.5e+300 \
            0.30000000000000004 0.000012 1e-7 0.0012345678901234567 1.2345678901e-4 -2.5 5e-324 1.7976931348623157e+308";
        for wanted in texts.split(' ') {
            assert_eq!(text(wanted.parse().expect("a number")), wanted);
        }
    }

    #[test]
    fn formatting_round_trips() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            for number in [f64::from_bits(rng.u64(..)), rng.f64() * 10_f64.powi(rng.i32(-9..25))] {
                let back = parse(text(number).as_bytes());
                assert_eq!(back, Some(number).filter(|it| !it.is_nan()));
            }
        }
    }
}
