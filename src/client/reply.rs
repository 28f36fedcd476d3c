//! What a call is told, read.

/// A value in RESP3, as far as calls are told any: see `schema/values.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A short text.
    Simple(String),
    /// An error: a code, and words for people.
    Error(String),
    /// A number.
    Integer(i64),
    /// Bytes, or a floating-point number as text.
    Bulk(Vec<u8>),
    /// Nothing.
    Null,
    /// Values in order, or the members of a set.
    Array(Vec<Self>),
    /// Pairs in order.
    Map(Vec<(Self, Self)>),
}

/// How deep values may lie within others.
const DEPTH_MAX: usize = 16;

impl Reply {
    /// Reads a value that is all of `bytes`; `None` if they are none.
    pub fn read(mut bytes: &[u8]) -> Option<Self> {
        let reply = Self::take(&mut bytes, DEPTH_MAX)?;
        bytes.is_empty().then_some(reply)
    }

    fn take(bytes: &mut &[u8], depth: usize) -> Option<Self> {
        let depth = depth.checked_sub(1)?;
        let line = take_line(bytes)?;
        let (kind, text) = line.split_first()?;
        let count = || std::str::from_utf8(text).ok()?.parse::<usize>().ok();
        let words = || String::from_utf8_lossy(text).into_owned();
        Some(match kind {
            b'+' => Self::Simple(words()),
            b'-' => Self::Error(words()),
            b':' => Self::Integer(words().parse().ok()?),
            b',' => Self::Bulk(text.to_vec()),
            b'_' => Self::Null,
            b'*' if text == b"-1" => Self::Null,
            b'$' => {
                let (content, rest) = bytes.split_at_checked(count()?)?;
                *bytes = rest.strip_prefix(b"\r\n")?;
                Self::Bulk(content.to_vec())
            }
            b'*' | b'~' => {
                let values = (0..count()?).map(|_| Self::take(bytes, depth));
                Self::Array(values.collect::<Option<_>>()?)
            }
            b'%' => {
                let pairs = (0..count()?)
                    .map(|_| Some((Self::take(bytes, depth)?, Self::take(bytes, depth)?)));
                Self::Map(pairs.collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }
}

/// What stands before the next line end.
fn take_line<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let (line, rest) = bytes.split_at(end);
    *bytes = &rest[2..];
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_and_parts_of_them_are_none() {
        let bytes = b"*3\r\n:-1\r\n%1\r\n+a\r\n$3\r\n\r\nb\r\n*2\r\n_\r\n-ERR no\r\n";
        let map = Reply::Map(vec![(Reply::Simple("a".into()), Reply::Bulk(b"\r\nb".to_vec()))]);
        let last = Reply::Array(vec![Reply::Null, Reply::Error("ERR no".into())]);
        let reply = Reply::Array(vec![Reply::Integer(-1), map, last]);
        assert_eq!(Reply::read(bytes), Some(reply));
        assert!((0..bytes.len()).all(|cut| Reply::read(&bytes[..cut]).is_none()));
        assert_eq!(Reply::read(b"*99999999999\r\n"), None);
        assert_eq!(Reply::read(&b"*1\r\n".repeat(100)), None);
    }
}
