//! The payload of a Raft entry: a batch of one member's commands, or a membership or leader change.
//!
//! An empty payload only advances its lane's timestamp.

use super::codec::{Malformed, PutFields, Reader};
use super::roster::MembershipChange;
use crate::api::members::Members;

const KIND_COMMANDS: u8 = 1;
const KIND_MEMBERSHIP_CHANGE: u8 = 2;
/// The size of a payload's kind byte and `ProposalId`.
const HEADER_BYTES: usize = 17;

/// Identifies one attempt to propose an entry. A server recognizes its own entries by it, whichever leader appended them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProposalId {
    /// The proposing server's random id, chosen at startup.
    pub proposer_id: u64,
    pub attempt: u64,
}

/// A buffer in which an entry's payload is built before it is logged.
pub(super) struct PayloadBuf(Vec<u8>);

pub(super) enum Payload<'a> {
    Commands(CommandIter<'a>),
    MembershipChange(MembershipChange),
}

/// The commands of an entry. All their lengths were checked, so that an entry is never applied in part.
pub(super) struct CommandIter<'a>(Reader<'a>);

impl PayloadBuf {
    pub(super) fn for_commands() -> Self {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[0] = KIND_COMMANDS;
        Self(bytes)
    }

    pub(super) fn from_change(change: &MembershipChange, expected: Option<&Members>) -> Self {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[0] = KIND_MEMBERSHIP_CHANGE;
        change.encode(&mut bytes);
        if let Some(members) = expected {
            bytes.put_members(members);
        }
        Self(bytes)
    }

    pub(super) fn holds_commands(&self) -> bool {
        self.0[0] == KIND_COMMANDS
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

    /// Writes the proposal id into the header, and returns the payload.
    pub(super) fn set_proposal_id(&mut self, ticket: ProposalId) -> &[u8] {
        self.0[1..9].copy_from_slice(&ticket.proposer_id.to_le_bytes());
        self.0[9..HEADER_BYTES].copy_from_slice(&ticket.attempt.to_le_bytes());
        &self.0
    }
}

impl ProposalId {
    pub(super) fn from_payload(payload: &[u8]) -> Option<Self> {
        let mut reader = Reader(payload.get(1..)?);
        Some(Self { proposer_id: reader.u64().ok()?, attempt: reader.u64().ok()? })
    }
}

impl<'a> Payload<'a> {
    pub(super) fn decode(payload: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(payload);
        match reader.take(HEADER_BYTES)?[0] {
            KIND_COMMANDS => {
                let mut rest = reader.clone();
                while !rest.is_empty() {
                    rest.read_bytes()?;
                }
                Ok(Self::Commands(CommandIter(reader)))
            }
            KIND_MEMBERSHIP_CHANGE => {
                MembershipChange::decode(&mut reader).map(Self::MembershipChange)
            }
            _ => Err(Malformed::Invalid("kind of entry")),
        }
    }

    /// Decodes the membership or leader change in a payload, if any, without parsing commands.
    pub(super) fn decode_change(payload: &[u8]) -> Option<MembershipChange> {
        Self::decode_expecting(payload).map(|(change, _)| change)
    }

    /// Decodes a membership or leader change and its expected current members, which only the leader checks, before
    /// appending.
    pub(super) fn decode_expecting(payload: &[u8]) -> Option<(MembershipChange, Option<Members>)> {
        let body = payload.get(HEADER_BYTES..).filter(|_| payload[0] == KIND_MEMBERSHIP_CHANGE)?;
        let mut reader = Reader(body);
        Some((MembershipChange::decode(&mut reader).ok()?, reader.read_members().ok()))
    }
}

impl<'a> CommandIter<'a> {
    /// Resumes iterating over the commands in the last `bytes` bytes of an already validated payload.
    pub(super) fn from_payload_tail(payload: &'a [u8], bytes: usize) -> Self {
        Self(Reader(&payload[payload.len() - bytes..]))
    }

    /// Returns the encoded size of the remaining commands.
    pub(super) fn remaining_bytes(&self) -> usize {
        self.0.0.len()
    }
}

impl<'a> Iterator for CommandIter<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        self.0.read_bytes().ok()
    }
}
