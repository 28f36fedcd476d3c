//! Decodes Redis replies into typed Rust values.

use crate::api::reply::Reply;

pub(super) trait Decode: Sized {
    /// Decodes a reply, or returns `None` if it has an unexpected type.
    fn decode(reply: Reply) -> Option<Self>;
}

impl Decode for () {
    fn decode(reply: Reply) -> Option<Self> {
        matches!(reply, Reply::Simple(_)).then_some(())
    }
}

impl Decode for i64 {
    fn decode(reply: Reply) -> Option<Self> {
        if let Reply::Integer(number) = reply { Some(number) } else { None }
    }
}

impl Decode for u64 {
    fn decode(reply: Reply) -> Option<Self> {
        // Also accept a decimal string, because scan cursors are sent as strings.
        if let Reply::Integer(number) = reply {
            number.try_into().ok()
        } else {
            parse_text_reply(reply)
        }
    }
}

impl Decode for bool {
    fn decode(reply: Reply) -> Option<Self> {
        Some(i64::decode(reply)? > 0)
    }
}

impl Decode for f64 {
    fn decode(reply: Reply) -> Option<Self> {
        parse_text_reply(reply)
    }
}

impl Decode for Vec<u8> {
    fn decode(reply: Reply) -> Option<Self> {
        if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None }
    }
}

impl<T: Decode> Decode for Option<T> {
    fn decode(reply: Reply) -> Option<Self> {
        if reply == Reply::Null { Some(None) } else { T::decode(reply).map(Some) }
    }
}

impl<T: Decode> Decode for Vec<T> {
    fn decode(reply: Reply) -> Option<Self> {
        match reply {
            Reply::Null => Some(Self::new()),
            Reply::Map(pairs) => pairs
                .into_iter()
                .map(|(key, value)| T::decode(Reply::Array(vec![key, value])))
                .collect(),
            Reply::Array(values) => values.into_iter().map(T::decode).collect(),
            _ => None,
        }
    }
}

impl<A: Decode, B: Decode> Decode for (A, B) {
    fn decode(reply: Reply) -> Option<Self> {
        let [first, second] = fixed_array(reply)?;
        Some((A::decode(first)?, B::decode(second)?))
    }
}

/// Decodes a scan reply: a cursor and a flat array of pairs.
pub(super) fn decode_scan_pairs<T: Decode>(reply: Reply) -> Option<(u64, Vec<T>)> {
    let [cursor, Reply::Array(values)] = fixed_array(reply)? else { return None };
    let mut values = values.into_iter();
    let pairs = std::iter::from_fn(|| values.next().zip(values.next())).collect();
    Some((u64::decode(cursor)?, Vec::decode(Reply::Map(pairs))?))
}

/// Decodes the reply to a blocking pop, dropping the leading key.
pub(super) fn decode_pop_reply<T: Decode>(reply: Reply) -> Option<T> {
    T::decode(match reply {
        Reply::Array(mut values) if values.len() == 2 => values.pop()?,
        Reply::Array(values) => Reply::Array(values.into_iter().skip(1).collect()),
        other => other,
    })
}

pub(super) fn fixed_array<const N: usize>(reply: Reply) -> Option<[Reply; N]> {
    if let Reply::Array(values) = reply { values.try_into().ok() } else { None }
}

fn parse_text_reply<T: std::str::FromStr>(reply: Reply) -> Option<T> {
    String::from_utf8(Vec::decode(reply)?).ok()?.parse().ok()
}
