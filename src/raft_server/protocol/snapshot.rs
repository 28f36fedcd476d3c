//! A snapshot as a sequence of chunks: a header, then the state machine's records. Format: `schema/raft-server.md`.
//!
//! Storage and transfers pass chunks on without reading them. So no more than a chunk and a record of a snapshot need
//! be in memory at a time.

use std::borrow::Cow;

use sunstar_merge::Cut;
use sunstar_raft::Configuration;

use super::codec::{Malformed, PutFields, Reader, VERSION, length_u32};
use super::roster::{FoundingRecord, Roster};
use super::session_record::SessionRecord;
use crate::api::error::Reason;
use crate::parts::CHUNK_BYTES_MAX;

/// A flag in a record fragment's length, set if the next fragment continues the record.
const RECORD_CONTINUES_FLAG: u32 = 1 << 31;
const FRAGMENT_HEADER_BYTES: usize = 4;

/// The header version that has a `body_kind` field. Older hosts reject it rather than misread the snapshot.
const VERSION_WITH_BODY_KIND: u8 = 2;

/// A snapshot's first chunk: the group's members and other metadata, as of the last entry that the snapshot covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHeader {
    pub founding_record: FoundingRecord,
    pub roster: Roster,
    /// The number of commands applied.
    pub command_count: u64,
    pub cut: Cut,
    pub body_kind: SnapshotBodyKind,
}

/// The kind of data that follows a snapshot header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotBodyKind {
    /// The body holds the state machine's records.
    Records {
        /// The commands in the records beyond the header's position. An on-disk machine can be ahead after a restart.
        commands_beyond_header: u64,
        /// The number of session rows among the records, if an on-disk machine with sessions wrote them.
        disk_session_rows: Option<u64>,
    },
    /// An in-memory member's records, which this host's on-disk machine may have loaded only in part.
    LoadingToDisk,
    /// No records, because an on-disk machine stores the state itself.
    KeptByOnDiskMachine,
    /// An empty snapshot that marks the group as absent from this host, whatever its logs contain (`group::deletion`).
    Tombstone,
}

impl SnapshotBodyKind {
    /// A snapshot body with the state at exactly the header's log position: the only kind in format version 1.
    pub(crate) const PLAIN: Self =
        Self::Records { commands_beyond_header: 0, disk_session_rows: None };
}

/// A snapshot that is durable.
pub(crate) struct StoredSnapshot {
    pub header: SnapshotHeader,
    /// The total size of the snapshot's chunks.
    pub bytes: u64,
}

impl StoredSnapshot {
    pub(crate) fn is_tombstone(&self) -> bool {
        self.header.body_kind == SnapshotBodyKind::Tombstone
    }
}

