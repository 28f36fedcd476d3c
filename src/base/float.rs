//! Doubles as text, with the same results on every machine.

/// Reads a number in C's notation, without spaces around it. NaN is refused.
pub fn parse(text: &[u8]) -> Option<f64> {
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
pub fn text(number: f64) -> String {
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
