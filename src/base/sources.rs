//! Calls that name their scripts by hash (`schema/scripts.md`).
//!
//! ```text
//! SOURCES list call…        list: name source name source …        an empty source: the group is to have it
//! ```

use super::call::{call_of, push_argument, split_argument};

/// The first argument of such a call.
pub const SOURCES: &[u8] = b"SOURCES";

/// What such a call begins with.
const HEAD: &[u8] = b"\x07\0\0\0SOURCES";

/// The number in the answer to a call that was put off because its group lacks a source.
pub const MISSING: i64 = 1;

/// The SHA-1 of a source, in lower case.
pub type Name = [u8; 40];

/// Appends what precedes a call that uses these sources.
pub fn write<'a>(sources: impl IntoIterator<Item = (&'a Name, &'a [u8])>, call: &mut Vec<u8>) {
    call.extend_from_slice(HEAD);
    push_argument(call, &call_of(sources.into_iter().flat_map(|(name, it)| [&name[..], it])));
}

/// The list of a call that has one, and the call behind it.
#[inline]
pub fn split(call: &[u8]) -> Option<(&[u8], &[u8])> {
    split_argument(call.strip_prefix(HEAD)?)
}

/// The names in a list, each with its source or with nothing. It ends where it is malformed.
pub fn read(mut list: &[u8]) -> impl Iterator<Item = (&Name, &[u8])> + Clone {
    std::iter::from_fn(move || {
        let (name, rest) = split_argument(list)?;
        let source;
        (source, list) = split_argument(rest)?;
        Some((name.try_into().ok()?, source))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::arguments_of;

    #[test]
    fn a_list_comes_back() {
        let (sources, mut call) =
            ([(&[b'a'; 40], &b"return 1"[..]), (&[b'b'; 40], b"")], Vec::new());
        write(sources, &mut call);
        assert!((0..call.len()).all(|length| split(&call[..length]).is_none()));
        push_argument(&mut call, b"PING");
        let (list, rest) = split(&call).unwrap();
        assert_eq!(arguments_of(&call), Some(vec![SOURCES, list, b"PING"]));
        assert!(read(list).eq(sources) && rest == call_of(["PING"]));
        assert_eq!(read(&list[..list.len() - 1]).count(), 1);
    }
}
