//! Integers in decimal text, written and read without an allocation.

/// The canonical decimal text of an integer.
#[derive(Clone, Copy, Debug)]
pub struct Decimal {
    /// The buffer for the sign and digits, filled from the end.
    text: [u8; Self::LENGTH_MAX],
    /// The offset in `text` of the sign or first digit.
    start: usize,
}

impl Decimal {
    /// The maximum length of an `i64` in decimal: a sign and 19 digits.
    const LENGTH_MAX: usize = 20;

    /// Formats `number` in decimal.
    #[must_use]
    pub fn new(number: i64) -> Self {
        let mut decimal = Self { text: [0; Self::LENGTH_MAX], start: Self::LENGTH_MAX };
        let mut rest = number.unsigned_abs();
        loop {
            decimal.prepend(b'0' + u8::try_from(rest % 10).expect("one digit"));
            rest /= 10;
            if rest == 0 {
                break;
            }
        }
        if number < 0 {
            decimal.prepend(b'-');
        }
        decimal
    }

    const fn prepend(&mut self, byte: u8) {
        self.start -= 1;
        self.text[self.start] = byte;
    }

    /// Returns the decimal text as bytes.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.text[self.start..]
    }
}

/// The number of decimal digits that can never overflow an `i64`.
const SAFE_I64_DIGITS: usize = 18;

/// Parses a canonical decimal integer as Redis does: an optional minus sign, then digits without leading zeros.
#[inline]
pub fn read(text: &[u8]) -> Option<i64> {
    let (digits, negative) = match text {
        [b'-', digits @ ..] => (digits, true),
        digits => (digits, false),
    };
    match digits {
        [b'1'..=b'9', ..] if digits.len() <= SAFE_I64_DIGITS => {}
        [b'1'..=b'9', ..] => return parse_with_overflow_check(text),
        _ => return (text == b"0").then_some(0),
    }
    let number = digits.iter().try_fold(0_i64, |number, digit| {
        let digit = digit.wrapping_sub(b'0');
        (digit < 10).then(|| number.wrapping_mul(10).wrapping_add(digit.into()))
    })?;
    Some(if negative { -number } else { number })
}

#[cold]
fn parse_with_overflow_check(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip() {
        let mut random = fastrand::Rng::with_seed(1);
        let random = (0..1_000).map(|_| random.i64(..) >> random.u32(0..63));
        for number in random.chain([0, 7, -7, 10, i64::MAX, i64::MIN, 999_999_999_999_999_999]) {
            let decimal = Decimal::new(number);
            assert_eq!(decimal.as_slice(), number.to_string().as_bytes());
            assert_eq!(read(decimal.as_slice()), Some(number));
        }
    }

    #[test]
    fn non_canonical_text_is_rejected() {
        let malformed = [&b""[..], b"-", b"+1", b"-0", b"00", b"01", b" 1", b"1 ", b"0x1", b"\xff"];
        let too_large: [&[u8]; 2] = [b"9223372036854775808", b"99999999999999999999"];
        for bad in malformed.into_iter().chain(too_large) {
            assert_eq!(read(bad), None, "{bad:?}");
        }
    }
}
