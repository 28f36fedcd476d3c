//! The bytes of one part of a trailing log. Format: `schema/raft-server.md`.

use sunstar_base::checksum::crc32c;
use sunstar_base::{Bytes, Index, Term, WallTime};
use sunstar_raft::{Entry, EntryKind};

use super::codec::{Malformed, PutFields, Reader, VERSION};
use crate::parts::TrailPart;

pub(crate) fn encode(part: TrailPart, entries: &[Entry]) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.reserve(entries.iter().map(Entry::cost).sum());
    out.put_u64(part.identity);
    out.put_u32(part.log.0);
    out.put_u64(part.first.0);
    for entry in entries {
        out.put_u64(entry.term.0);
        out.put_u64(entry.timestamp.0);
        out.push(match entry.kind {
            EntryKind::Command => 0,
            EntryKind::Noop => 1,
            EntryKind::Configuration => 2,
        });
        out.put_bytes(&entry.payload);
    }
    out.put_u32(crc32c(&out));
    out
}

/// Decodes the entries of `part`. Fails if the bytes are damaged, or are those of another part.
pub(crate) fn decode(part: TrailPart, bytes: &[u8]) -> Result<Vec<Entry>, Malformed> {
    let (body, checksum) = bytes.split_last_chunk().ok_or(Malformed::Truncated)?;
    let mut reader = Reader(body);
    reader.check_version()?;
    if crc32c(body) != u32::from_le_bytes(*checksum) {
        return Err(Malformed::Invalid("checksum"));
    }
    if (reader.u64()?, reader.u32()?, reader.u64()?) != (part.identity, part.log.0, part.first.0) {
        return Err(Malformed::Invalid("name"));
    }
    (part.first.0..=part.last.0).map(|index| read_entry(Index(index), &mut reader)).collect()
}

fn read_entry(index: Index, reader: &mut Reader<'_>) -> Result<Entry, Malformed> {
    let (term, timestamp) = (Term(reader.u64()?), WallTime(reader.u64()?));
    let kind = match reader.u8()? {
        0 => EntryKind::Command,
        1 => EntryKind::Noop,
        2 => EntryKind::Configuration,
        _ => return Err(Malformed::Invalid("kind of entry")),
    };
    Ok(Entry { term, index, timestamp, kind, payload: Bytes::copy_of(reader.read_bytes()?) })
}
