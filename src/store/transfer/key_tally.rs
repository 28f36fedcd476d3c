//! Counts a slot's keys and their memory from the pieces of a restore, without loading them.
//!
//! A memory estimate depends only on sizes, so it is that of a group that has loaded the pieces.

use super::piece::{EntryChange, SlotPiece};
use crate::collection::{CollectionSize, ValueFormat};
use crate::string::{LongString, StringPart};
use crate::table::cost_without_big_value;

/// The totals of the keys that have not expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotKeyTotals {
    /// The number of keys.
    pub count: u64,
    /// Their memory estimate.
    pub bytes: u64,
    /// The earliest deadline of any key, field or record, even one that has passed.
    pub first_expiry: Option<u64>,
}

/// Adds up the keys in the pieces of one slot, which must come in order.
pub struct KeyTally {
    now_ms: u64,
    totals: SlotKeyTotals,
    /// The latest key, whose value may have further parts.
    open_key: Option<OpenKey>,
}

struct OpenKey {
    /// The bytes of the key, and of a value that is stored with it.
    inline_bytes: usize,
    expiry: u64,
    value: BigValueSize,
}

enum BigValueSize {
    None,
    String(usize),
    Collection(CollectionSize),
}

impl KeyTally {
    /// `now_ms` is the time by which keys expire, on the slot's clock.
    pub fn new(now_ms: u64) -> Self {
        Self { now_ms, totals: SlotKeyTotals::default(), open_key: None }
    }

    /// Counts the keys of `piece`, and returns a piece with only its internal records. Returns `None` if it removes anything,
    /// or if a part is not behind the rest of its value.
    pub fn take_keys(&mut self, piece: &SlotPiece<'_>) -> Option<Vec<u8>> {
        let mut records = Vec::new();
        piece.header.write(&mut records);
        for change in piece.entry_changes() {
            let EntryChange::Put { name, meta, format, value } = change else { return None };
            self.totals.add_deadline(meta.expiry);
            if name.is_internal {
                change.write(&mut records);
                continue;
            }
            if !format.is_continuation() {
                self.close_key();
                self.open_key = Some(OpenKey::new(name.key, meta.expiry, format, value));
            }
            format.only_adds_elements(value).then_some(())?;
            self.add_part(format, value)?;
        }
        Some(records)
    }

    /// Returns the totals after the last piece.
    pub fn finish(mut self) -> SlotKeyTotals {
        self.close_key();
        self.totals
    }

    fn add_part(&mut self, format: ValueFormat, part: &[u8]) -> Option<()> {
        use ValueFormat::{FirstPart, FirstStringPart, NextPart, NextStringPart, Packed, String};
        match (format, &mut self.open_key.as_mut()?.value) {
            (String | Packed(_), _) => {}
            (FirstStringPart | NextStringPart, BigValueSize::String(len)) => {
                *len = StringPart::parse_trusted(part).string_len();
            }
            (FirstPart(kind) | NextPart(kind), BigValueSize::Collection(size))
                if size.kind() == kind =>
            {
                size.add_part(part, |deadline| {
                    self.totals.add_deadline(deadline);
                    deadline > self.now_ms
                });
            }
            _ => return None,
        }
        Some(())
    }

    fn close_key(&mut self) {
        let is_live = |key: &OpenKey| key.expiry == 0 || key.expiry > self.now_ms;
        let Some(key) = self.open_key.take().filter(is_live) else { return };
        let value_bytes = match key.value {
            BigValueSize::None => 0,
            BigValueSize::String(len) => LongString::memory_bytes_for(len),
            BigValueSize::Collection(size) if size.is_empty() => return,
            BigValueSize::Collection(size) => size.memory_bytes(),
        };
        self.totals.count += 1;
        self.totals.bytes +=
            cost_without_big_value(key.inline_bytes, key.expiry != 0).bytes + value_bytes;
    }
}

impl SlotKeyTotals {
    fn add_deadline(&mut self, deadline: u64) {
        if deadline != 0 {
            self.first_expiry = Some(self.first_expiry.map_or(deadline, |it| it.min(deadline)));
        }
    }
}

impl OpenKey {
    fn new(key: &[u8], expiry: u64, format: ValueFormat, part: &[u8]) -> Self {
        let (value, inline_bytes) = match format {
            ValueFormat::String | ValueFormat::Packed(_) => (BigValueSize::None, part.len()),
            ValueFormat::FirstPart(kind) | ValueFormat::NextPart(kind) => {
                (BigValueSize::Collection(CollectionSize::new(kind)), 0)
            }
            ValueFormat::FirstStringPart | ValueFormat::NextStringPart => {
                (BigValueSize::String(0), 0)
            }
        };
        Self { inline_bytes: key.len() + inline_bytes, expiry, value }
    }
}
