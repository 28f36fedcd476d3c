//! Fuzzes the parsers of numbers, names and glob patterns.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use sunstar::base::{GroupId, Incarnation, NodeId, decimal, float, glob, slot_runs};
use sunstar::peering::PeerIncarnationTable;

/// Checks that any parsed value round-trips through printing.
pub(super) fn numbers(input: &[u8]) {
    let of_bits = input.first_chunk().map(|bits| f64::from_le_bytes(*bits));
    for number in float::parse(input).into_iter().chain(of_bits.filter(|it| !it.is_nan())) {
        let text = float::text(number);
        let parsed = float::parse(text.as_bytes());
        assert_eq!(parsed.map(f64::to_bits), Some(number.to_bits()), "{text}");
    }
    let text = String::from_utf8_lossy(input);
    let canonical = text.parse::<i64>().ok().filter(|number| number.to_string() == text);
    assert_eq!(decimal::read(input), canonical);
    reads_back::<NodeId>(&text);
    reads_back::<GroupId>(&text);
    reads_back::<Incarnation>(&text);
    if let Ok(runs) = slot_runs::parse(&text) {
        assert!(slot_runs::count(&runs) > 0);
        assert_eq!(slot_runs::parse(&slot_runs::format(&runs)), Ok(runs));
    }
    if let Some(noted) = PeerIncarnationTable::parse(&text).map(|it| it.to_string()) {
        assert_eq!(PeerIncarnationTable::parse(&noted).map(|it| it.to_string()), Some(noted));
    }
}

fn reads_back<T: FromStr + Display + Debug + PartialEq>(text: &str) {
    if let Ok(value) = text.parse::<T>() {
        assert_eq!(value.to_string().parse::<T>().ok(), Some(value));
    }
}

pub(super) fn number_seeds() -> Vec<Vec<u8>> {
    super::texts(&[
        "-9223372036854775808",
        "1.7976931348623157e308",
        "-0.000012345e-310",
        "0x1.8p3",
        "-infinity",
        "n12",
        "g3",
        "00c0ffee00c0ffee",
        "0-99, 200,16383",
        "n2 00c0ffee00c0ffee 0\nn3 000000000000000b 7\n",
    ])
}

/// Compares the glob matcher with an exhaustive one. A line feed separates the pattern from the text.
pub(super) fn pattern(input: &[u8]) {
    let mut parts = input[..input.len().min(1_024)].splitn(2, |&byte| byte == b'\n');
    let (pattern, text) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    assert_eq!(glob::matches(pattern, text), matches_plainly(pattern, text));
}

fn matches_plainly(mut pattern: &[u8], text: &[u8]) -> bool {
    // Whether the pattern so far fits the text up to each position.
    let mut fits = vec![false; text.len() + 1];
    fits[0] = true;
    while fits.contains(&true) {
        let mut members = [false; 256];
        pattern = match pattern {
            [] => break,
            [b'*', rest @ ..] => {
                let first = fits.iter().position(|&fits| fits).expect("the loop's condition");
                fits[first..].fill(true);
                pattern = rest;
                continue;
            }
            [b'?', rest @ ..] => {
                members.fill(true);
                rest
            }
            [b'[', b'^', rest @ ..] => {
                members.fill(true);
                read_set(rest, &mut members, false)
            }
            [b'[', rest @ ..] => read_set(rest, &mut members, true),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                members[usize::from(*byte)] = true;
                rest
            }
        };
        for (at, &byte) in text.iter().enumerate().rev() {
            fits[at + 1] = fits[at] && members[usize::from(byte)];
        }
        fits[0] = false;
    }
    fits[text.len()]
}

/// Gives the members of a set this mark, and returns what follows it.
fn read_set<'a>(mut set: &'a [u8], members: &mut [bool; 256], mark: bool) -> &'a [u8] {
    loop {
        let (first, last, rest) = match set {
            [] => return set,
            [b']', rest @ ..] => return rest,
            [b'\\', byte, rest @ ..] => (byte, byte, rest),
            [first, b'-', last, rest @ ..] => (first.min(last), first.max(last), rest),
            [byte, rest @ ..] => (byte, byte, rest),
        };
        members[usize::from(*first)..=usize::from(*last)].fill(mark);
        set = rest;
    }
}

pub(super) fn pattern_seeds() -> Vec<Vec<u8>> {
    // Long repetitions take the matcher off its plain path.
    let (run, short) = ("a".repeat(200), "a".repeat(20));
    super::texts(&[
        "h?l*o[a-c][^x]\\*\nhelllobz*",
        "*[\\]b-a]*?*\nxx]yy",
        &format!("*{short}b*c\n{run}bc"),
        &format!("*{short}?[ab]b*\n{run}b"),
    ])
}
