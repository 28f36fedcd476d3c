//! Parses and formats doubles exactly as Redis does.
//!
//! Replicas agree on scores because parsing, addition and multiplication are correctly rounded on every machine.

use sunstar_base::float::parse;
pub(crate) use sunstar_base::float::text;

use super::{number, work};

/// Parses a double as commands take it: no spaces, no NaN, and neither overflow nor underflow.
pub(crate) fn parse_strict(text: &[u8]) -> Option<f64> {
    work::charge_parsing(text);
    let number = parse(text)?;
    let mut digits = text.iter().take_while(|byte| !b"eEpP".contains(byte));
    let underflows = number == 0.0 && digits.any(|digit| (b'1'..=b'9').contains(digit));
    let overflows = number.is_infinite() && !number::is_infinite(text);
    (!underflows && !overflows).then_some(number)
}

/// Parses a range bound leniently, as Redis does: it may be empty, overflow, or begin with spaces.
pub(crate) fn parse_lenient(text: &[u8]) -> Option<f64> {
    work::charge_parsing(text);
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    if text.is_empty() { Some(0.0) } else { parse(text.trim_ascii_start()) }
}
