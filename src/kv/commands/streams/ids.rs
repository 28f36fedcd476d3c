//! Parses the stream entry IDs in command arguments.

use sunstar_rdb::StreamId;

use crate::calls::arguments::CollectionEnd;
use crate::calls::failure::{Failure, owned_error, static_error};
use crate::calls::{Outcome, work};

const INVALID_ID: Failure =
    static_error("ERR Invalid stream ID specified as stream command argument");

/// The entry ID argument of `XADD`: explicit, or partly or fully generated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`: a fully generated ID.
    Auto,
    /// `ms-*`: the given milliseconds with a generated sequence number.
    AutoSequence(u64),
    Exactly(StreamId),
}

impl NewId {
    pub(super) fn parse(text: &[u8]) -> Outcome<Self> {
        match text {
            b"*" => Ok(Self::Auto),
            [ms @ .., b'-', b'*'] => parse_id_part(ms).map(Self::AutoSequence),
            _ => parse(text, 0).map(Self::Exactly),
        }
    }

    /// Returns the ID for a new entry, given the stream's `last` ID and the current time.
    pub(super) fn resolve(self, last: StreamId, unix_ms: u64) -> Outcome<StreamId> {
        let next = last.next().ok_or(static_error(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        match self {
            Self::Auto => Ok(next.max(StreamId::new(unix_ms, 0))),
            Self::AutoSequence(ms) if ms >= next.parts()[0] => Ok(next.max(StreamId::new(ms, 0))),
            Self::Exactly(id) if id >= next => Ok(id),
            _ => Err(static_error(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}

/// Parses `ms-sequence`, or `ms` with the default sequence.
pub(super) fn parse(text: &[u8], default_sequence: u64) -> Outcome<StreamId> {
    let mut numbers = text.splitn(2, |&byte| byte == b'-').map(parse_id_part);
    let ms = numbers.next().ok_or(INVALID_ID)??;
    Ok(StreamId::new(ms, numbers.next().unwrap_or(Ok(default_sequence))?))
}

pub(super) fn parse_all(texts: &[&[u8]]) -> Outcome<Vec<StreamId>> {
    texts.iter().map(|text| parse(text, 0)).collect()
}

/// Parses one end of an ID range into an inclusive bound.
pub(super) fn parse_bound(text: &[u8], end: CollectionEnd) -> Outcome<StreamId> {
    let (name, sequence, inward) = match end {
        CollectionEnd::First => ("start", 0, 1),
        CollectionEnd::Last => ("end", u64::MAX, -1),
    };
    match text {
        b"-" => Ok(StreamId::ZERO),
        b"+" => Ok(StreamId::MAX),
        [b'(', id @ ..] => {
            let id = parse(id, sequence)?.0.checked_add_signed(inward).map(StreamId);
            id.ok_or_else(|| owned_error(format!("ERR invalid {name} ID for the interval")))
        }
        _ => parse(text, sequence),
    }
}

fn parse_id_part(text: &[u8]) -> Outcome<u64> {
    work::charge_parsing(text);
    str::from_utf8(text.trim_ascii_start()).ok().and_then(|it| it.parse().ok()).ok_or(INVALID_ID)
}
