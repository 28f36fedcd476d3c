//! The wire encoding of a Redis command (a *call*): its concatenated arguments, starting with the name.
//!
//! Each argument is its length, in four little-endian bytes, and then its bytes. `schema/values.md` says more.

/// Appends an argument to an encoded command.
///
/// # Panics
/// If the argument is 4 GiB or larger, which is far above every limit.
#[inline]
pub fn push_argument(call: &mut Vec<u8>, argument: &[u8]) {
    let length = u32::try_from(argument.len()).expect("arguments are far below 4 GiB");
    call.extend_from_slice(&length.to_le_bytes());
    call.extend_from_slice(argument);
}

/// Encodes `arguments` as a command.
///
/// # Panics
/// As [`push_argument`].
pub fn call_of<A: AsRef<[u8]>>(arguments: impl IntoIterator<Item = A>) -> Vec<u8> {
    extended(Vec::new(), arguments)
}

pub(crate) fn extended<A: AsRef<[u8]>>(
    mut call: Vec<u8>,
    arguments: impl IntoIterator<Item = A>,
) -> Vec<u8> {
    /// Room for some short arguments, so that they do not make a long one before them move.
    const SPARE_BYTES: usize = 64;
    for argument in arguments {
        let bytes = size_of::<u32>() + argument.as_ref().len();
        if call.capacity() - call.len() < bytes {
            call.reserve(bytes + SPARE_BYTES);
        }
        push_argument(&mut call, argument.as_ref());
    }
    call
}

/// Encodes a transaction's header: `EXEC`, the number of watched keys, and each key with its version. The caller
/// appends each command as an argument.
pub fn exec_head<'a>(watched: impl Iterator<Item = [&'a [u8]; 2]> + Clone) -> Vec<u8> {
    let mut call = call_of(["EXEC", &watched.clone().count().to_string()]);
    watched.flatten().for_each(|argument| push_argument(&mut call, argument));
    call
}

/// Splits an encoded command into its first argument and the rest; `None` if it is truncated.
#[inline]
pub fn split_argument(call: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = call.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)
}

/// Decodes a command into its name and arguments. Returns `None` if it is malformed or empty.
pub fn arguments_of(mut call: &[u8]) -> Option<Vec<&[u8]>> {
    let mut arguments = Vec::with_capacity(4);
    while !call.is_empty() {
        let (argument, rest) = split_argument(call)?;
        arguments.push(argument);
        call = rest;
    }
    (!arguments.is_empty()).then_some(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_round_trip_and_malformed_input_is_rejected() {
        let call = call_of([&b"SET"[..], b"", b"\0\xff"]);
        assert_eq!(call, b"\x03\0\0\0SET\0\0\0\0\x02\0\0\0\0\xff");
        assert_eq!(arguments_of(&call), Some(vec![&b"SET"[..], b"", b"\0\xff"]));
        let whole = [7, 11];
        for length in (0..call.len()).filter(|length| !whole.contains(length)) {
            assert_eq!(arguments_of(&call[..length]), None, "cut at {length}");
        }
        assert_eq!(arguments_of(&u32::MAX.to_le_bytes()), None);
    }
}
