//! The packed encoding of the most frequent messages, appends and acknowledgements: structs and one payload blob, read
//! in place.

use std::fmt;
use std::slice;

use sunstar_base::{GroupId, Index, Term};

use super::{PeerBody, PeerEntry, PeerMessage};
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

/// The entries of an append, in order.
#[derive(Clone, Default)]
pub struct Entries<'a> {
    /// The headers of the remaining entries.
    entry_headers: slice::Iter<'a, EntryRow>,
    /// The concatenated payloads of the remaining entries.
    payloads: &'a [u8],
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
        let body = PeerBody::Append {
            previous_index: Index(row.previous_index()),
            previous_term: Term(row.previous_term()),
            commit_index: Index(row.commit_index()),
            entries: Entries { entry_headers: rows.iter(), payloads: own },
        };
        Some(PeerMessage { group: GroupId(row.group()), term: Term(row.term()), body })
    }

    fn next_acknowledgement(&mut self) -> Option<PeerMessage<'a>> {
        let row = schema::Acknowledgement(*self.acknowledgements.split_off_first()?);
        let match_index = Index(row.match_index());
        let (provisional, partial) = (row.provisional() != 0, row.partial() != 0);
        let body = PeerBody::AppendResponse { match_index, provisional, partial };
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

impl<'a> Iterator for Entries<'a> {
    type Item = PeerEntry<'a>;

    #[inline]
    fn next(&mut self) -> Option<PeerEntry<'a>> {
        let row = schema::EntryHead(*self.entry_headers.next()?);
        let (payload, rest) = self.payloads.split_at(row.length() as usize);
        self.payloads = rest;
        let (term, timestamp, kind) = (Term(row.term()), row.timestamp(), row.kind());
        Some(PeerEntry { term, timestamp, kind, payload })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.entry_headers.size_hint()
    }
}

impl ExactSizeIterator for Entries<'_> {}

impl fmt::Debug for Entries<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.clone()).finish()
    }
}

#[inline]
fn payload_bytes(entries: &[EntryRow]) -> usize {
    entries.iter().map(|&row| schema::EntryHead(row).length() as usize).sum()
}
