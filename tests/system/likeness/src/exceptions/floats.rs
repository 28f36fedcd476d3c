//! `INCRBYFLOAT`: the node adds decimals with 17 places, below 10²¹. Redis adds long doubles.

use super::Case;
use crate::reply::{bulk, number};

const LIMIT: f64 = 1e21;
const PLACES: usize = 17;

/// The probe is the value before the command.
pub(super) fn differ_as_decimals(case: &Case<'_>) -> bool {
    let ([_, _, increment], [held]) = (case.line, &case.probes[..]) else { return false };
    let terms = [bulk(held).unwrap_or(b"0"), increment];
    let magnitude = |text: &[u8]| number::<f64>(text).map_or(0.0, f64::abs);
    match (case.ours, bulk(case.theirs)) {
        (b"-ERR value is not a valid float\r\n", _) => terms.iter().any(|term| {
            // `inf` is excluded, because both servers parse it.
            let is_large = magnitude(term) >= LIMIT && term.iter().any(u8::is_ascii_digit);
            is_large || term.to_ascii_lowercase().windows(2).any(|pair| pair == b"0x")
        }),
        (b"-ERR increment would produce NaN or Infinity\r\n", Some(sum)) => magnitude(sum) >= LIMIT,
        (ours, Some(theirs)) => {
            let sums = bulk(ours).and_then(units).zip(units(theirs));
            // A long double has 64 bits. Each term is rounded, then the sum, and then its last place.
            #[expect(clippy::cast_possible_truncation, reason = "it is an upper bound")]
            let error =
                ((magnitude(terms[0]) + magnitude(terms[1])) * 1e17 / 2_f64.powi(63)) as i128;
            sums.is_some_and(|(ours, theirs)| {
                ours != theirs && ours.abs_diff(theirs) <= error.unsigned_abs() + 1
            })
        }
        _ => false,
    }
}

/// A decimal without an exponent, in units of its 17th place.
fn units(text: &[u8]) -> Option<i128> {
    let text = std::str::from_utf8(text).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    format!("{whole}{fraction:0<PLACES$}").parse().ok().filter(|_| fraction.len() <= PLACES)
}
