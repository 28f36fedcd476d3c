//! A snapshot as a sequence of chunks: a header, then the state machine's records. Format: `schema/raft-server.md`.
//!
//! Storage and transfers pass chunks on without reading them. So no more than a chunk and a record of a snapshot need
//! be in memory at a time.

use std::borrow::Cow;

use sunstar_merge::Cut;
use sunstar_raft::Configuration;

use super::codec::{Malformed, Put, Reader, VERSION, length};
use super::roster::{Charter, Roster};
use crate::api::error::Reason;
use crate::parts::CHUNK_BYTES_MAX;

/// Set in a piece's length if the next piece continues its record.
const CONTINUED: u32 = 1 << 31;
const PIECE_HEAD_BYTES: usize = 4;

/// The version of a header that names its contents. An older host must not take such a snapshot for a plain one.
const WITH_CONTENTS: u8 = 2;

/// The first chunk: all that the server itself knows at one place of the merged order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub charter: Charter,
    pub roster: Roster,
    /// The commands applied.
    pub commands: u64,
    pub cut: Cut,
    pub contents: Contents,
}

/// What follows a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// The state's records. A machine on disk may be `ahead` of the cut by some commands, after a restart.
    Records { ahead: u64 },
    /// Nothing: the machine has stored the state.
    InMachine,
    /// Nothing: this host has no copy of the group, whatever its logs hold (`group::deletion`).
    Tombstone,
}

impl Contents {
    /// The only contents that version 1 knows.
    pub(crate) const PLAIN: Self = Self::Records { ahead: 0 };
}

/// A snapshot that is durable.
pub(crate) struct Image {
    pub header: Header,
    /// The size of all its chunks.
    pub bytes: u64,
}

impl Image {
    pub(crate) fn is_tombstone(&self) -> bool {
        self.header.contents == Contents::Tombstone
    }
}

impl Header {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        self.charter.encode(&mut out);
        self.roster.encode(&mut out);
        out.put_u64(self.commands);
        out.put_bytes(&self.cut.encode());
        let (kind, ahead) = match self.contents {
            Contents::PLAIN => return out,
            Contents::Records { ahead } => (0, ahead),
            Contents::InMachine => (1, 0),
            Contents::Tombstone => (2, 0),
        };
        out[0] = WITH_CONTENTS;
        out.push(kind);
        out.put_u64(ahead);
        out
    }

    /// The commands in the records that follow.
    pub(crate) fn commands_in_records(&self) -> u64 {
        let Contents::Records { ahead } = self.contents else { return 0 };
        self.commands.saturating_add(ahead)
    }

    pub(crate) fn decode(chunk: &[u8]) -> Result<Self, Reason> {
        Ok(Self::read(&mut Reader(chunk))?)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let version = reader.u8()?;
        if !(VERSION..=WITH_CONTENTS).contains(&version) {
            return Err(Malformed::Version(version));
        }
        let (charter, roster) = (Charter::decode(reader)?, Roster::decode(reader)?);
        let commands = reader.u64()?;
        let fits = |cut: &Cut| {
            let mut configurations = cut.lanes.values().map(|point| &point.configuration);
            cut.lanes.keys().copied().eq(charter.logs(cut.newest.base()))
                && configurations.all(|it| it.is_empty() || Configuration::decode(it).is_ok())
        };
        let cut = Cut::decode(reader.bytes()?).ok().filter(fits);
        let contents = match if version == VERSION { (0, 0) } else { (reader.u8()?, reader.u64()?) }
        {
            (0, ahead) => Contents::Records { ahead },
            (1, _) => Contents::InMachine,
            (2, _) => Contents::Tombstone,
            _ => return Err(Malformed::Invalid("kind of contents")),
        };
        Ok(Self { cut: cut.ok_or(Malformed::Invalid("cut"))?, charter, roster, commands, contents })
    }
}

/// Cuts records into chunks.
#[derive(Default)]
pub(crate) struct Packer {
    chunk: Vec<u8>,
    /// The record that is being packed, and how much of it is.
    rest: Option<(Vec<u8>, usize)>,
}

impl Packer {
    /// Takes the next record. Call [`Self::take_full`] then, until it returns `None`.
    pub(crate) fn push(&mut self, record: Vec<u8>) {
        assert!(self.rest.replace((record, 0)).is_none(), "the record before is packed");
    }

    pub(crate) fn take_full(&mut self) -> Option<Vec<u8>> {
        let (record, from) = self.rest.take()?;
        let to = record.len().min(from + CHUNK_BYTES_MAX - self.chunk.len() - PIECE_HEAD_BYTES);
        let is_continued = to < record.len();
        self.chunk.put_u32(length(to - from) | if is_continued { CONTINUED } else { 0 });
        self.chunk.extend_from_slice(&record[from..to]);
        self.rest = is_continued.then_some((record, to));
        let is_full = self.chunk.len() + PIECE_HEAD_BYTES > CHUNK_BYTES_MAX;
        is_full.then(|| std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK_BYTES_MAX)))
    }

    /// The last chunk, unless it would be empty.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        Some(self.chunk).filter(|chunk| !chunk.is_empty())
    }
}

/// Takes the records out of chunks.
#[derive(Default)]
pub(crate) struct Unpacker {
    /// The pieces of a record that the next chunk continues.
    begun: Option<Vec<u8>>,
}

impl Unpacker {
    /// Takes the next whole record from the front of `chunk`.
    pub(crate) fn take<'a>(
        &mut self,
        chunk: &mut &'a [u8],
    ) -> Result<Option<Cow<'a, [u8]>>, Malformed> {
        while !chunk.is_empty() {
            let mut reader = Reader(chunk);
            let head = reader.u32()?;
            let (piece, is_last) =
                (reader.take((head & !CONTINUED) as usize)?, head & CONTINUED == 0);
            *chunk = reader.0;
            if is_last && self.begun.is_none() {
                return Ok(Some(piece.into()));
            }
            self.begun.get_or_insert_default().extend_from_slice(piece);
            if is_last {
                return Ok(self.begun.take().map(Cow::Owned));
            }
        }
        Ok(None)
    }

    pub(crate) fn finish(self) -> Result<(), Malformed> {
        if self.begun.is_some() { Err(Malformed::Truncated) } else { Ok(()) }
    }
}
