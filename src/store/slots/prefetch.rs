//! Finds the keys of several commands before the first of them is executed.
//!
//! In a large state most of what a command costs is waiting for memory: for its slot's table, then for the table's
//! index, then for the entry and its value. Each of these waits needs the one before. But those of different keys do not need each
//! other, and a processor has many under way at once if it is asked for them one right after the other. So the keys
//! are looked up level by level, some commands at a time.
//!
//! Nothing is kept of it but where to look: a command may move what the next one wants. It is in the cache by then.

use std::array;
use std::hint::black_box;
use std::rc::Rc;

use sunstar_base::Slot;

use super::page::PAGE_SLOTS;
use super::tables::SlotTables;
use crate::collection::{Kind, Large};
use crate::table::{Entry, Located, arguments_in};
use crate::tree::Search;

/// So many keys are looked up together: about as many reads as a processor has under way.
pub const AHEAD: usize = 16;

/// Bytes of a cache line, and how many lines of a value are asked for. The processor fetches further ones by itself.
const LINE: usize = 64;
const LINES: usize = 3;

/// A collection of up to so many elements stays in the cache while it is used, and a second search would gain nothing.
const CACHED_MAX: usize = 8 << 10;

/// A longer name takes more time to hash than its element to fetch.
const NAME_MAX: usize = 256;

/// What is going to be done to keys that are fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// They are only read.
    Read,
    /// They may be changed, which also looks at reference counts and at the indexes of deadlines.
    Write,
}

/// Has the processor fetch what is there of these keys, which are [`AHEAD`] at most.
///
/// Each level is read in a loop that does nothing else, so that all its reads fit the processor's window.
#[inline]
pub fn fetch(tables: &SlotTables, keys: &[Located], intent: Intent) {
    fetch_for_calls(tables, keys, intent, &|_| &[]);
}

/// The same for the keys of calls, which `call_at` gives by position. Of a very large collection it also fetches the
/// element that the call probably means.
#[inline]
pub fn fetch_for_calls<'c>(
    tables: &SlotTables,
    keys: &[Located],
    intent: Intent,
    call_at: &dyn Fn(usize) -> &'c [u8],
) {
    let mut found = [None; AHEAD];
    for (found, at) in found.iter_mut().zip(keys) {
        *found = tables.table(at.slot).map(|table| (table, at.hash));
    }
    read(&found, |(table, _)| table.len() ^ usize::from(table.sums().marks > 0));
    if intent == Intent::Write {
        black_box(keys.iter().fold(0, |sum, at| sum ^ tables.beside_table(at.slot)));
    }
    read(&found, |(table, _)| table.heads());
    read(&found, |(table, hash)| table.first_place(hash));
    let places = found.map(|it| it.and_then(|(table, hash)| Some((table, table.candidate(hash)?))));
    let entries = places.map(|it| it.and_then(|(table, position)| table.entry(position)));
    read(&entries, Entry::both_ends);
    if intent == Intent::Write {
        read(&places, |(table, position)| table.beside_entry(position));
    }
    read_lines(&entries.map(|it| it.map(Entry::run)));

    let large = entries.map(|it| it?.large());
    if large.iter().any(Option::is_some) {
        read(&large, Large::len);
        read_lines(&large.map(|it| it?.only_block()));
        fetch_elements(&entries, intent, call_at);
    }
}

#[inline(never)]
fn fetch_elements<'c>(
    entries: &[Option<&Entry>; AHEAD],
    intent: Intent,
    call_at: &dyn Fn(usize) -> &'c [u8],
) {
    let guesses: [_; AHEAD] = array::from_fn(|at| Guess::of(entries[at]?, call_at(at)));
    let mut by_name = guesses.map(|it| it?.large.search_for(it?.name));
    fetch_paths(&mut by_name);
    if intent == Intent::Write && guesses.iter().flatten().any(|it| it.score.is_some()) {
        // A new score moves the member from one leaf of the index to another.
        let mut by_score = [None; 2 * AHEAD];
        for (both, (guess, found)) in by_score.chunks_mut(2).zip(guesses.iter().zip(by_name)) {
            let Some(Guess { large, name, score: Some(score) }) = *guess else { continue };
            both[0] = found.and_then(Search::item).and_then(|item| large.search_for_place(item));
            both[1] = large.search_for_score(score, name);
        }
        fetch_paths(&mut by_score);
    }
}

/// Takes all searches down to their leaves, level by level.
fn fetch_paths(searches: &mut [Option<Search<'_>>]) {
    let mut goes_on = true;
    while goes_on {
        searches.iter().flatten().for_each(Search::fetch);
        goes_on = searches.iter_mut().flatten().fold(false, |any, it| it.descend() | any);
    }
}

/// The element that a call probably means.
#[derive(Clone, Copy)]
struct Guess<'a> {
    large: &'a Large,
    name: &'a [u8],
    /// The number before a sorted set's member.
    score: Option<f64>,
}

impl<'a> Guess<'a> {
    fn of(entry: &'a Entry, call: &'a [u8]) -> Option<Self> {
        let large = entry.large().filter(|large| large.len() > CACHED_MAX)?;
        let behind_key = arguments_in(call).skip_while(|it| *it != entry.key()).skip(1);
        let mut short = behind_key.take_while(|it| it.len() <= NAME_MAX);
        let (before, name) = match large.kind() {
            Kind::Hash | Kind::Set => (None, short.next()?),
            Kind::SortedSet => {
                let (before, last) = short.fold((None, None), |(_, last), it| (last, Some(it)));
                (before, last?)
            }
            Kind::List | Kind::Stream => return None,
        };
        let score = before.and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        Some(Self { large, name, score })
    }
}

impl SlotTables {
    /// A word of all else that a write to this slot looks at.
    #[inline]
    fn beside_table(&self, slot: Slot) -> usize {
        let page = self.pages[slot.position() / PAGE_SLOTS].as_ref();
        page.map_or(0, Rc::strong_count) ^ usize::from(self.expiries.has_any_in(slot))
    }
}

/// No key is compared: a branch on what is read would wait for it.
#[inline]
fn read<T: Copy>(all: &[Option<T>; AHEAD], word: impl Fn(T) -> usize) {
    black_box(all.iter().flatten().fold(0, |sum, &it| sum ^ word(it)));
}

#[inline]
fn read_lines(all: &[Option<&[u8]>; AHEAD]) {
    read(all, |bytes| {
        let Some(last) = bytes.len().checked_sub(1) else { return 0 };
        (0..LINES).fold(bytes[last], |sum, line| sum ^ bytes[last.min(line * LINE)]).into()
    });
}
