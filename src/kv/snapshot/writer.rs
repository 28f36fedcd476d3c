//! A state frozen at one entry, written out in pieces while the machine goes on.
//!
//! The bytes are laid out in `schema/state.md`. They are the same on every replica.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use sunstar_base::call::push_argument;
use sunstar_base::limits::KEY_MAX;
use sunstar_base::{GroupId, Index, Slot, Term, WallTime};
use sunstar_store::collection::{Form, Progress};
use sunstar_store::indexes::{Offsets, hash_of_offset};
use sunstar_store::slots::{
    Arrival, Overwritten, Ownership, PAGE_SLOTS, PAGES, Page, Pages, SlotState, hash_of_state,
};
use sunstar_store::table::{Entry, Meta};

use crate::machine::Machine;
use crate::planted::{PlantedBug, is_planted};
use crate::state::applied::Applied;
use crate::state::metadata::Metadata;
use crate::state::session::SessionList;
use crate::state::sources;

/// The snapshot format of cluster version 1, which programs that know only that version can read.
pub(crate) const FIRST_FORMAT: u16 = 4;

/// The snapshot format from cluster version 2 on.
pub(crate) const FORMAT: u16 = 5;

/// Bytes after which a part of a large collection ends. Fixed, so that all replicas write the same records.
const PART_BYTES: usize = 4 << 10;

/// Kinds of records; each begins with its kind in one byte.
pub(crate) mod kind {
    pub(crate) const HEADER: u8 = 1;
    pub(crate) const SESSION: u8 = 2;
    pub(crate) const RESULT: u8 = 3;
    pub(crate) const SLOT: u8 = 4;
    pub(crate) const ENTRY: u8 = 5;
    pub(crate) const END: u8 = 6;
    pub(crate) const SERVED: u8 = 7;
    pub(crate) const FROZEN: u8 = 8;
    pub(crate) const ARRIVING: u8 = 9;
    pub(crate) const ANNEX: u8 = 10;
    pub(crate) const REPLY: u8 = 11;
    pub(crate) const OFFSET: u8 = 12;
    pub(crate) const SOURCE: u8 = 13;
    pub(crate) const OWNED_SESSION: u8 = 14;
}

/// Flags of an arriving slot, and of an entry.
pub(crate) mod flag {
    pub(crate) const FINAL: u8 = 1;
    pub(crate) const WHOLE: u8 = 2;

    pub(crate) const EXPIRES: u8 = 2;
}

/// A state frozen at one entry. It releases the pages that it shares as they are written, or when it is dropped.
pub struct Snapshot {
    group: GroupId,
    applied: Applied,
    /// Entries in `pages`, for the end record.
    keys: u64,
    /// The bytes that the host keeps in the state, released once written.
    metadata: Metadata,
    /// The states of all slots.
    ownership: Ownership,
    /// The times of slots that came from other groups.
    offsets: Offsets,
    /// The tables. Each page is released once written.
    pub(super) pages: Pages,
    overwritten: Overwritten,
    /// The sessions, released together once written.
    pub(super) sessions: SessionList,
    /// The sources of scripts that are not written yet.
    sources: VecDeque<Rc<[u8]>>,
    /// How many sessions there were, for the end record.
    session_count: u64,
    /// The hash of the state, for the end record.
    state_hash: u64,
    /// What the hashes of the metadata, slots' states, sessions, keys and values add up to.
    content: u64,
    /// What the hashes of the records written so far add up to. It must equal `content` at the end.
    written: u64,
    /// What is to be written next.
    next: Next,
    /// How much of the next entry is written, if it is a large collection or a long string.
    progress: Progress,
}

/// What is to be written next.
#[derive(Clone, Copy, Debug)]
enum Next {
    Header,
    /// The metadata, from this byte on.
    Metadata(usize),
    /// The first run of served slots at or after this one.
    Served(Slot),
    /// The first slot at or after this one that is frozen or arriving.
    Moving(Slot),
    /// The first slot at or after this one that has a time of its own.
    Offset(Slot),
    /// The session at this place of the list.
    Session(usize),
    /// The results of that session, from this place of its window on.
    Results(usize, usize),
    /// The slot of this number, from this entry of its table on.
    Slot(usize, usize),
    /// The oldest source that is left.
    Source,
    End,
    Nothing,
}

impl Snapshot {
    /// Finds out how much of these pages `machine` has written over.
    pub fn measure(&mut self, machine: &Machine, pages: Range<usize>) {
        self.overwritten.measure(&self.pages, machine.tables(), pages);
    }

    /// The bytes that the snapshot keeps alive and the state no longer has, as far as that was measured.
    pub const fn overwritten_bytes(&self) -> u64 {
        self.overwritten.bytes()
    }

    /// Index and term of the last entry that the snapshot includes, and the latest time stamp up to there.
    pub const fn applied(&self) -> (Index, Term, WallTime) {
        (self.applied.index, self.applied.term, self.applied.timestamp)
    }

