//! Inspects raw replies. It uses the testbed's parser, because the server's is under test.

use sunstar_testbed::resp::Reply;

/// The values in an array, set or map; none in any other reply.
pub(crate) fn elements(reply: &[u8]) -> Vec<&[u8]> {
    let Some(b'*' | b'~' | b'%') = reply.first() else { return Vec::new() };
    let mut rest = &reply[head(reply).len() + 2..];
    let next = || {
        let before = rest;
        Reply::read(&mut rest, &mut Vec::new()).ok()?;
        Some(&before[..before.len() - rest.len()])
    };
    std::iter::from_fn(next).collect()
}

/// The first line: a reply's type with its length or its text.
pub(crate) fn head(reply: &[u8]) -> &[u8] {
    reply.split(|&byte| byte == b'\r').next().unwrap_or_default()
}

/// The content of a bulk string.
pub(crate) fn bulk(reply: &[u8]) -> Option<&[u8]> {
    let length = number(head(reply).strip_prefix(b"$")?)?;
    reply[head(reply).len() + 2..].get(..length)
}

pub(crate) fn integer(reply: &[u8]) -> Option<i64> {
    number(head(reply).strip_prefix(b":")?)
}

pub(crate) fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Whether both are arrays, or both sets, of the same values in any order.
pub(crate) fn are_permutations(one: &[u8], other: &[u8]) -> bool {
    let sorted = |reply| {
        let mut values = elements(reply);
        values.sort_unstable();
        values
    };
    matches!(one[0], b'*' | b'~') && head(one) == head(other) && sorted(one) == sorted(other)
}

/// The reply that a test writes as words: `*2 :1 key` is an array of an integer and a bulk string.
#[cfg(test)]
pub(crate) fn of(words: &str) -> Vec<u8> {
    let line = |word: &str| match word.as_bytes() {
        [b'*' | b'~' | b'%' | b':' | b'+' | b'-' | b'$' | b',', ..] => {
            format!("{}\r\n", word.replace('·', " "))
        }
        _ => format!("${}\r\n{}\r\n", word.trim_matches('"').len(), word.trim_matches('"')),
    };
    words
        .split([' ', '\n'])
        .filter(|word| !word.is_empty())
        .map(line)
        .collect::<String>()
        .into_bytes()
}
