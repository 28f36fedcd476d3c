//! The packed encoding of the most frequent messages, appends and acknowledgements: structs and one payload blob, read
//! in place.

use sunstar_base::{Bytes, GroupId, Index, Term, WallTime};
use sunstar_raft::{Entry, MessageBody};

use super::{PeerBody, PeerMessage, entry_kind_from_number};
use crate::WireError;
use crate::flat::FlatTable;
use crate::generated::peer::{self as schema, PeerBatch};

pub(super) type AppendRow = [u8; size_of::<schema::Entries>()];

pub(super) type EntryRow = [u8; size_of::<schema::EntryHead>()];

pub(super) type AcknowledgementRow = [u8; size_of::<schema::Acknowledgement>()];

pub(super) type ClockRow = [u8; size_of::<schema::Clock>()];

/// An iterator over a batch's appends and acknowledgements.
#[derive(Clone)]
pub(super) struct PackedMessages<'a> {
    appends: &'a [AppendRow],
    /// The entry headers of all `appends`, concatenated.
    entries: &'a [EntryRow],
    /// The payloads of all `entries`, concatenated.
    payloads: &'a [u8],
    acknowledgements: &'a [AcknowledgementRow],
}

impl<'a> PackedMessages<'a> {
    /// Parses the appends and acknowledgements of `batch`.
    ///
    /// # Errors
    /// If their vectors are out of bounds, or have inconsistent counts or lengths.
    pub(super) fn parse(batch: &FlatTable<'a>) -> Result<Self, WireError> {
        let payloads = batch.vector::<1>(PeerBatch::VT_PAYLOADS)?.unwrap_or_default();
        let packed = Self {
            appends: batch.vector(PeerBatch::VT_APPENDS)?.unwrap_or_default(),
            entries: batch.vector(PeerBatch::VT_ENTRIES)?.unwrap_or_default(),
            payloads: payloads.as_flattened(),
            acknowledgements: batch.vector(PeerBatch::VT_ACKNOWLEDGEMENTS)?.unwrap_or_default(),
        };
        let counts = packed.appends.iter().map(|&row| schema::Entries(row).count() as usize);
        if counts.sum::<usize>() != packed.entries.len() {
            return Err(WireError::Malformed("its appends have other entries than it has".into()));
        }
        let (claimed, present) = (payload_bytes(packed.entries), packed.payloads.len());
        if claimed == present {
            Ok(packed)
        } else {
            Err(WireError::DataLength { claimed, present })
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.appends.len() + self.acknowledgements.len()
    }

    fn next_append(&mut self) -> Option<PeerMessage<'a>> {
        let row = schema::Entries(*self.appends.split_off_first()?);
        let (rows, entries) = self.entries.split_at(row.count() as usize);
        let (own, payloads) = self.payloads.split_at(payload_bytes(rows));
        (self.entries, self.payloads) = (entries, payloads);
        if self.appends.is_empty() {
            // `parse` has checked that the counts and lengths add up.
            assert_eq!((entries.len(), payloads.len()), (0, 0), "entries of no append");
        }
        let (previous_index, commit_index) =
            (Index(row.previous_index()), Index(row.commit_index()));
        let previous_term = Term(row.previous_term());
        let body = copy_entries(previous_index, rows, own).map(|entries| MessageBody::Append {
            previous_index,
            previous_term,
            commit_index,
            entries,
        });
        let body = body.map_or(PeerBody::Unknown, PeerBody::Raft);
        Some(PeerMessage { group: GroupId(row.group()), term: Term(row.term()), body })
    }

    fn next_acknowledgement(&mut self) -> Option<PeerMessage<'a>> {
        let row = schema::Acknowledgement(*self.acknowledgements.split_off_first()?);
        let match_index = Index(row.match_index());
        let (provisional, partial) = (row.provisional() != 0, row.partial() != 0);
        let body =
            PeerBody::Raft(MessageBody::AppendResponse { match_index, provisional, partial });
        Some(PeerMessage { group: GroupId(row.group()), term: Term(row.term()), body })
    }
}

impl<'a> Iterator for PackedMessages<'a> {
    type Item = PeerMessage<'a>;

    #[inline]
    fn next(&mut self) -> Option<PeerMessage<'a>> {
        self.next_append().or_else(|| self.next_acknowledgement())
    }
}

/// Copies the entries after `index` out of the frame. This is a follower's only copy: the log and the state machine
/// share it. Returns `None` if a kind is unknown or an index overflows.
fn copy_entries(mut index: Index, rows: &[EntryRow], mut payloads: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::with_capacity(rows.len());
    for row in rows.iter().copied().map(schema::EntryHead) {
        index = Index(index.0.checked_add(1)?);
        let (term, timestamp) = (Term(row.term()), WallTime(row.timestamp()));
        let kind = entry_kind_from_number(row.kind())?;
        let payload = Bytes::copy_of(payloads.split_off(..row.length() as usize)?);
        entries.push(Entry { term, index, timestamp, kind, payload });
    }
    Some(entries)
}

#[inline]
fn payload_bytes(entries: &[EntryRow]) -> usize {
    entries.iter().map(|&row| schema::EntryHead(row).length() as usize).sum()
}
