//! Random changes to a valid input.

use fastrand::Rng;

/// Numbers at which sizes, offsets and floats overflow.
const NUMBERS: [&str; 14] = [
    "0",
    "-1",
    "255",
    "65536",
    "2147483647",
    "-2147483648",
    "4294967296",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
    "1e308",
    "1e-320",
    "inf",
    "nan",
];

/// One of `seeds`, changed in one to five places.
pub(crate) fn mutant(seeds: &[Vec<u8>], random: &mut Rng) -> Vec<u8> {
    let mut input = seeds[random.usize(..seeds.len())].clone();
    for _ in 0..random.u32(1..6) {
        mutate(&mut input, seeds, random);
    }
    input
}

fn mutate(input: &mut Vec<u8>, seeds: &[Vec<u8>], random: &mut Rng) {
    if input.is_empty() {
        input.push(random.u8(..));
    }
    let at = random.usize(..input.len());
    // Text is refused at its first stray byte, so most of its changes keep to its own words.
    let is_text = input.is_ascii() && input.iter().all(|&byte| byte != 0);
    match random.u32(..if is_text { 20 } else { 11 }) {
        0 => input[at] = random.u8(..),
        1 => input[at] ^= 1 << random.u32(..8),
        2 => input[at] = [0, 1, 0x7F, 0x80, 0xFF][random.usize(..5)],
        3 => input.truncate(at),
        4 => input.insert(at, random.u8(..)),
        5 => _ = input.remove(at),
        6 => {
            let end = (at + random.usize(..64)).min(input.len());
            let copy = input[at..end].to_vec();
            let to = random.usize(..=input.len());
            input.splice(to..to, copy);
        }
        7 => input.extend((0..random.usize(..64)).map(|_| random.u8(..))),
        8 => {
            let end = (at + (1 << random.u32(1..4))).min(input.len());
            input[at..end].fill([0, 0xFF][random.usize(..2)]);
        }
        9 | 11..15 => {
            let other = &seeds[random.usize(..seeds.len())];
            let word = run(other, random.usize(..=other.len()), u8::is_ascii_graphic);
            input.splice(run(input, at, u8::is_ascii_graphic), other[word].iter().copied());
        }
        _ => {
            let digits = run(input, at, u8::is_ascii_digit);
            input.splice(digits, NUMBERS[random.usize(..NUMBERS.len())].bytes());
        }
    }
}

/// The first run of such bytes that reaches beyond `at`; an empty range at the end if there is none.
fn run(bytes: &[u8], at: usize, is_wanted: fn(&u8) -> bool) -> std::ops::Range<usize> {
    let inside = at + bytes[at..].iter().take_while(|byte| !is_wanted(byte)).count();
    let before = bytes[..inside].iter().rev().take_while(|byte| is_wanted(byte)).count();
    inside - before..inside + bytes[inside..].iter().take_while(|byte| is_wanted(byte)).count()
}
