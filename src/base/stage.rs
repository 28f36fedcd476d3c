//! Calls and replies that are longer than a frame travel in pieces, by calls of their own (`schema/values.md`).
//!
//! ```text
//! long call    STAGE OPEN ─▶ token ─▶ STAGE PUT … ─▶ STAGE RUN ─▶ the call's reply
//! long reply   any call with an owner ─▶ a handle ─▶ STAGE GET … ─▶ STAGE DROP
//! ```
//!
//! The pieces are ordinary calls, so sessions, redirects and memory allowances cover them, and other clients' commands
//! pass between them.

use super::call::call_of;

/// The name of all these calls.
pub const STAGE: &[u8] = b"STAGE";

/// The name of the call that carries native operations which no frame can hold as they are.
pub const OPERATIONS: &[u8] = b"OPERATIONS";

// These replies, and handles, begin like no value of RESP. So no script can return one.

/// The reply if a token names nothing any more. Nothing was executed.
pub const GONE: &[u8] = b"&gone";

/// The reply to a read if its replica holds too many long replies already.
pub const CROWDED: &[u8] = b"&crowded";

/// Precedes the bytes in the replies to [`Stage::Get`] and [`OPERATIONS`].
pub const RAW: u8 = b'\\';

/// Begins the error of [`OPERATIONS`] if one of them fails. Its position and its status follow.
pub const ABORTED: &str = "ABORTED";

/// Whose pieces they are. A call's expected value names it, which says that its client takes long replies. Clients send
/// [`ANY_OWNER`], and the node replaces that for a restricted user.
pub type Owner = [u8; 8];

/// Stands for an owner of all zeros.
pub const ANY_OWNER: &[u8] = &[0];

/// Names a staged call or a long reply: its owner, and what the group adds to make it unique.
pub type Token = [u8; 24];

/// The owner that a call's expected value names, if any.
#[inline]
pub fn owner_of(expected: &[u8]) -> Option<Owner> {
    (!expected.is_empty()).then(|| expected.try_into().unwrap_or_default())
}

/// The length beyond which a call may not extend a string, if its expected value names one in the place of
/// [`ANY_OWNER`]. So a node's setting has the same effect on every replica.
#[inline]
pub fn string_max_of(expected: &[u8]) -> Option<usize> {
    expected.try_into().ok().map(|bytes| u32::from_le_bytes(bytes) as usize)
}

/// One of the calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage<'a> {
    /// Begins a call of so many staged bytes. The reply is a [`Handle`].
    Open(u64),
    /// Brings the next bytes, which begin at this offset.
    Put(&'a Token, u64, &'a [u8]),
    /// Executes the call, and removes its pieces.
    Run(&'a Token, Envelope<'a>),
    /// Reads up to so many bytes of a reply from an offset on.
    Get(&'a Token, u64, u64),
    /// Removes the pieces.
    Drop(&'a Token),
}

/// What [`Stage::Run`] adds to the staged bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The call's bytes before them.
    pub before: &'a [u8],
    /// Its bytes behind them.
    pub after: &'a [u8],
    /// The rights of a restricted user, as in `schema/scripts.md`: no node has seen the whole call to check it.
    pub grants: &'a [u8],
}

impl<'a> Stage<'a> {
    /// Reads a call's arguments.
    pub fn read(args: &[&'a [u8]]) -> Option<Self> {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
        Some(match *args {
            [STAGE, b"OPEN", length] => Self::Open(number(length)?),
            [STAGE, b"PUT", token, offset, bytes] => {
                Self::Put(token.try_into().ok()?, number(offset)?, bytes)
            }
            [STAGE, b"RUN", token, before, after, grants] => {
                Self::Run(token.try_into().ok()?, Envelope { before, after, grants })
            }
            [STAGE, b"GET", token, offset, length] => {
                Self::Get(token.try_into().ok()?, number(offset)?, number(length)?)
            }
            [STAGE, b"DROP", token] => Self::Drop(token.try_into().ok()?),
            _ => return None,
        })
    }

    /// The token that it names.
    pub const fn token(self) -> Option<&'a Token> {
        match self {
            Self::Open(_) => None,
            Self::Put(token, ..)
            | Self::Run(token, _)
            | Self::Get(token, ..)
            | Self::Drop(token) => Some(token),
        }
    }

    /// The call.
    pub fn to_call(self) -> Vec<u8> {
        let call = |rest: &[&[u8]]| call_of([&STAGE].into_iter().chain(rest));
        match self {
            Self::Open(length) => call(&[b"OPEN", &length.to_le_bytes()]),
            Self::Put(token, offset, bytes) => call(&[b"PUT", token, &offset.to_le_bytes(), bytes]),
            Self::Run(token, Envelope { before, after, grants }) => {
                call(&[b"RUN", token, before, after, grants])
            }
            Self::Get(token, offset, length) => {
                call(&[b"GET", token, &offset.to_le_bytes(), &length.to_le_bytes()])
            }
            Self::Drop(token) => call(&[b"DROP", token]),
        }
    }
}

/// One of the operations of [`OPERATIONS`], with the fields that it has in a frame (`schema/client.fbs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Operation<'a> {
    /// The number of its kind.
    pub kind: u8,
    /// Its flags.
    pub flags: u8,
    /// Its key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    /// Its expected value.
    pub expected: &'a [u8],
}

/// The operations of a call, if it is a well-formed one of [`OPERATIONS`].
pub fn operations_of<'a>(args: &[&'a [u8]]) -> Option<Vec<Operation<'a>>> {
    let (rows, []) = args.strip_prefix(&[OPERATIONS])?.as_chunks() else { return None };
    let read = |&[head, key, value, expected]: &[&'a [u8]; 4]| {
        let &[kind, flags] = head else { return None };
        Some(Operation { kind, flags, key, value, expected })
    };
    rows.iter().map(read).collect()
}

/// Stands in the place of a reply, and says where its bytes are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handle {
    /// Names them.
    pub token: Token,
    /// How many they are.
    pub length: u64,
}

impl Handle {
    const SIGN: u8 = b'&';

    /// The handle that a call's reply is, if it is one.
    #[inline]
    pub fn read(reply: &[u8]) -> Option<Self> {
        let (&token, length) = reply.strip_prefix(&[Self::SIGN])?.split_first_chunk()?;
        Some(Self { token, length: u64::from_le_bytes(length.try_into().ok()?) })
    }

    /// As a call's reply.
    pub fn to_reply(self) -> Vec<u8> {
        [&[Self::SIGN][..], &self.token, &self.length.to_le_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::arguments_of;

    #[test]
    fn calls_and_handles_come_back() {
        let (token, envelope) = ([7; 24], Envelope { before: b"a", after: b"", grants: b"g" });
        for stage in [
            Stage::Open(1 << 30),
            Stage::Put(&token, 5, b"bytes"),
            Stage::Run(&token, envelope),
            Stage::Get(&token, 1 << 33, 9),
            Stage::Drop(&token),
        ] {
            let call = stage.to_call();
            let args = arguments_of(&call).unwrap();
            assert_eq!(Stage::read(&args), Some(stage));
            assert_eq!(Stage::read(&args[..args.len() - 1]), None);
        }
        let handle = Handle { token, length: 1 << 33 };
        assert_eq!(Handle::read(&handle.to_reply()), Some(handle));
        assert_eq!(Handle::read(&handle.to_reply()[..32]), None);
    }
}
