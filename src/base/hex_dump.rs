//! The hex dump format of the fixtures in `schema/*.hex`: an offset and sixteen bytes per line, omitting all-zero lines.

use std::fmt::Write as _;

const BYTES_PER_ROW: usize = 16;

/// Formats `bytes` as a hex dump.
pub fn of(bytes: &[u8]) -> String {
    let rows = bytes.chunks(BYTES_PER_ROW).enumerate();
    let mut text = String::new();
    for (line, row) in rows.filter(|(_, row)| row.iter().any(|&byte| byte != 0)) {
        write!(text, "{:06x} ", line * BYTES_PER_ROW).expect("a string takes everything");
        for byte in row {
            write!(text, " {byte:02x}").expect("a string takes everything");
        }
        text.push('\n');
    }
    text
}

/// Parses a hex dump into `length` bytes.
///
/// # Panics
/// If the dump is malformed or longer than `length`.
pub fn bytes(text: &str, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let number = |word| usize::from_str_radix(word, 16).expect("a hexadecimal number");
        let start = words.next().map(number).expect("an offset");
        for (at, word) in (start..).zip(words) {
            bytes[at] = u8::from_str_radix(word, 16).expect("a byte");
        }
    }
    bytes
}
