//! Reads, prints and converts numbers as C does on x86-64, without the C library.
//!
//! The sign and payload of a NaN depend on the processor, so nothing here shows them.
#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "these are the casts of C"
)]

use sunstar_base::decimal::{self, Decimal};
use sunstar_base::float;

use crate::binding::Value;

pub(crate) const SIGNIFICANT_DIGITS: usize = 14;

/// The length limit of a numeral in bytes. Must match `vm/callbacks.h`.
const NUMERAL_BYTES_MAX: usize = 1024;

const TWO_TO_63: f64 = (1_u64 << 63) as f64;

pub(crate) const fn as_number(value: Value) -> Option<f64> {
    if let Value::Number(number) = value { Some(number) } else { None }
}

pub(crate) const fn count_to_f64(count: usize) -> f64 {
    count as f64
}

pub(crate) const fn count_to_value<'v>(count: usize) -> Value<'v> {
    Value::Number(count as f64)
}

/// Converts an integer to a Lua number, rounding beyond 2^53.
pub(crate) const fn integer_to_value<'v>(number: i64) -> Value<'v> {
    Value::Number(number as f64)
}

/// Returns the largest key, if all keys are positive integers.
pub(crate) fn max_array_index(entries: &[(Value, Value)]) -> Option<usize> {
    entries.iter().try_fold(0, |last, &(key, _)| match exact_integer(as_number(key)?)? {
        index @ 1..=0x7fff_ffff => Some(last.max(index as usize)),
        _ => None,
    })
}

pub(crate) fn to_i64(number: f64) -> i64 {
    if number.abs() < TWO_TO_63 { number as i64 } else { i64::MIN }
}

pub(crate) fn to_u64(number: f64) -> u64 {
    match number {
        _ if number >= 2.0 * TWO_TO_63 => 0,
        TWO_TO_63.. => number as u64,
        _ => to_i64(number) as u64,
    }
}

pub(crate) fn exact_integer(number: f64) -> Option<i64> {
    (to_i64(number) as f64 - number == 0.0).then(|| to_i64(number))
}

pub(crate) const fn to_canonical_f64_bits(number: f64) -> u64 {
    if number.is_nan() { 0x7ff8 << 48 } else { number.to_bits() }
}

pub(crate) const fn to_f32_bits(number: f64) -> u32 {
    if number.is_nan() { 0x7fc0 << 16 } else { (number as f32).to_bits() }
}

/// Returns the value of the integer in the low `size` bytes of `bits`. `size` is at least 1.
pub(crate) fn from_integer_bits(bits: u64, size: usize, is_signed: bool) -> f64 {
    let unused = 64 - 8 * size.min(8);
    if is_signed { ((bits << unused).cast_signed() >> unused) as f64 } else { bits as f64 }
}

/// Decodes the last eight of `bytes` as a big-endian integer.
pub(crate) fn read_big_endian<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    bytes.into_iter().fold(0, |bits, &byte| bits << 8 | u64::from(byte))
}

/// Computes a power. For a negative integer exponent, divides by the exact positive power, so that `10^-5 == 1e-5`.
pub(crate) fn pow(base: f64, exponent: f64) -> f64 {
    if exponent < 0.0 && exact_integer(exponent).and(exact_integer(base)).is_some() {
        let power = libm::pow(base, -exponent);
        if power.abs() < (1_u64 << f64::MANTISSA_DIGITS) as f64 {
            return 1.0 / power;
        }
    }
    libm::pow(base, exponent)
}

/// Formats a double as Redis does in a reply.
pub(crate) fn format_for_reply(number: f64) -> String {
    if number.is_nan() { "nan".into() } else { float::text(number) }
}

/// Formats `number` as Lua does, and passes the text to `visit`.
pub(crate) fn with_number_text<T>(number: f64, visit: impl FnOnce(&[u8]) -> T) -> T {
    match format_small_integer(number) {
        Some(digits) => visit(digits.as_slice()),
        None => visit(format_general(number, SIGNIFICANT_DIGITS).as_bytes()),
    }
}

