//! Encodes a group's exported state: a header, log entries, the state's chunks, and an empty terminator. Format:
//! `schema/raft-server.md`.

use futures_channel::mpsc;
use sunstar_base::{GroupId, WallTime};

use super::codec::{Malformed, PutFields, Reader, length_u32};
use super::payload::Payload;
use super::roster::IMPORTED_ROSTER_VERSION;
use crate::api::config::InitialConfig;

/// The start of a group's exported state, before the state machine's own records.
pub(crate) struct ExportPreamble {
    /// The number of commands applied to the exported state.
    pub applied_command_count: u64,
    pub log_time: WallTime,
    /// The membership version of the exported group.
    pub roster_version: u64,
    /// The number of session rows among the records, if an on-disk machine with sessions wrote them.
    pub disk_session_rows: Option<u64>,
    /// The timestamps and payloads of logged entries that are not yet applied to the exported state.
    pub unapplied_entries: Vec<(WallTime, Vec<u8>)>,
}

/// A request to create a new group from exported state.
pub(crate) struct ImportRequest {
    pub group: GroupId,
    pub initial_config: InitialConfig,
    pub preamble: ExportPreamble,
    /// The state's chunks, terminated by an empty one. If the channel closes earlier, the import was cancelled.
    pub chunks: mpsc::Receiver<Vec<u8>>,
}

impl ExportPreamble {
    pub(super) fn into_encoded_chunks(self) -> Vec<Vec<u8>> {
        let mut head = Vec::new();
        head.put_u64(self.applied_command_count);
        head.put_u64(self.log_time.0);
        head.put_u32(length_u32(self.unapplied_entries.len()));
        head.put_u64(self.roster_version);
        if let Some(rows) = self.disk_session_rows {
            head.put_u64(rows);
        }
        let unapplied = self.unapplied_entries.into_iter();
        let entries =
            unapplied.map(|(time, payload)| [&time.0.to_le_bytes(), &payload[..]].concat());
        std::iter::once(head).chain(entries).collect()
    }

    /// Decodes an export's header. Also returns the number of entries that follow, for [`Self::push_entry`].
    pub(crate) fn decode_header(part: &[u8]) -> Result<(Self, u32), Malformed> {
        let mut reader = Reader(part);
        let (applied_command_count, log_time) = (reader.u64()?, WallTime(reader.u64()?));
        let (unapplied_entries, entry_count) = (Vec::new(), reader.u32()?);
        // An export without a version may come from a group that was itself imported.
        let roster_version = reader.trailing_u64()?.unwrap_or(IMPORTED_ROSTER_VERSION);
        let preamble = Self {
            applied_command_count,
            log_time,
            roster_version,
            disk_session_rows: reader.trailing_u64()?,
            unapplied_entries,
        };
        Ok((preamble, entry_count))
    }

    pub(crate) fn push_entry(&mut self, part: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader(part);
        let time = WallTime(reader.u64()?);
        let Payload::Commands(_) = Payload::decode(reader.0)? else {
            return Err(Malformed::Invalid("kind of entry"));
        };
        self.unapplied_entries.push((time, reader.0.to_vec()));
        Ok(())
    }
}
