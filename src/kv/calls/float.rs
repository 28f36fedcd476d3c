//! Doubles as Redis reads and prints them.
//!
//! Replicas agree on scores because parsing, addition and multiplication are correctly rounded on every machine.

use super::number;

/// A number as commands take it: no spaces, no NaN, and neither overflow nor underflow.
pub(super) fn read(text: &[u8]) -> Option<f64> {
    let number = parse(text)?;
    let mut digits = text.iter().take_while(|byte| !b"eEpP".contains(byte));
    let underflows = number == 0.0 && digits.any(|digit| (b'1'..=b'9').contains(digit));
    let overflows = number.is_infinite() && !number::is_infinite(text);
    (!underflows && !overflows).then_some(number)
}

/// The end of a range, which Redis checks less: it may be empty, out of range, or begin with spaces.
pub(super) fn read_leniently(text: &[u8]) -> Option<f64> {
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    if text.is_empty() { Some(0.0) } else { parse(text.trim_ascii_start()) }
}

fn parse(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    text.parse().ok().or_else(|| parse_hexadecimal(text)).filter(|number| !number.is_nan())
}

/// C's notation, such as `0x1.8p3`, with up to 32 digits.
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

/// The shortest text that reads back as the number, with an exponent where Redis uses one.
pub(super) fn text(number: f64) -> String {
    const INTEGER_MAX: f64 = 4_611_686_018_427_387_904.0;
    if number == 0.0 || !number.is_finite() {
        return number.to_string();
    }
    if number.fract() == 0.0 && number.abs() <= INTEGER_MAX {
        #[expect(clippy::cast_possible_truncation, reason = "a whole number within range")]
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: isize = exponent.parse().expect("written just now");
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count().cast_signed();
    let last_place = exponent + 1 - digits;
    if (-6..8).contains(&last_place) || exponent.abs() < 4 {
        number.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}
