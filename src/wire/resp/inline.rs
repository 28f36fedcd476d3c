//! Parses inline commands, as people type them: `SET greeting "hello world"`.

use std::ops::Range;

/// Splits `line` into words, unquoted into `text`, like Redis' `sdssplitargs`. Returns whether its quotes are balanced.
pub(super) fn split_line(line: &[u8], text: &mut Vec<u8>, words: &mut Vec<Range<usize>>) -> bool {
    let mut rest = line;
    loop {
        let blanks = rest.iter().take_while(|byte| is_space(**byte)).count();
        rest = &rest[blanks..];
        if rest.is_empty() {
            return true;
        }
        let start = text.len();
        let Some(after) = parse_word(rest, text) else { return false };
        words.push(start..text.len());
        rest = after;
    }
}

/// Appends the first word of `rest` to `text`, and returns the remaining input.
fn parse_word<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        match *rest {
            [] => return Some(rest),
            [byte, ..] if is_space(byte) || byte == 0 => return Some(&rest[1..]),
            [b'"', ..] => return check_after_quote(parse_double_quoted(&rest[1..], text)?),
            [b'\'', ..] => return check_after_quote(parse_single_quoted(&rest[1..], text)?),
            [byte, ..] => {
                text.push(byte);
                rest = &rest[1..];
            }
        }
    }
}

/// Checks that a closing quote is followed by a space or the end of the line.
fn check_after_quote(rest: &[u8]) -> Option<&[u8]> {
    rest.first().is_none_or(|&byte| is_space(byte)).then_some(rest)
}

fn parse_double_quoted<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match *rest {
            [] => return None,
            [b'"', ..] => return Some(&rest[1..]),
            [b'\\', b'x', high, low, ..]
                if let Ok(&[byte]) = base16ct::mixed::decode([high, low], &mut [0]) =>
            {
                text.push(byte);
                &rest[4..]
            }
            [b'\\', escaped, ..] => {
                text.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => other,
                });
                &rest[2..]
            }
            [byte, ..] => {
                text.push(byte);
                &rest[1..]
            }
        };
    }
}

fn parse_single_quoted<'a>(mut rest: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        rest = match *rest {
            [] => return None,
            [b'\'', ..] => return Some(&rest[1..]),
            [b'\\', b'\'', ..] => {
                text.push(b'\'');
                &rest[2..]
            }
            [byte, ..] => {
                text.push(byte);
                &rest[1..]
            }
        };
    }
}

/// As C's `isspace`.
const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)
}