/// Returns the text of an integer that Lua and Redis print alike.
pub(crate) fn format_small_integer(number: f64) -> Option<Decimal> {
    is_small_integer(number).then(|| Decimal::new(to_i64(number)))
}

/// Formats `number` like C's `%.{precision}g`.
pub(crate) fn format_general(number: f64, precision: usize) -> String {
    if number.is_nan() {
        return "nan".into();
    }
    if precision >= SIGNIFICANT_DIGITS && is_small_integer(number) {
        return to_i64(number).to_string();
    }
    let mut text = format_keeping_zeros(number, precision);
    if text.contains('.') {
        let end = text.find('e').unwrap_or(text.len());
        text.drain(text[..end].trim_end_matches('0').trim_end_matches('.').len()..end);
    }
    text
}

/// Formats `number` like C's `%.{precision}g`, but keeps trailing zeros.
pub(crate) fn format_keeping_zeros(number: f64, precision: usize) -> String {
    let decimals = precision.saturating_sub(1);
    let (text, exponent) = format_scientific(number, decimals);
    match decimals.checked_add_signed(-exponent) {
        Some(decimals) if exponent >= -4 => format!("{number:.decimals$}"),
        _ => text,
    }
}

/// Formats a number like C's `%.{decimals}e`, and also returns the exponent.
pub(crate) fn format_scientific(number: f64, decimals: usize) -> (String, isize) {
    let text = format!("{number:.decimals$e}");
    let Some((mantissa, exponent)) = text.split_once('e') else { return (text, 0) };
    let exponent = exponent.parse().expect("written just now");
    (format!("{mantissa}e{exponent:+03}"), exponent)
}

/// Returns the metered cost of formatting a number with up to 17 digits.
pub(crate) fn format_cost(number: f64) -> usize {
    if is_small_integer(number) { 15 } else { 200 }
}

/// Returns the metered cost of parsing a numeral of `size` bytes. Long numerals may need arbitrary precision.
pub(crate) const fn numeral_parsing_cost(size: usize) -> usize {
    size + if size > 20 { 2000 } else { 12 }
}

fn is_small_integer(number: f64) -> bool {
    number.abs() < 1e14 && (to_i64(number) as f64).to_bits() == number.to_bits()
}

/// C's `strtod`: the number that `text` begins with, and where it ends.
pub(crate) fn strtod(text: &[u8]) -> Option<(f64, usize)> {
    let text = &text[..text.len().min(NUMERAL_BYTES_MAX)];
    if text.len() <= SIGNIFICANT_DIGITS
        && let Some(integer) = decimal::read(text)
    {
        return Some((integer as f64, text.len()));
    }
    let start = text.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    let digits = start + usize::from(matches!(text[start], b'+' | b'-'));
    let rest = &text[digits..];
    let word = |word: &str| {
        rest.get(..word.len())?.eq_ignore_ascii_case(word.as_bytes()).then_some(word.len())
    };
    if let Some(size) = word("nan") {
        return Some((f64::NAN, digits + size));
    }
    let size = word("0x")
        .and_then(|prefix| Some(prefix + numeral_len(&rest[prefix..], 16, b'p')?))
        .or_else(|| numeral_len(rest, 10, b'e'))
        .or_else(|| word("infinity").or_else(|| word("inf")))?;
    Some((float::parse(&text[start..digits + size])?, digits + size))
}

fn numeral_len(text: &[u8], radix: u32, exponent_mark: u8) -> Option<usize> {
    let skip = |from: usize, radix| {
        from + text[from..].iter().take_while(|&&byte| char::from(byte).is_digit(radix)).count()
    };
    let point = skip(0, radix);
    let end = if text.get(point) == Some(&b'.') { skip(point + 1, radix) } else { point };
    if point == 0 && end <= 1 {
        return None;
    }
    if text.get(end).map(u8::to_ascii_lowercase) != Some(exponent_mark) {
        return Some(end);
    }
    let exponent = end + 1 + usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
    Some(Some(skip(exponent, 10)).filter(|&after| after > exponent).unwrap_or(end))
}
