//! Commands (*calls*) and replies that exceed a frame are transferred in pieces, using `STAGE` commands
//! (`schema/values.md`).
//!
//! ```text
//! long call    STAGE OPEN ─▶ token ─▶ STAGE PUT … ─▶ STAGE RUN ─▶ the call's reply
//! long reply   any call with an owner ─▶ a handle ─▶ STAGE GET … ─▶ STAGE DROP
//! ```
//!
//! Each piece is an ordinary command, so sessions, redirects and memory limits apply, and other clients' commands can
//! interleave.

use super::call::call_of;

/// The name of the command that transfers pieces of large commands and replies.
pub const STAGE: &[u8] = b"STAGE";

/// The name of the internal command that carries native-protocol operations too large for one frame.
pub const OPERATIONS: &[u8] = b"OPERATIONS";

// The following replies and `Handle` start with a byte that is invalid in RESP, so no script can forge one.

/// The reply if the stored pieces of a large command or reply no longer exist. Nothing was executed.
pub const GONE: &[u8] = b"&gone";

/// The reply to a read if the replica already stores too many large replies for clients to fetch in pieces.
pub const CROWDED: &[u8] = b"&crowded";

/// The marker byte before the raw data in the replies to [`Stage::Get`] and [`OPERATIONS`].
pub const RAW: u8 = b'\\';

/// The error prefix for a failed operation in an [`OPERATIONS`] batch. The operation's index and status follow.
pub const ABORTED: &str = "ABORTED";

/// Identifies who may access a large command or reply that is transferred in pieces. It travels in a command's
/// `expected` field, where it also signals that the client accepts piecewise replies. Clients send [`ANY_OWNER`], which
/// the node replaces if ACL rules restrict the user.
pub type Owner = [u8; 8];

/// The one-byte encoding of the all-zero ID, which is the default for who owns a piecewise transfer.
pub const ANY_OWNER: &[u8] = &[0];

/// The ID of a large command or reply that is transferred in pieces: its owner's ID, and a unique suffix chosen by the
/// group.
pub type Token = [u8; 24];

/// Parses who may access a piecewise command or reply. That ID travels in the `expected` field; `None` if empty.
#[inline]
pub fn owner_of(expected: &[u8]) -> Option<Owner> {
    (!expected.is_empty()).then(|| expected.try_into().unwrap_or_default())
}

/// Returns whether `reply` stands for one that is too long for a frame: it is a [`Handle`], or [`CROWDED`].
#[inline]
pub fn is_long_reply(reply: &[u8]) -> bool {
    reply == CROWDED || Handle::read(reply).is_some()
}

/// Parses the limit on string length, which a command may carry in its `expected` field instead of [`ANY_OWNER`]. The
/// limit is a setting of the sending node, so it travels in the command for all replicas to apply the same one.
#[inline]
pub fn string_max_of(expected: &[u8]) -> Option<usize> {
    expected.try_into().ok().map(|bytes| u32::from_le_bytes(bytes) as usize)
}

/// A subcommand of the internal `STAGE` command, which transfers large commands and replies in pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage<'a> {
    /// Starts a piecewise upload of a command of the given size in bytes. The reply's [`Handle`] identifies the upload.
    Open(u64),
    /// Uploads the next piece of a large command, at the given byte offset.
    Put(&'a Token, u64, &'a [u8]),
    /// Executes the uploaded command, and discards its pieces.
    Run(&'a Token, Envelope<'a>),
    /// Reads a piece of a large reply, given its offset and maximum length.
    Get(&'a Token, u64, u64),
    /// Discards the stored pieces of the large command or reply with the given ID.
    Drop(&'a Token),
}

/// What [`Stage::Run`] adds to a command uploaded in pieces: arguments before and after it, and ACL permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The encoded bytes to prepend to the uploaded pieces to form the full command.
    pub before: &'a [u8],
    /// The encoded bytes to append to the uploaded pieces to form the full command.
    pub after: &'a [u8],
    /// A restricted user's permissions (`schema/scripts.md`), needed because no node has seen the whole command to
    /// check it.
    pub grants: &'a [u8],
}

impl<'a> Stage<'a> {
    /// Parses the arguments of a `STAGE` command.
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

    /// Returns the ID of the piecewise transfer that this subcommand refers to; `None` for `Open`.
    pub const fn token(self) -> Option<&'a Token> {
        match self {
            Self::Open(_) => None,
            Self::Put(token, ..)
            | Self::Run(token, _)
            | Self::Get(token, ..)
            | Self::Drop(token) => Some(token),
        }
    }

    /// Encodes this step of a piecewise transfer as an internal `STAGE` command.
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

/// A native-protocol key operation in an [`OPERATIONS`] batch, with the same fields as in `schema/client.fbs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Operation<'a> {
    /// The operation's kind, by its wire number.
    pub kind: u8,
    /// The operation's flags.
    pub flags: u8,
    /// The operation's key.
    pub key: &'a [u8],
    /// The operation's value.
    pub value: &'a [u8],
    /// The value that a conditional operation expects.
    pub expected: &'a [u8],
}

/// Parses an [`OPERATIONS`] command. Returns `None` for a malformed or different command.
pub fn operations_of<'a>(args: &[&'a [u8]]) -> Option<Vec<Operation<'a>>> {
    let (rows, []) = args.strip_prefix(&[OPERATIONS])?.as_chunks() else { return None };
    let read = |&[head, key, value, expected]: &[&'a [u8]; 4]| {
        let &[kind, flags] = head else { return None };
        Some(Operation { kind, flags, key, value, expected })
    };
    rows.iter().map(read).collect()
}

/// Refers to a large command or reply that is transferred in pieces, by its ID and length. The server answers with this
/// handle instead of an ordinary reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handle {
    /// The ID of the large command or reply that is transferred in pieces.
    pub token: Token,
    /// The total size in bytes of the command or reply that is transferred in pieces.
    pub length: u64,
}

impl Handle {
    const MARKER: u8 = b'&';

    /// Parses a reply that only refers to data transferred in pieces. Returns `None` for an ordinary reply.
    #[inline]
    pub fn read(reply: &[u8]) -> Option<Self> {
        let (&token, length) = reply.strip_prefix(&[Self::MARKER])?.split_first_chunk()?;
        Some(Self { token, length: u64::from_le_bytes(length.try_into().ok()?) })
    }

    /// Encodes this reference to a piecewise transfer, to be sent in place of a reply.
    pub fn to_reply(self) -> Vec<u8> {
        [&[Self::MARKER][..], &self.token, &self.length.to_le_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::arguments_of;

    #[test]
    fn stage_commands_and_handles_round_trip() {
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
