//! Integers in decimal text, written and read without an allocation.

/// An integer in its one decimal form.
#[derive(Clone, Copy, Debug)]
pub struct Decimal {
    /// Filled from the end.
    text: [u8; Self::LENGTH_MAX],
    /// Where the text begins.
    start: usize,
}

impl Decimal {
    /// A sign and 19 digits.
    const LENGTH_MAX: usize = 20;

    /// The text of `number`.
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

    /// The text.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.text[self.start..]
    }
}

/// Digits that cannot lead out of 64 bits.
const SAFE_DIGITS: usize = 18;

/// Reads an integer in its one decimal form: a minus sign perhaps, no leading zeros, nothing else. That is how
/// Redis reads them.
#[inline]
pub fn read(text: &[u8]) -> Option<i64> {
    let (digits, negative) = match text {
        [b'-', digits @ ..] => (digits, true),
        digits => (digits, false),
    };
    match digits {
        [b'1'..=b'9', ..] if digits.len() <= SAFE_DIGITS => {}
        [b'1'..=b'9', ..] => return read_long(text),
        _ => return (text == b"0").then_some(0),
    }
    let number = digits.iter().try_fold(0_i64, |number, digit| {
        let digit = digit.wrapping_sub(b'0');
        (digit < 10).then(|| number.wrapping_mul(10).wrapping_add(digit.into()))
    })?;
    Some(if negative { -number } else { number })
}

#[cold]
fn read_long(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_they_are_written() {
        let mut random = fastrand::Rng::with_seed(1);
        let random = (0..1_000).map(|_| random.i64(..) >> random.u32(0..63));
        for number in random.chain([0, 7, -7, 10, i64::MAX, i64::MIN, 999_999_999_999_999_999]) {
            let decimal = Decimal::new(number);
            assert_eq!(decimal.as_slice(), number.to_string().as_bytes());
            assert_eq!(read(decimal.as_slice()), Some(number));
        }
    }

    #[test]
    fn another_form_is_no_number() {
        for bad in [
            &b""[..],
            b"-",
            b"+1",
            b"-0",
            b"00",
            b"01",
            b" 1",
            b"1 ",
            b"0x1",
            b"\xff",
            b"9223372036854775808",
            b"99999999999999999999",
        ] {
            assert_eq!(read(bad), None, "{bad:?}");
        }
    }
}
