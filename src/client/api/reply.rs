//! Parsed replies to Redis commands.

use sunstar_base::resp::{Reader, Token};

/// A RESP3 value, limited to the types that replies use: see `schema/values.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A simple string.
    Simple(String),
    /// An error code followed by a human-readable message.
    Error(String),
    /// An integer.
    Integer(i64),
    /// Bytes, or a floating-point number as text.
    Bulk(Vec<u8>),
    /// The null reply.
    Null,
    /// Values in order, or the members of a set.
    Array(Vec<Self>),
    /// Key-value pairs, in reply order.
    Map(Vec<(Self, Self)>),
}

const DEPTH_MAX: usize = 16;

impl Reply {
    /// Parses `bytes`. Returns `None` unless they are exactly one valid value.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        Self::parse_value(&mut reader, DEPTH_MAX).filter(|_| reader.position() == bytes.len())
    }

    fn parse_value(reader: &mut Reader<'_>, depth: usize) -> Option<Self> {
        let depth = depth.checked_sub(1)?;
        let token = reader.token().ok()?;
        let mut next = || Self::parse_value(reader, depth);
        Some(match token {
            Token::Simple(text) => Self::Simple(String::from_utf8_lossy(text).into_owned()),
            Token::Error(text) => Self::Error(String::from_utf8_lossy(text).into_owned()),
            Token::Integer(number) => Self::Integer(number),
            Token::Bulk(bytes) | Token::Double(bytes) => Self::Bulk(bytes.to_vec()),
            Token::Null | Token::NullArray => Self::Null,
            Token::Array(count) | Token::Set(count) | Token::Pairs(count) => {
                Self::Array((0..count).map(|_| next()).collect::<Option<_>>()?)
            }
            Token::Map(count) | Token::NestedMap(count) => {
                Self::Map((0..count).map(|_| Some((next()?, next()?))).collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_values_parse_and_truncated_ones_do_not() {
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
