//! Deduplicated field names, shared by a stream's packed entries.
//!
//! A *page* is a record of several sets of names. New entries use the newest page, which gains sets until it is full.
//! So pages ascend with the entries, and need no reference counts: removing entries also removes the pages between
//! those of their neighbours. An entry begins with a reference to its names: the page's number and an offset in it.

use std::ops::Range;

use super::fields::{EntryFields, push_string, take_string};
use super::records::{FIELD_NAME_PAGES, push_varint, take_varint};
use crate::collection::value::Collection;

/// The maximum size of a record of field names that stream entries share. It is part of the format, and bounds how much
/// a packed entry grows when it is decoded.
pub(super) const NAME_PAGE_BYTES: usize = 2 << 10;

/// The most lists of field names in one shared record. Each new entry searches it, and each new list rewrites it.
const NAME_SETS_PER_PAGE: usize = 32;

/// The most bytes that a record of shared field names needs for its own number and one list's length prefix.
const NAME_SET_OVERHEAD_MAX: usize = 12;

/// The record key of the newest page of shared field names. Older pages are keyed by their number.
const NEWEST_NAME_PAGE_KEY: &[u8] = &[];

#[derive(Clone, Copy)]
pub(super) struct FieldNamesRef {
    pub(super) page: u64,
    /// The field names' offset in their shared record, or 0 if they are too long to share and are stored in the entry.
    pub(super) offset: usize,
}

/// Decodes the fields of packed entries, caching the most recently used field-name page.
pub(super) struct FieldNameResolver<'a> {
    stream: &'a Collection<'a>,
    cached_page: Option<(u64, &'a [u8])>,
}

impl FieldNamesRef {
    pub(super) fn decode(bytes: &mut &[u8]) -> Self {
        let number = take_varint(bytes);
        let offset = usize::try_from(number % NAME_PAGE_BYTES as u64).expect("less than a page");
        Self { page: number / NAME_PAGE_BYTES as u64, offset }
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        push_varint(out, self.page.wrapping_mul(NAME_PAGE_BYTES as u64) | self.offset as u64);
    }
}

impl<'a> FieldNameResolver<'a> {
    pub(super) const fn new(stream: &'a Collection<'a>) -> Self {
        Self { stream, cached_page: None }
    }

    #[inline]
    pub(super) fn fields(&mut self, mut packed: &'a [u8]) -> EntryFields<'a> {
        let FieldNamesRef { page, offset } = FieldNamesRef::decode(&mut packed);
        if offset == 0 {
            return EntryFields::with_inline_names(packed);
        }
        let bytes = match self.cached_page {
            Some((number, bytes)) if number == page => bytes,
            _ => self.cached_page.insert((page, self.stream.field_name_page(page))).1,
        };
        EntryFields::from_packed(take_string(&mut bytes.get(offset..).unwrap_or_default()), packed)
    }
}

impl Collection<'_> {
    /// Finds or adds `names` in the stream's newest record of shared field names (a *page*). Returns their location,
    /// and whether a new page had to be started.
    pub(super) fn intern_names(&mut self, names: &[u8]) -> (FieldNamesRef, bool) {
        let newest = FIELD_NAME_PAGES.get_unmetered(self, NEWEST_NAME_PAGE_KEY).unwrap_or_default();
        let (mut rest, mut sets) = (newest, 0);
        let number = take_varint(&mut rest);
        if names.len() > NAME_PAGE_BYTES - NAME_SET_OVERHEAD_MAX {
            return (FieldNamesRef { page: number, offset: 0 }, false);
        }
        while !rest.is_empty() {
            let offset = newest.len() - rest.len();
            if take_string(&mut rest) == names {
                return (FieldNamesRef { page: number, offset }, false);
            }
            sets += 1;
        }
        let mut bytes = Vec::with_capacity(newest.len() + NAME_SET_OVERHEAD_MAX + names.len());
        bytes.extend_from_slice(newest);
        let is_full = sets >= NAME_SETS_PER_PAGE
            || bytes.len() + names.len() > NAME_PAGE_BYTES - NAME_SET_OVERHEAD_MAX;
        if is_full {
            FIELD_NAME_PAGES.put(self, &number.to_be_bytes(), &bytes);
            bytes.clear();
        }
        let page = number.wrapping_add(is_full.into());
        if bytes.is_empty() {
            push_varint(&mut bytes, page);
        }
        let offset = bytes.len();
        push_string(&mut bytes, names);
        FIELD_NAME_PAGES.put(self, NEWEST_NAME_PAGE_KEY, &bytes);
        (FieldNamesRef { page, offset }, is_full)
    }

    /// Returns the number of the record (*page*) in which new stream entries store their shared field names.
    pub(super) fn newest_name_page(&self) -> u64 {
        take_varint(
            &mut FIELD_NAME_PAGES.get_unmetered(self, NEWEST_NAME_PAGE_KEY).unwrap_or_default(),
        )
    }

    /// Removes field-name pages that no stream entry uses, except the newest page.
    pub(super) fn remove_name_pages(&mut self, numbers: Range<u64>) {
        if !numbers.is_empty() {
            let [first, end] = [numbers.start, numbers.end]
                .map(|it| FIELD_NAME_PAGES.rank(self, &it.to_be_bytes()));
            self.remove_range(first..end);
        }
    }

    fn field_name_page(&self, number: u64) -> &[u8] {
        let newest = FIELD_NAME_PAGES.get_unmetered(self, NEWEST_NAME_PAGE_KEY);
        let newest = newest.filter(|it| take_varint(&mut &**it) == number);
        newest
            .or_else(|| FIELD_NAME_PAGES.get_unmetered(self, &number.to_be_bytes()))
            .unwrap_or_default()
    }
}
