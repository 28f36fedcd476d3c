//! What a Raft entry holds: one member's commands of one turn, or a change of the roster.
//!
//! An entry without bytes only says how far its lane has come.

use super::codec::{Malformed, Put, Reader};
use super::roster::Change;
use crate::api::members::Members;

const COMMANDS: u8 = 1;
const CHANGE: u8 = 2;
/// The kind, and the ticket.
const HEAD_BYTES: usize = 17;

/// Names one attempt of one server to log an entry. The server knows its own entries by it, whoever appended them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    /// Drawn at random when the server starts.
    pub origin: u64,
    pub attempt: u64,
}

/// An entry's bytes before they are logged.
pub(super) struct Draft(Vec<u8>);

/// An entry's bytes, read.
pub(super) enum Payload<'a> {
    Commands(Commands<'a>),
    Change(Change),
}

/// The commands of an entry. All their lengths were checked, so that an entry is never applied in part.
pub(super) struct Commands<'a>(Reader<'a>);

impl Draft {
    pub(super) fn of_commands() -> Self {
        let mut bytes = vec![0; HEAD_BYTES];
        bytes[0] = COMMANDS;
        Self(bytes)
    }

    pub(super) fn of_change(change: &Change, expected: Option<&Members>) -> Self {
        let mut bytes = vec![0; HEAD_BYTES];
        bytes[0] = CHANGE;
        change.encode(&mut bytes);
        if let Some(members) = expected {
            bytes.put_members(members);
        }
        Self(bytes)
    }

    pub(super) fn holds_commands(&self) -> bool {
        self.0[0] == COMMANDS
    }

    pub(super) fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes);
    }

    pub(super) fn push(&mut self, command: &[u8]) {
        self.0.put_bytes(command);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The bytes for one attempt.
    pub(super) fn stamped(&mut self, ticket: Ticket) -> &[u8] {
        self.0[1..9].copy_from_slice(&ticket.origin.to_le_bytes());
        self.0[9..HEAD_BYTES].copy_from_slice(&ticket.attempt.to_le_bytes());
        &self.0
    }
}

impl Ticket {
    pub(super) fn of(payload: &[u8]) -> Option<Self> {
        let mut reader = Reader(payload.get(1..)?);
        Some(Self { origin: reader.u64().ok()?, attempt: reader.u64().ok()? })
    }
}

impl<'a> Payload<'a> {
    pub(super) fn decode(payload: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(payload);
        match reader.take(HEAD_BYTES)?[0] {
            COMMANDS => {
                let mut rest = reader.clone();
                while !rest.is_empty() {
                    rest.bytes()?;
                }
                Ok(Self::Commands(Commands(reader)))
            }
            CHANGE => Change::decode(&mut reader).map(Self::Change),
            _ => Err(Malformed::Invalid("kind of entry")),
        }
    }

    /// The change that a payload holds, without reading any commands.
    pub(super) fn change_in(payload: &[u8]) -> Option<Change> {
        Self::request_in(payload).map(|(change, _)| change)
    }

    /// The change that a payload holds, and the members that it expects. Only the leader reads those, before it appends.
    pub(super) fn request_in(payload: &[u8]) -> Option<(Change, Option<Members>)> {
        let body = payload.get(HEAD_BYTES..).filter(|_| payload[0] == CHANGE)?;
        let mut reader = Reader(body);
        Some((Change::decode(&mut reader).ok()?, reader.members().ok()))
    }
}

impl<'a> Commands<'a> {
    /// The commands in the last `bytes` of a payload that was decoded before.
    pub(super) fn last_of(payload: &'a [u8], bytes: usize) -> Self {
        Self(Reader(&payload[payload.len() - bytes..]))
    }

    /// The bytes of the commands that are left.
    pub(super) fn bytes(&self) -> usize {
        self.0.0.len()
    }
}

impl<'a> Iterator for Commands<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        self.0.bytes().ok()
    }
}
