//! A snapshot as a sequence of chunks: a header, then the state machine's records. Format: `schema/raft-server.md`.
//!
//! Storage and transfers pass chunks on without reading them. So no more than a chunk and a record of a snapshot need
//! be in memory at a time.

use sunstar_merge::Cut;
use sunstar_raft::Configuration;

use super::codec::{Malformed, Put, Reader, VERSION, length};
use super::machine::{Records, Restoring};
use super::roster::{Charter, Roster};
use crate::api::error::Reason;
use crate::parts::CHUNK_BYTES_MAX;

/// Set in a piece's length if the next piece continues its record.
const CONTINUED: u32 = 1 << 31;
const PIECE_HEAD_BYTES: usize = 4;

/// The first chunk: all that the server itself knows at one place of the merged order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub charter: Charter,
    pub roster: Roster,
    /// The commands applied.
    pub commands: u64,
    pub cut: Cut,
}

/// A snapshot that is durable.
pub(crate) struct Image {
    pub header: Header,
    /// The size of all its chunks.
    pub bytes: u64,
}

impl Header {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        self.charter.encode(&mut out);
        self.roster.encode(&mut out);
        out.put_u64(self.commands);
        out.put_bytes(&self.cut.encode());
        out
    }

    pub(crate) fn decode(chunk: &[u8]) -> Result<Self, Reason> {
        Ok(Self::read(&mut Reader(chunk))?)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.version()?;
        let (charter, roster) = (Charter::decode(reader)?, Roster::decode(reader)?);
        let commands = reader.u64()?;
        let fits = |cut: &Cut| {
            let mut configurations = cut.lanes.values().map(|point| &point.configuration);
            cut.lanes.keys().copied().eq(charter.logs(cut.newest.base()))
                && configurations.all(|it| it.is_empty() || Configuration::decode(it).is_ok())
        };
        let cut = Cut::decode(reader.bytes()?).ok().filter(fits);
        Ok(Self { cut: cut.ok_or(Malformed::Invalid("cut"))?, charter, roster, commands })
    }
}

/// Cuts records into chunks.
pub(crate) struct Packer {
    records: Records,
    /// The record that the last chunk had no room for, and how much of it is packed.
    rest: Option<(Vec<u8>, usize)>,
}

impl Packer {
    pub(crate) fn new(records: Records) -> Self {
        Self { records, rest: None }
    }

    /// Replaces the contents of `chunk` by the next chunk. Returns whether there is one.
    pub(crate) fn fill(&mut self, chunk: &mut Vec<u8>) -> bool {
        chunk.clear();
        while let Some(room) = CHUNK_BYTES_MAX.checked_sub(chunk.len() + PIECE_HEAD_BYTES) {
            let next = self.rest.take().or_else(|| self.records.next().map(|record| (record, 0)));
            let Some((record, from)) = next else { break };
            let to = record.len().min(from + room);
            let is_continued = to < record.len();
            chunk.put_u32(length(to - from) | if is_continued { CONTINUED } else { 0 });
            chunk.extend_from_slice(&record[from..to]);
            self.rest = is_continued.then_some((record, to));
        }
        !chunk.is_empty()
    }
}

/// Passes the records of chunks to a new state machine.
pub(crate) struct Unpacker {
    machine: Box<dyn Restoring>,
    /// The pieces of a record that the next chunk continues.
    begun: Option<Vec<u8>>,
}

impl Unpacker {
    pub(crate) fn new(machine: Box<dyn Restoring>) -> Self {
        Self { machine, begun: None }
    }

    pub(crate) fn feed(&mut self, chunk: &[u8]) -> Result<(), Reason> {
        let mut reader = Reader(chunk);
        while !reader.is_empty() {
            let head = reader.u32()?;
            let piece = reader.take((head & !CONTINUED) as usize)?;
            if head & CONTINUED != 0 {
                self.begun.get_or_insert_default().extend_from_slice(piece);
                continue;
            }
            let restored = match self.begun.take() {
                Some(mut record) => {
                    record.extend_from_slice(piece);
                    self.machine.restore(&record)
                }
                None => self.machine.restore(piece),
            };
            restored.map_err(|error| Reason::Restore(error.to_string()))?;
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Box<dyn Restoring>, Reason> {
        if self.begun.is_some() { Err(Malformed::Truncated.into()) } else { Ok(self.machine) }
    }
}
