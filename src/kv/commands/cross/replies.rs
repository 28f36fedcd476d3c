//! Parses the RESP replies to the commands that a cross-slot command has sent to its other slots.

use sunstar_base::decimal;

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

/// Returns the elements of an array of bulk strings.
pub(crate) fn parse_strings(response: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut rest = skip_line(response);
    std::iter::from_fn(move || {
        let (line, body) = rest.split_at(rest.len() - skip_line(rest).len());
        let length = usize::try_from(parse_int(Some(line).filter(|it| !it.is_empty())?)).ok()?;
        rest = body.get(length + 2..)?;
        Some(body[..length].to_vec())
    })
}
