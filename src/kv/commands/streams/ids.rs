//! The IDs of entries, as commands give them.

use sunstar_rdb::StreamId;

use crate::calls::arguments::End;
use crate::calls::failure::{Failure, fixed, worded};
use crate::calls::work;

const INVALID: Failure = fixed("ERR Invalid stream ID specified as stream command argument");

/// The ID that `XADD` asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`.
    Any,
    /// `ms-*`.
    Within(u64),
    Exactly(StreamId),
}

impl NewId {
    pub(super) fn read(text: &[u8]) -> Result<Self, Failure> {
        match text {
            b"*" => Ok(Self::Any),
            [ms @ .., b'-', b'*'] => number(ms).map(Self::Within),
            _ => read(text, 0).map(Self::Exactly),
        }
    }

    /// The ID of the entry that follows `last` at this date.
    pub(super) fn after(self, last: StreamId, date_ms: u64) -> Result<StreamId, Failure> {
        let next = last.next().ok_or(fixed(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        match self {
            Self::Any => Ok(next.max(StreamId::new(date_ms, 0))),
            Self::Within(ms) if ms >= next.parts()[0] => Ok(next.max(StreamId::new(ms, 0))),
            Self::Exactly(id) if id >= next => Ok(id),
            _ => Err(fixed(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}

/// Parses `ms-sequence`, or `ms` with the default sequence.
pub(super) fn read(text: &[u8], default_sequence: u64) -> Result<StreamId, Failure> {
    let mut numbers = text.splitn(2, |&byte| byte == b'-').map(number);
    let ms = numbers.next().ok_or(INVALID)??;
    Ok(StreamId::new(ms, numbers.next().unwrap_or(Ok(default_sequence))?))
}

/// Parses the IDs of single entries.
pub(super) fn read_all(texts: &[&[u8]]) -> Result<Vec<StreamId>, Failure> {
    texts.iter().map(|text| read(text, 0)).collect()
}

/// The first or last ID that a range includes.
pub(super) fn bound(text: &[u8], end: End) -> Result<StreamId, Failure> {
    let (name, sequence, inward) = match end {
        End::First => ("start", 0, 1),
        End::Last => ("end", u64::MAX, -1),
    };
    match text {
        b"-" => Ok(StreamId::ZERO),
        b"+" => Ok(StreamId::MAX),
        [b'(', id @ ..] => {
            let id = read(id, sequence)?.0.checked_add_signed(inward).map(StreamId);
            id.ok_or_else(|| worded(format!("ERR invalid {name} ID for the interval")))
        }
        _ => read(text, sequence),
    }
}

fn number(text: &[u8]) -> Result<u64, Failure> {
    work::charge_parsing(text);
    str::from_utf8(text.trim_ascii_start()).ok().and_then(|it| it.parse().ok()).ok_or(INVALID)
}
