//! Parses the RESP replies of commands that another command has run, in its own slot or in others.

use sunstar_base::decimal;
use sunstar_base::resp::{Reader, Token};

pub(crate) fn parse_int(response: &[u8]) -> i64 {
    decimal::read(response[1..].trim_ascii_end()).unwrap_or(0)
}

/// Returns the bytes of a bulk string reply; `None` for null.
pub(crate) fn parse_bulk(response: &[u8]) -> Option<&[u8]> {
    response.starts_with(b"$").then(|| &skip_line(response)[..skip_line(response).len() - 2])
}

pub(crate) fn skip_line(response: &[u8]) -> &[u8] {
    response.iter().position(|&byte| byte == b'\n').map_or(&[], |end| &response[end + 1..])
}

/// Returns the strings and doubles of a reply, in order.
pub(crate) fn strings_in_reply(reply: &[u8]) -> Vec<&[u8]> {
    let (mut reader, mut texts) = (Reader::new(reply), Vec::new());
    while let Ok(token) = reader.token() {
        if let Token::Bulk(text) | Token::Double(text) = token {
            texts.push(text);
        }
    }
    texts
}