impl SnapshotHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        self.founding_record.encode(&mut out);
        self.roster.encode(&mut out);
        out.put_u64(self.command_count);
        out.put_bytes(&self.cut.encode());
        let (kind, commands_beyond_header) = match self.body_kind {
            SnapshotBodyKind::PLAIN => return out,
            SnapshotBodyKind::Records { commands_beyond_header, .. } => (0, commands_beyond_header),
            SnapshotBodyKind::KeptByOnDiskMachine => (1, 0),
            SnapshotBodyKind::Tombstone => (2, 0),
            SnapshotBodyKind::LoadingToDisk => (3, 0),
        };
        out[0] = VERSION_WITH_BODY_KIND;
        out.push(kind);
        out.put_u64(commands_beyond_header);
        if let Some(rows) = self.disk_session_rows() {
            out.put_u64(rows);
        }
        out
    }

    pub(crate) fn disk_session_rows(&self) -> Option<u64> {
        let SnapshotBodyKind::Records { disk_session_rows, .. } = self.body_kind else {
            return None;
        };
        disk_session_rows
    }

    /// Whether the snapshot has the session table of an in-memory machine, given its first chunk of records.
    pub(crate) fn has_sessions_from_memory(&self, first_chunk: &[u8]) -> bool {
        let first = first_chunk.get(FRAGMENT_HEADER_BYTES..).map(SessionRecord::decode);
        self.body_kind == SnapshotBodyKind::PLAIN
            && matches!(first, Some(SessionRecord::Row { .. }))
    }

    /// Returns the number of commands applied to the state in the snapshot's records.
    pub(crate) fn applied_command_count(&self) -> u64 {
        let SnapshotBodyKind::Records { commands_beyond_header, .. } = self.body_kind else {
            return 0;
        };
        self.command_count.saturating_add(commands_beyond_header)
    }

    pub(crate) fn decode(chunk: &[u8]) -> Result<Self, Reason> {
        Ok(Self::read(&mut Reader(chunk))?)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let version = reader.u8()?;
        if !(VERSION..=VERSION_WITH_BODY_KIND).contains(&version) {
            return Err(Malformed::UnknownVersion(version));
        }
        let (founding_record, roster) = (FoundingRecord::decode(reader)?, Roster::decode(reader)?);
        let command_count = reader.u64()?;
        let fits = |cut: &Cut| {
            let mut configurations = cut.lanes.values().map(|point| &point.configuration);
            cut.lanes.keys().copied().eq(founding_record.raft_log_ids(cut.newest.base()))
                && configurations.all(|it| it.is_empty() || Configuration::decode(it).is_ok())
        };
        let cut = Cut::decode(reader.read_bytes()?).ok().filter(fits);
        let body_kind =
            match if version == VERSION { (0, 0) } else { (reader.u8()?, reader.u64()?) } {
                (0, commands_beyond_header) => SnapshotBodyKind::Records {
                    commands_beyond_header,
                    disk_session_rows: reader.trailing_u64()?,
                },
                (1, _) => SnapshotBodyKind::KeptByOnDiskMachine,
                (2, _) => SnapshotBodyKind::Tombstone,
                (3, _) => SnapshotBodyKind::LoadingToDisk,
                _ => return Err(Malformed::Invalid("kind of contents")),
            };
        let cut = cut.ok_or(Malformed::Invalid("cut"))?;
        Ok(Self { founding_record, roster, command_count, cut, body_kind })
    }
}

#[derive(Default)]
pub(crate) struct RecordPacker {
    chunk: Vec<u8>,
    /// The record being packed, and how many of its bytes are already packed.
    current_record: Option<(Vec<u8>, usize)>,
}

impl RecordPacker {
    /// Adds the next record. The caller must then call [`Self::take_full_chunk`] until it returns `None`.
    pub(crate) fn push(&mut self, record: Vec<u8>) {
        assert!(self.current_record.replace((record, 0)).is_none(), "the record before is packed");
    }

    pub(crate) fn take_full_chunk(&mut self) -> Option<Vec<u8>> {
        let (record, from) = self.current_record.take()?;
        let to =
            record.len().min(from + CHUNK_BYTES_MAX - self.chunk.len() - FRAGMENT_HEADER_BYTES);
        let is_continued = to < record.len();
        self.chunk
            .put_u32(length_u32(to - from) | if is_continued { RECORD_CONTINUES_FLAG } else { 0 });
        self.chunk.extend_from_slice(&record[from..to]);
        self.current_record = is_continued.then_some((record, to));
        let is_full = self.chunk.len() + FRAGMENT_HEADER_BYTES > CHUNK_BYTES_MAX;
        is_full.then(|| std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK_BYTES_MAX)))
    }

    /// Returns the final, partly filled chunk, or `None` if it is empty.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        Some(self.chunk).filter(|chunk| !chunk.is_empty())
    }
}

#[derive(Default)]
pub(crate) struct RecordUnpacker {
    /// The bytes read so far of a record that continues in the next chunk.
    partial_record: Option<Vec<u8>>,
}

impl RecordUnpacker {
    /// Takes the next whole record from the front of `chunk`.
    pub(crate) fn take_record<'a>(
        &mut self,
        chunk: &mut &'a [u8],
    ) -> Result<Option<Cow<'a, [u8]>>, Malformed> {
        while !chunk.is_empty() {
            let mut reader = Reader(chunk);
            let head = reader.u32()?;
            let piece = reader.take((head & !RECORD_CONTINUES_FLAG) as usize)?;
            let is_last = head & RECORD_CONTINUES_FLAG == 0;
            *chunk = reader.0;
            if is_last && self.partial_record.is_none() {
                return Ok(Some(piece.into()));
            }
            self.partial_record.get_or_insert_default().extend_from_slice(piece);
            if is_last {
                return Ok(self.partial_record.take().map(Cow::Owned));
            }
        }
        Ok(None)
    }

    pub(crate) fn finish(self) -> Result<(), Malformed> {
        if self.partial_record.is_some() { Err(Malformed::Truncated) } else { Ok(()) }
    }
}
