//! An export as a sequence of parts: a head, entries, the chunks of the state, and an empty part. Format:
//! `schema/raft-server.md`.

use futures_channel::mpsc;
use sunstar_base::{GroupId, WallTime};

use super::codec::{Malformed, Put, Reader, length};
use super::payload::Payload;
use crate::api::config::Founding;

/// What an export has before the state's records.
pub(crate) struct Preamble {
    /// The commands in those records, and the time of the last.
    pub commands: u64,
    pub time: WallTime,
    /// The stamps and payloads of entries whose commands follow them.
    pub entries: Vec<(WallTime, Vec<u8>)>,
}

/// An export that is to become a new group.
pub(crate) struct Import {
    pub group: GroupId,
    pub founding: Founding,
    pub preamble: Preamble,
    /// The remaining parts. If they end before the empty one, the caller has given up.
    pub chunks: mpsc::Receiver<Vec<u8>>,
}

impl Preamble {
    pub(super) fn into_parts(self) -> Vec<Vec<u8>> {
        let mut head = Vec::new();
        head.put_u64(self.commands);
        head.put_u64(self.time.0);
        head.put_u32(length(self.entries.len()));
        let entries = self
            .entries
            .into_iter()
            .map(|(time, payload)| [&time.0.to_le_bytes(), &payload[..]].concat());
        std::iter::once(head).chain(entries).collect()
    }

    /// Reads the first part. Also returns how many parts follow for [`Self::push_entry`].
    pub(crate) fn decode_head(part: &[u8]) -> Result<(Self, u32), Malformed> {
        let mut reader = Reader(part);
        Ok((
            Self { commands: reader.u64()?, time: WallTime(reader.u64()?), entries: Vec::new() },
            reader.u32()?,
        ))
    }

    pub(crate) fn push_entry(&mut self, part: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader(part);
        let time = WallTime(reader.u64()?);
        let Payload::Commands(_) = Payload::decode(reader.0)? else {
            return Err(Malformed::Invalid("kind of entry"));
        };
        self.entries.push((time, reader.0.to_vec()));
        Ok(())
    }
}
