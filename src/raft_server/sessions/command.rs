//! The commands and replies of client sessions. Format: `schema/raft-server.md`.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use sunstar_base::Micros;

use crate::protocol::codec::{Malformed, PutFields, Reader};
use crate::protocol::session_record::SESSION_PREFIX;

/// The size limit of a session's request window, counted from its oldest unanswered request.
pub(super) const PENDING_REQUESTS_MAX: u64 = 4096;

const KIND_OPEN: u8 = 1;
const KIND_RUN: u8 = 2;
const KIND_CLOSE: u8 = 3;

/// One client's session in one group. It converts to and from a `u128` and text, so that your protocol can carry it.
///
/// It is not a secret, so your protocol must check which client owns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Session(u128);

/// Identifies one command of a session. A retry must use the same ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    pub(super) session: Session,
    pub(super) sequence: u64,
    /// The client needs no output from before this sequence number.
    pub(super) oldest_pending: u64,
}

impl Session {
    /// The request with this sequence number, which must be higher for each new command. The group forgets the outputs of
    /// all lower ones, unless you call [`RequestId::with_oldest_pending`].
    pub fn request(self, sequence: u64) -> RequestId {
        RequestId { session: self, sequence, oldest_pending: sequence }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self(u128::from(reader.u64()?) | u128::from(reader.u64()?) << 64))
    }

    pub(super) fn to_bytes(self) -> [u8; 16] {
        self.0.to_le_bytes()
    }
}

impl RequestId {
    /// For a client with several commands in flight: the lowest sequence number that it may still retry.
    #[must_use]
    pub fn with_oldest_pending(self, sequence: u64) -> Self {
        Self { oldest_pending: sequence.min(self.sequence), ..self }
    }
}

/// Why a session's command was not executed. Retrying does not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The session is unknown, because it timed out, was closed, or was evicted.
    #[error(
        "the session has expired: open a new one. An earlier attempt of this command may have run"
    )]
    Expired,
    /// A later request allowed the session to discard this request's output.
    #[error(
        "a later request has let the session forget this one, which may have run: use with_oldest_pending"
    )]
    Forgotten,
    /// The request's sequence number is too far ahead of the session's oldest pending request.
    #[error(
        "a request must be fewer than {PENDING_REQUESTS_MAX} after the oldest pending one: await that first"
    )]
    TooFarAhead,
    /// The command has the session prefix but is malformed, or the stored output cannot be decoded.
    #[error(
        "the session's command or its stored output cannot be read: run the same version on all members"
    )]
    Unreadable,
}

/// The output of a state machine wrapped in [`Sessions`](super::Sessions). A plain `submit` gets the `Output` variant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionReply<O> {
    /// The wrapped machine's output.
    Output(O),
    /// A session was opened.
    Opened(Session),
    /// A session was closed, or had ended before.
    Closed,
    /// The command was not executed by this request.
    Refused(SessionError),
}

pub(super) enum Command<'a> {
    /// Opens a session with this idle timeout.
    Open(Micros),
    Run(RequestId, &'a [u8]),
    Close(Session),
}

impl<'a> Command<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = SESSION_PREFIX.to_vec();
        match self {
            Self::Open(timeout) => {
                out.push(KIND_OPEN);
                out.put_u64(timeout.0);
            }
            Self::Run(request, command) => {
                out.push(KIND_RUN);
                out.extend(request.session.to_bytes());
                out.put_u64(request.sequence);
                out.put_u64(request.oldest_pending);
                out.extend_from_slice(command);
            }
            Self::Close(session) => {
                out.push(KIND_CLOSE);
                out.extend(session.to_bytes());
            }
        }
        out
    }

    /// Decodes a session command from the bytes after `SESSION_PREFIX`.
    pub(super) fn decode(body: &'a [u8]) -> Result<Self, Malformed> {
        let reader = &mut Reader(body);
        match reader.u8()? {
            KIND_OPEN => Ok(Self::Open(Micros(reader.u64()?))),
            KIND_RUN => {
                let request = Session::decode(reader)?.request(reader.u64()?);
                Ok(Self::Run(request.with_oldest_pending(reader.u64()?), reader.0))
            }
            KIND_CLOSE => Session::decode(reader).map(Self::Close),
            _ => Err(Malformed::Invalid("kind of command")),
        }
    }
}

impl From<u128> for Session {
    fn from(number: u128) -> Self {
        Self(number)
    }
}

impl From<Session> for u128 {
    fn from(session: Session) -> Self {
        session.0
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl FromStr for Session {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u128::from_str_radix(text, 16).map(Self)
    }
}
