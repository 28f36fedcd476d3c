//! The `SOURCES` prefix, with which a command refers to scripts by hash (`schema/scripts.md`).
//!
//! ```text
//! SOURCES list call…        list: name source name source …        an empty source: already stored by the group
//! ```

use super::call::{call_of, push_argument, split_argument};

/// The first argument of a command that carries a list of script sources.
pub const SOURCES: &[u8] = b"SOURCES";

/// The encoded form of the `SOURCES` argument.
const ENCODED_SOURCES_ARGUMENT: &[u8] = b"\x07\0\0\0SOURCES";

/// The code in the response to a command that was not run because its group lacks a script's source.
pub const MISSING: i64 = 1;

/// The SHA-1 of a script's source, in lowercase hexadecimal.
pub type Name = [u8; 40];

/// Writes the `SOURCES` prefix, which lists scripts' hashes and source code, into a command being encoded.
pub fn write<'a>(sources: impl IntoIterator<Item = (&'a Name, &'a [u8])>, call: &mut Vec<u8>) {
    call.extend_from_slice(ENCODED_SOURCES_ARGUMENT);
    push_argument(call, &call_of(sources.into_iter().flat_map(|(name, it)| [&name[..], it])));
}

/// Splits a `SOURCES` command into its script list and the inner command; `None` for other commands.
#[inline]
pub fn split(call: &[u8]) -> Option<(&[u8], &[u8])> {
    split_argument(call.strip_prefix(ENCODED_SOURCES_ARGUMENT)?)
}

/// Iterates over a script list's hashes and their possibly empty sources. Stops at malformed data.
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
    fn source_list_round_trips() {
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
