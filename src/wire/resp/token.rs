//! Replies as clients read them, in place: one token after another.

use sunstar_base::decimal;

use super::reply::MalformedReply;

/// A reply of RESP2, or the head of one that others follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'a> {
    /// A simple string.
    Simple(&'a [u8]),
    /// An error, which begins with its code.
    Error(&'a [u8]),
    /// An integer.
    Integer(i64),
    /// A bulk string.
    Bulk(&'a [u8]),
    /// What is not there.
    Null,
    /// An array of so many replies, which follow.
    Array(usize),
}

impl<'a> Token<'a> {
    /// The token that `bytes` begin with, and how many bytes it has; `None`: it is not whole.
    ///
    /// # Errors
    /// If no server of RESP2 says that.
    pub fn read(bytes: &'a [u8]) -> Result<Option<(Self, usize)>, MalformedReply> {
        let malformed = MalformedReply(0);
        let Some(end) = bytes.iter().position(|&byte| byte == b'\r') else { return Ok(None) };
        let Some(&feed) = bytes.get(end + 1) else { return Ok(None) };
        let (&kind, text) = bytes[..end].split_first().ok_or(malformed)?;
        if feed != b'\n' {
            return Err(malformed);
        }
        let next = end + 2;
        let number = || decimal::read(text).ok_or(malformed);
        let count = || usize::try_from(number()?).map_err(|_| malformed);
        let token = match kind {
            b'+' => Self::Simple(text),
            b'-' => Self::Error(text),
            b':' => Self::Integer(number()?),
            b'$' | b'*' if text == b"-1" => Self::Null,
            b'*' => Self::Array(count()?),
            b'$' => {
                let Some((value, rest)) = bytes[next..].split_at_checked(count()?) else {
                    return Ok(None);
                };
                return match rest {
                    [b'\r', b'\n', ..] => Ok(Some((Self::Bulk(value), next + value.len() + 2))),
                    [] | [b'\r'] => Ok(None),
                    _ => Err(malformed),
                };
            }
            _ => return Err(malformed),
        };
        Ok(Some((token, next)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read_once_they_are_whole() {
        let replies = [
            (&b"+OK\r\n"[..], Token::Simple(b"OK")),
            (b"-ERR no\r\n", Token::Error(b"ERR no")),
            (b":-12\r\n", Token::Integer(-12)),
            (b"$4\r\n\r\n\r\n\r\n", Token::Bulk(b"\r\n\r\n")),
            (b"$0\r\n\r\n", Token::Bulk(b"")),
            (b"$-1\r\n", Token::Null),
            (b"*-1\r\n", Token::Null),
            (b"*3\r\n", Token::Array(3)),
        ];
        for (bytes, token) in replies {
            for end in 0..bytes.len() {
                assert_eq!(Token::read(&bytes[..end]), Ok(None), "{token:?} cut at {end}");
            }
            let more = [bytes, b"+more"].concat();
            assert_eq!(Token::read(&more), Ok(Some((token, bytes.len()))));
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for bytes in [&b"\r\n"[..], b"OK\r\n", b":x\r\n", b"$-2\r\n", b"$1\r\nab\r\n", b"+a\rb"] {
            assert_eq!(Token::read(bytes), Err(MalformedReply(0)), "{bytes:?}");
        }
    }
}
