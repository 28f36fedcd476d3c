//! The records in a snapshot of an in-memory machine with sessions. Format: `schema/raft-server.md`.
//!
//! An on-disk machine has the session table among its own records, in a format that only it knows. So a snapshot from
//! memory can be translated for it, but not the other way round.

use super::codec::{PutFields, Reader};

/// The prefix that distinguishes session commands and records from the wrapped machine's. It is invalid UTF-8.
pub(crate) const SESSION_PREFIX: &[u8] = b"\xFFsession";

/// The lengths of a row's key: a session, or a session and a sequence number.
const KEY_LENGTHS: [usize; 2] = [16, 24];

pub(crate) enum SessionRecord<'a> {
    /// A row of the session table. All rows precede the wrapped machine's records.
    Row { key: &'a [u8], value: &'a [u8] },
    /// A record of the wrapped machine.
    Own(&'a [u8]),
}

impl<'a> SessionRecord<'a> {
    pub(crate) fn decode(record: &'a [u8]) -> Self {
        let Some(mut row) = record.strip_prefix(SESSION_PREFIX).map(Reader) else {
            return Self::Own(record);
        };
        match row.read_bytes() {
            Ok([]) if row.0.starts_with(SESSION_PREFIX) => Self::Own(row.0),
            Ok(key) if KEY_LENGTHS.contains(&key.len()) => Self::Row { key, value: row.0 },
            // An on-disk machine's records are not escaped.
            _ => Self::Own(record),
        }
    }
}

/// Encodes a row of the session table as a snapshot record. An empty `key` is an escape: `value` is then one of the
/// user's own records, which happens to start with `SESSION_PREFIX`.
pub(crate) fn encode_row(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut record = SESSION_PREFIX.to_vec();
    record.put_bytes(key);
    record.extend_from_slice(value);
    record
}
