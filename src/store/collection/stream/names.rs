//! The names of fields, which packed entries share.
//!
//! A *page* is a record of several sets of names. New entries use the newest page, which gains sets until it is full.
//! So pages ascend with the entries, and need no counts of their users: when entries go, the pages between those of
//! their neighbours go too. An entry begins with its *place*: the page's number and an offset in it.

use std::ops::Range;

use super::fields::{EntryFields, push_text, take_text};
use super::records::{PAGES, push_number, take_number};
use crate::collection::value::Collection;

/// Bytes of a page, at most. It belongs to the format, and bounds what a few bytes of an entry can stand for.
pub(super) const PAGE_BYTES: usize = 2 << 10;

/// Sets in a page, at most. Each new entry searches them, and each new set rewrites them.
const PAGE_SETS: usize = 32;

/// Bytes of a page's number and of a set's length, at most.
const OVERHEAD_MAX: usize = 12;

/// The key of the newest page. The others have their numbers as keys.
const NEWEST: &[u8] = &[];

/// Where an entry's names are.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) page: u64,
    /// 0 if they are too long for a page, and stand in the entry.
    pub(super) offset: usize,
}

/// Reads the fields of packed entries, and remembers the page of the last one.
pub(super) struct Names<'a> {
    stream: &'a Collection<'a>,
    current: Option<(u64, &'a [u8])>,
}

impl Place {
    pub(super) fn take(bytes: &mut &[u8]) -> Self {
        let number = take_number(bytes);
        let offset = usize::try_from(number % PAGE_BYTES as u64).expect("less than a page");
        Self { page: number / PAGE_BYTES as u64, offset }
    }

    pub(super) fn push(self, out: &mut Vec<u8>) {
        push_number(out, self.page.wrapping_mul(PAGE_BYTES as u64) | self.offset as u64);
    }
}

impl<'a> Names<'a> {
    pub(super) const fn of(stream: &'a Collection<'a>) -> Self {
        Self { stream, current: None }
    }

    #[inline]
    pub(super) fn fields(&mut self, mut packed: &'a [u8]) -> EntryFields<'a> {
        let Place { page, offset } = Place::take(&mut packed);
        if offset == 0 {
            return EntryFields::with_own_names(packed);
        }
        let bytes = match self.current {
            Some((number, bytes)) if number == page => bytes,
            _ => self.current.insert((page, self.stream.page(page))).1,
        };
        EntryFields::packed(take_text(&mut bytes.get(offset..).unwrap_or_default()), packed)
    }
}

impl Collection<'_> {
    /// The place of these names for a new entry, and whether a page has been closed for them.
    pub(super) fn share_names(&mut self, names: &[u8]) -> (Place, bool) {
        let newest = PAGES.peek(self, NEWEST).unwrap_or_default();
        let (mut rest, mut sets) = (newest, 0);
        let number = take_number(&mut rest);
        if names.len() > PAGE_BYTES - OVERHEAD_MAX {
            return (Place { page: number, offset: 0 }, false);
        }
        while !rest.is_empty() {
            let offset = newest.len() - rest.len();
            if take_text(&mut rest) == names {
                return (Place { page: number, offset }, false);
            }
            sets += 1;
        }
        let mut bytes = Vec::with_capacity(newest.len() + OVERHEAD_MAX + names.len());
        bytes.extend_from_slice(newest);
        let is_full = sets >= PAGE_SETS || bytes.len() + names.len() > PAGE_BYTES - OVERHEAD_MAX;
        if is_full {
            PAGES.put(self, &number.to_be_bytes(), &bytes);
            bytes.clear();
        }
        let page = number.wrapping_add(is_full.into());
        if bytes.is_empty() {
            push_number(&mut bytes, page);
        }
        let offset = bytes.len();
        push_text(&mut bytes, names);
        PAGES.put(self, NEWEST, &bytes);
        (Place { page, offset }, is_full)
    }

    /// The number of the page that new entries use.
    pub(super) fn newest_page(&self) -> u64 {
        take_number(&mut PAGES.peek(self, NEWEST).unwrap_or_default())
    }

    /// Removes pages that no entry uses. The newest stays.
    pub(super) fn remove_pages(&mut self, numbers: Range<u64>) {
        if !numbers.is_empty() {
            let [first, end] =
                [numbers.start, numbers.end].map(|it| PAGES.rank(self, &it.to_be_bytes()));
            self.remove_range(first..end);
        }
    }

    fn page(&self, number: u64) -> &[u8] {
        let newest = PAGES.peek(self, NEWEST).filter(|it| take_number(&mut &**it) == number);
        newest.or_else(|| PAGES.peek(self, &number.to_be_bytes())).unwrap_or_default()
    }
}