    /// The next piece: of at least `about_bytes` unless it is the last one, and longer than that by
    /// one record at most. `None` after the last one.
    ///
    /// # Panics
    /// If what was written is not what the machine's hash stands for: then memory is damaged, and such
    /// a state must not take the place of what the disk holds.
    pub fn next_chunk(&mut self, about_bytes: usize) -> Option<Vec<u8>> {
        let mut chunk = Vec::with_capacity(about_bytes);
        while !matches!(self.next, Next::Nothing) && (chunk.is_empty() || chunk.len() < about_bytes)
        {
            self.next = self.write_next(&mut chunk);
        }
        (!chunk.is_empty()).then_some(chunk)
    }

    /// Writes one record or none, and says what comes after it.
    fn write_next(&mut self, out: &mut Vec<u8>) -> Next {
        match self.next {
            Next::Header => self.write_header(out),
            Next::Metadata(at) => self.write_metadata(out, at),
            Next::Served(from) => self.write_served(out, from),
            Next::Moving(from) => self.write_moving(out, from),
            Next::Offset(from) => self.write_offset(out, from),
            Next::Session(at) => self.write_session(out, at),
            Next::Results(at, from) => self.write_result(out, at, from),
            Next::Slot(slot, from) => self.write_slot(out, slot, from),
            Next::Source => self.write_source(out),
            Next::End => self.write_end(out),
            Next::Nothing => Next::Nothing,
        }
    }

    fn write_header(&self, out: &mut Vec<u8>) -> Next {
        out.push(kind::HEADER);
        let Applied { index, term, timestamp, clock, version, date_ahead } = self.applied;
        let is_first = !version.rules().stores_cluster_version();
        let format = if is_first { FIRST_FORMAT } else { FORMAT };
        out.extend_from_slice(&format.to_le_bytes());
        out.extend_from_slice(&self.group.0.to_le_bytes());
        for word in [index.0, term.0, timestamp.0, clock.0] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        if !is_first {
            out.push(version.0);
            out.extend_from_slice(&date_ahead.to_le_bytes());
        }
        Next::Metadata(0)
    }

    fn write_metadata(&mut self, out: &mut Vec<u8>, at: usize) -> Next {
        let part = self.metadata.part(at);
        if part.is_empty() {
            self.written = self.written.wrapping_add(self.metadata.recomputed_hash());
            self.metadata = Metadata::default();
            return Next::Served(Slot::default());
        }
        out.push(kind::ANNEX);
        push_argument(out, part);
        Next::Metadata(at + part.len())
    }

    fn write_served(&mut self, out: &mut Vec<u8>, from: Slot) -> Next {
        let Some((first, last)) = self.ownership.served_run(from) else {
            return Next::Moving(Slot::default());
        };
        for slot in (first.number()..=last.number()).filter_map(Slot::new) {
            self.written = self.written.wrapping_add(hash_of_state(slot, SlotState::Served));
        }
        encode(out, kind::SERVED, &[first.number(), last.number()], &[]);
        Slot::new(last.number() + 1).map_or(Next::Moving(Slot::default()), Next::Served)
    }

    fn write_moving(&mut self, out: &mut Vec<u8>, from: Slot) -> Next {
        let Some((slot, state)) = self.ownership.moving_from(from).next() else {
            return Next::Offset(Slot::default());
        };
        self.written = self.written.wrapping_add(hash_of_state(slot, state));
        match state {
            SlotState::Absent | SlotState::Served => {}
            SlotState::Frozen { since } => encode(out, kind::FROZEN, &[slot.number()], &[since.0]),
            SlotState::Arriving(Arrival { since, next, target, is_final, is_whole }) => {
                encode(out, kind::ARRIVING, &[slot.number()], &[since.0, next, target]);
                out.push((u8::from(is_final) * flag::FINAL) | (u8::from(is_whole) * flag::WHOLE));
            }
        }
        Slot::new(slot.number() + 1).map_or(Next::Offset(Slot::default()), Next::Moving)
    }

    fn write_offset(&mut self, out: &mut Vec<u8>, from: Slot) -> Next {
        let Some((slot, offset)) = self.offsets.first_from(from) else { return Next::Session(0) };
        self.written = self.written.wrapping_add(hash_of_offset(slot, offset));
        encode(out, kind::OFFSET, &[slot.number()], &[offset.cast_unsigned()]);
        Slot::new(slot.number() + 1).map_or(Next::Session(0), Next::Offset)
    }

    fn write_session(&mut self, out: &mut Vec<u8>, at: usize) -> Next {
        let Some((id, session)) = self.sessions.get(at) else {
            self.sessions = SessionList::new();
            return Next::Slot(0, 0);
        };
        self.written = self.written.wrapping_add(session.recomputed_content_hash());
        let head = [id.0, session.last_use().0, session.lowest().0];
        match session.owner() {
            Some(owner) => {
                encode(out, kind::OWNED_SESSION, &[], [head, owner.to_words()].as_flattened());
            }
            None => encode(out, kind::SESSION, &[], &head),
        }
        if is_planted(PlantedBug::SnapshotWithoutResults) {
            Next::Session(at + 1)
        } else {
            Next::Results(at, 0)
        }
    }

