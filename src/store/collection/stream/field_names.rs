//! Deduplicated field names, shared by a stream's packed entries.
//!
//! A *page* is a record of several sets of names. New entries use the newest page, which gains sets until it is full.
//! So pages ascend with the entries, and need no reference counts: removing entries also removes the pages between
//! those of their neighbours. An entry begins with a reference to its names: the page's number and an offset in it.

use std::ops::Range;

use super::fields::{EntryFields, push_string, take_string};
use super::records::{FIELD_NAME_PAGES_SECTION, push_varint, take_varint};
use crate::collection::value::Collection;

/// The maximum bytes of one page of field names, which stream entries refer to instead of repeating the names. It is
/// part of the storage format, and bounds how much an entry grows when its names are filled in.
pub(super) const FIELD_NAME_PAGE_BYTES_MAX: usize = 2 << 10;

/// The most lists of field names per record. Kept small, as `XADD` searches the record and rewrites it to add one.
const FIELD_NAME_LISTS_PER_PAGE: usize = 32;

/// The most overhead of storing one list of field names, in bytes: the record's number and the list's length.
const FIELD_NAME_LIST_OVERHEAD_MAX: usize = 12;

/// A stream stores its entries' field names once, in pages. This is the newest page's key; others use their number.
const NEWEST_FIELD_NAME_PAGE_KEY: &[u8] = &[];

#[derive(Clone, Copy)]
pub(super) struct FieldNamesRef {
    pub(super) page: u64,
    /// The field names' offset in their shared record, or 0 if they are too long to share and are stored in the entry.
    pub(super) offset: usize,
}

/// Looks up the shared field names of stream entries that store only values. Caches the last page of names used.
pub(super) struct FieldNameResolver<'a> {
    stream: &'a Collection<'a>,
    cached_page: Option<(u64, &'a [u8])>,
}

impl FieldNamesRef {
    pub(super) fn decode(bytes: &mut &[u8]) -> Self {
        let number = take_varint(bytes);
        let offset =
            usize::try_from(number % FIELD_NAME_PAGE_BYTES_MAX as u64).expect("less than a page");
        Self { page: number / FIELD_NAME_PAGE_BYTES_MAX as u64, offset }
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        push_varint(
            out,
            self.page.wrapping_mul(FIELD_NAME_PAGE_BYTES_MAX as u64) | self.offset as u64,
        );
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
            return EntryFields::with_inline_field_names(packed);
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
        let newest = self.newest_page_bytes().unwrap_or_default();
        let (mut rest, mut sets) = (newest, 0);
        let number = take_varint(&mut rest);
        if names.len() > FIELD_NAME_PAGE_BYTES_MAX - FIELD_NAME_LIST_OVERHEAD_MAX {
            return (FieldNamesRef { page: number, offset: 0 }, false);
        }
        while !rest.is_empty() {
            let offset = newest.len() - rest.len();
            if take_string(&mut rest) == names {
                return (FieldNamesRef { page: number, offset }, false);
            }
            sets += 1;
        }
        let mut bytes =
            Vec::with_capacity(newest.len() + FIELD_NAME_LIST_OVERHEAD_MAX + names.len());
        bytes.extend_from_slice(newest);
        let is_full = sets >= FIELD_NAME_LISTS_PER_PAGE
            || bytes.len() + names.len() > FIELD_NAME_PAGE_BYTES_MAX - FIELD_NAME_LIST_OVERHEAD_MAX;
        if is_full {
            FIELD_NAME_PAGES_SECTION.put(self, &number.to_be_bytes(), &bytes);
            bytes.clear();
        }
        let page = number.wrapping_add(is_full.into());
        if bytes.is_empty() {
            push_varint(&mut bytes, page);
        }
        let offset = bytes.len();
        push_string(&mut bytes, names);
        FIELD_NAME_PAGES_SECTION.put(self, NEWEST_FIELD_NAME_PAGE_KEY, &bytes);
        (FieldNamesRef { page, offset }, is_full)
    }

    /// Stream entries share field names, stored in numbered records (*pages*). Returns the page that new entries use.
    pub(super) fn newest_field_name_page(&self) -> u64 {
        take_varint(&mut self.newest_page_bytes().unwrap_or_default())
    }

    /// Removes field-name pages that no stream entry uses, except the newest page.
    pub(super) fn remove_field_name_pages(&mut self, numbers: Range<u64>) {
        if !numbers.is_empty() {
            let [first, end] = [numbers.start, numbers.end]
                .map(|it| FIELD_NAME_PAGES_SECTION.record_rank(self, &it.to_be_bytes()));
            self.remove_range(first..end);
        }
    }

    fn newest_page_bytes(&self) -> Option<&[u8]> {
        FIELD_NAME_PAGES_SECTION.get_unmetered(self, NEWEST_FIELD_NAME_PAGE_KEY)
    }

    fn field_name_page(&self, number: u64) -> &[u8] {
        let newest = self.newest_page_bytes().filter(|it| take_varint(&mut &**it) == number);
        let older = || FIELD_NAME_PAGES_SECTION.get_unmetered(self, &number.to_be_bytes());
        newest.or_else(older).unwrap_or_default()
    }
}
