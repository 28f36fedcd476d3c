//! Parses integers and decimals by the rules of Redis.

use sunstar_base::decimal;

use super::work;

/// Parses an integer of 64 bits, without a plus sign or leading zeros.
#[inline]
pub(crate) fn to_i64(text: &[u8]) -> Option<i64> {
    work::charge_parsing(text);
    decimal::read(text)
}

/// Parses an integer like [`to_i64`], and refuses negative ones.
pub(crate) fn parse_u64(text: &[u8]) -> Option<u64> {
    to_i64(text).and_then(|number| u64::try_from(number).ok())
}

/// Returns whether a text is what Redis reads as an infinite number.
pub(crate) fn is_infinite(text: &[u8]) -> bool {
    let text = text.strip_prefix(b"-").or(text.strip_prefix(b"+")).unwrap_or(text);
    text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity")
}

/// The number of fractional digits in a `Decimal`.
const FRACTION_DIGITS: i64 = 17;

const FIXED_POINT_ONE: i128 = 10_i128.pow(17);

/// The exclusive limit on a decimal's magnitude, in fixed-point representation.
const MAGNITUDE_LIMIT: i128 = 10_i128.pow(38);

/// A fixed-point decimal with 17 fractional digits, below 10²¹ in magnitude. Unlike binary floating point, it is exact
/// and identical on every machine.
///
/// Redis computes with long doubles and also prints 17 fractional digits, so 0.1 + 0.2 gives the same result. Redis
/// accepts larger numbers, at lower precision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Decimal(i128);

impl Decimal {
    /// Parses digits with an optional sign, point and exponent. Rounds to 17 fractional digits, ties to even.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        work::charge_parsing(text);
        let text = std::str::from_utf8(text).ok()?;
        let negative = text.starts_with('-');
        let text = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = match text.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
            None => (text, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        let fraction_len = i64::try_from(fraction.len()).ok()?;
        let shift = i64::from(exponent) - fraction_len + FRACTION_DIGITS;
        let units = times_power_of_ten(digits.trim_start_matches('0').as_bytes(), shift)?;
        Some(Self(if negative { -units } else { units }))
    }

    /// Adds two decimals; `None` if the sum is out of range.
    pub(crate) fn checked_add(self, other: Self) -> Option<Self> {
        Self::from_fixed_point(self.0.checked_add(other.0)?)
    }

    /// Returns the fixed-point representation, in units of 10⁻¹⁷.
    pub(crate) const fn to_fixed_point(self) -> i128 {
        self.0
    }

    /// Creates a decimal from units of 10⁻¹⁷; `None` if it is out of range.
    pub(crate) fn from_fixed_point(units: i128) -> Option<Self> {
        (units.unsigned_abs() < MAGNITUDE_LIMIT.unsigned_abs()).then_some(Self(units))
    }

    /// Returns the decimal as text, without an exponent and without trailing zeros.
    pub(crate) fn text(self) -> String {
        let sign = if self.0 < 0 { "-" } else { "" };
        let (whole, fraction) = (self.0.abs() / FIXED_POINT_ONE, self.0.abs() % FIXED_POINT_ONE);
        let fraction = format!("{fraction:017}");
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        format!("{sign}{whole}{point}{fraction}")
    }
}

/// Returns `digits` times ten to the power of `shift`, rounded. `digits` must have no leading zeros.
fn times_power_of_ten(digits: &[u8], shift: i64) -> Option<i128> {
    let length = i64::try_from(digits.len()).ok()?;
    let number = |digits: &[u8]| {
        digits.iter().fold(0_i128, |number, digit| number * 10 + i128::from(digit - b'0'))
    };
    if digits.is_empty() || length + shift < 0 {
        return Some(0);
    }
    if length + shift > 38 {
        return None;
    }
    if shift >= 0 {
        let units = number(digits).checked_mul(10_i128.pow(u32::try_from(shift).ok()?))?;
        return (units < MAGNITUDE_LIMIT).then_some(units);
    }
    let (kept, cut) = digits.split_at(usize::try_from(length + shift).ok()?);
    let units = number(kept);
    let half = match cut[0].cmp(&b'5') {
        std::cmp::Ordering::Equal if cut[1..].iter().all(|&digit| digit == b'0') => units % 2 == 1,
        order => order.is_ge(),
    };
    let units = units + i128::from(half);
    (units < MAGNITUDE_LIMIT).then_some(units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_integers_parse() {
        for good in ["0", "-1", "10", "9223372036854775807", "-9223372036854775808"] {
            assert_eq!(to_i64(good.as_bytes()), good.parse().ok(), "{good}");
        }
        let bad = ["", "-", "+1", "01", "-0", " 1", "1 ", "1.0", "9223372036854775808", "0x1", "é"];
        assert!(bad.iter().all(|text| to_i64(text.as_bytes()).is_none()));
    }

    #[test]
    fn decimals_are_exact() {
        let sum = |a: &str, b: &str| {
            let (a, b) = (Decimal::parse(a.as_bytes())?, Decimal::parse(b.as_bytes())?);
            a.checked_add(b).map(Decimal::text)
        };
        let sums = [
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("0.1", "0.2", "0.3"),
            ("3", "-5", "-2"),
            ("-0.5", "0.5", "0"),
            ("-.5", "1.", "0.5"),
            ("1e-17", "0", "0.00000000000000001"),
            ("5e-18", "0", "0"),
            ("15e-18", "0", "0.00000000000000002"),
            ("5000001e-24", "0", "0.00000000000000001"),
            ("1e-400", "0", "0"),
            ("999999999999999999999", "0", "999999999999999999999"),
        ];
        for (a, b, expected) in sums {
            assert_eq!(sum(a, b).as_deref(), Some(expected), "{a} + {b}");
        }
        assert_eq!(sum("999999999999999999999", "1"), None);
        for bad in ["", ".", "e5", "1e", "1e5.0", "abc", "1 ", "--1", "inf", "nan", "1e21", "0x1"] {
            assert_eq!(Decimal::parse(bad.as_bytes()), None, "{bad}");
        }
    }
}