    fn write_result(&self, out: &mut Vec<u8>, at: usize, from: usize) -> Next {
        let session = &self.sessions[at].1;
        let Some((place, sequence, result)) = session.result_from(from) else {
            return Next::Session(at + 1);
        };
        encode(
            out,
            kind::RESULT,
            &[],
            &[sequence.0, result.number.cast_unsigned(), result.index.0],
        );
        out.extend_from_slice(&result.position.to_le_bytes());
        out.push(result.status.code());
        if let Some(reply) = session.reply(sequence) {
            out.push(kind::REPLY);
            push_argument(out, reply);
        }
        Next::Results(at, place + 1)
    }

    fn write_slot(&mut self, out: &mut Vec<u8>, slot: usize, from: usize) -> Next {
        let (number, place) = (slot / PAGE_SLOTS, slot % PAGE_SLOTS);
        let Some(page) = self.pages.get_mut(number) else { return Next::Source };
        match page.as_deref().and_then(|page| page.entry(place, from)) {
            Some(entry) => {
                if from == 0 && self.progress == Progress::default() {
                    let slot = u16::try_from(slot).expect("a page's slots are below SLOT_COUNT");
                    encode(out, kind::SLOT, &[slot], &[]);
                }
                // Each part repeats the key.
                let key_bytes = entry.key().len();
                let part_bytes = if key_bytes > KEY_MAX { key_bytes } else { PART_BYTES };
                let (form, value, rest) = entry.part(None, self.progress, part_bytes);
                encode_entry(out, entry, form, &value);
                let hash = entry.name().record_hash(form, &value, entry.meta());
                self.written = self.written.wrapping_add(hash);
                self.progress = rest.unwrap_or_default();
                Next::Slot(slot, from + usize::from(rest.is_none()))
            }
            None if page.is_none() || place + 1 == PAGE_SLOTS => {
                *page = None::<Rc<Page>>;
                self.overwritten.set(number, 0);
                Next::Slot((number + 1) * PAGE_SLOTS, 0)
            }
            None => Next::Slot(slot + 1, 0),
        }
    }

    fn write_source(&mut self, out: &mut Vec<u8>) -> Next {
        let Some(source) = self.sources.pop_front() else { return Next::End };
        self.written = self.written.wrapping_add(sources::hash_of(&source));
        out.push(kind::SOURCE);
        push_argument(out, &source);
        Next::Source
    }

    fn write_end(&self, out: &mut Vec<u8>) -> Next {
        let (written, held) = (self.written, self.content);
        assert!(written == held, "{}: content changed by itself in memory", self.group);
        encode(out, kind::END, &[], &[self.session_count, self.keys, self.state_hash]);
        Next::Nothing
    }
}

/// Begins a record with its kind, the numbers of its slots, and its words.
fn encode(out: &mut Vec<u8>, kind: u8, slots: &[u16], words: &[u64]) {
    out.push(kind);
    out.extend(slots.iter().flat_map(|slot| slot.to_le_bytes()));
    out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
}

fn encode_entry(out: &mut Vec<u8>, entry: &Entry, form: Form, value: &[u8]) {
    let (name, Meta { version, expiry }) = (entry.name(), entry.meta());
    let expires = if expiry == 0 { 0 } else { flag::EXPIRES };
    out.extend_from_slice(&[kind::ENTRY, name.flags() | expires | form.flags()]);
    for length in [name.written_len(), value.len()] {
        let length = u32::try_from(length).expect("keys and values are far below 4 GiB");
        out.extend_from_slice(&length.to_le_bytes());
    }
    out.extend_from_slice(&version.to_le_bytes());
    if expiry != 0 {
        out.extend_from_slice(&expiry.to_le_bytes());
    }
    name.write(out);
    out.extend_from_slice(value);
}

const _: () = assert!(PAGES * PAGE_SLOTS <= u16::MAX as usize, "a slot's number takes two bytes");

impl Machine {
    /// The state as it is now, for writing it out while it goes on changing. Takes time in
    /// proportion to the number of sessions, not of keys.
    pub fn snapshot(&self) -> Snapshot {
        let (tables, sessions, sources) =
            (self.tables(), self.open_sessions(), &self.state().sources);
        let (ownership, offsets) = (tables.ownership().clone(), tables.offsets().clone());
        let hashes = [tables.content_hash(), sessions.content_hash(), self.metadata().hash()];
        let hashes = hashes.into_iter().chain([ownership.hash(), offsets.hash(), sources.hash()]);
        Snapshot {
            group: self.group(),
            applied: self.last_applied(),
            keys: tables.keys(),
            metadata: self.metadata().clone(),
            ownership,
            offsets,
            pages: tables.share(),
            overwritten: Overwritten::default(),
            sessions: sessions.share(),
            sources: sources.share(),
            session_count: sessions.len() as u64,
            state_hash: self.state_hash(),
            content: hashes.fold(0, u64::wrapping_add),
            written: 0,
            next: Next::Header,
            progress: Progress::default(),
        }
    }
}
