//! Writes a point-in-time snapshot in chunks, while the machine keeps applying entries.
//!
//! The bytes are laid out in `schema/state.md`. They are the same on every replica.

use std::collections::VecDeque;
use std::num::Wrapping;
use std::ops::Range;
use std::rc::Rc;

use sunstar_base::call::push_argument;
use sunstar_base::limits::KEY_MAX;
use sunstar_base::{GroupId, Index, Slot, Term, WallTime};
use sunstar_store::collection::{ValueDiffCursor, ValueFormat};
use sunstar_store::indexes::{SlotClockOffsets, hash_of_clock_offset};
use sunstar_store::slots::{
    ImportProgress, Ownership, PAGE_COUNT, PAGE_SLOTS, Pages, SlotPage, SlotState,
    SnapshotRetainedMemory, hash_slot_state,
};
use sunstar_store::table::{Entry, KeyMeta};

use crate::machine::Machine;
use crate::state::applied::AppliedEntry;
use crate::state::metadata::HostMetadata;
use crate::state::session::SessionList;
use crate::state::sources;

/// The snapshot format of cluster version 1, which programs that know only that version can read.
pub(crate) const CLUSTER_V1_FORMAT: u16 = 4;

/// The snapshot format from cluster version 2 on.
pub(crate) const FORMAT_VERSION: u16 = 5;

/// The size in bytes at which a large collection is split into records. Fixed, so that all replicas write the same ones.
const COLLECTION_CHUNK_BYTES: usize = 4 << 10;

/// Kinds of records; each begins with its kind in one byte.
pub(crate) mod kind {
    pub(crate) const HEADER_RECORD: u8 = 1;
    pub(crate) const SESSION_RECORD: u8 = 2;
    pub(crate) const RESULT_RECORD: u8 = 3;
    pub(crate) const SLOT_RECORD: u8 = 4;
    pub(crate) const KEY_RECORD: u8 = 5;
    pub(crate) const END_RECORD: u8 = 6;
    pub(crate) const SERVED_SLOTS_RECORD: u8 = 7;
    pub(crate) const FROZEN_SLOT_RECORD: u8 = 8;
    pub(crate) const IMPORTING_SLOT_RECORD: u8 = 9;
    pub(crate) const METADATA_RECORD: u8 = 10;
    pub(crate) const REPLY_RECORD: u8 = 11;
    pub(crate) const CLOCK_OFFSET_RECORD: u8 = 12;
    pub(crate) const SCRIPT_RECORD: u8 = 13;
    pub(crate) const SESSION_WITH_OWNER: u8 = 14;
}

/// The flag bits of two kinds of snapshot records: those for a slot that is migrating in, and those for a key.
pub(crate) mod flag {
    pub(crate) const FINAL_IMPORT_ROUND: u8 = 1;
    pub(crate) const IMPORT_ROUND_COMPLETE: u8 = 2;

    pub(crate) const HAS_EXPIRY: u8 = 2;
}

/// A copy-on-write snapshot at one log entry. It keeps only what it has yet to write.
pub struct Snapshot {
    group: GroupId,
    last_applied: AppliedEntry,
    /// The number of keys in `table_pages`, which is written to the snapshot's end record.
    key_count: u64,
    /// The host's metadata, released once written.
    metadata: HostMetadata,
    slot_ownership: Ownership,
    /// For each slot that migrated here, how far the clock by which its keys expire differs from this group's log time.
    slot_clock_offsets: SlotClockOffsets,
    /// The slots' key tables, in copy-on-write pages. What precedes `next_record` is released after each chunk.
    pub(super) table_pages: Pages,
    overwritten_sizes: SnapshotRetainedMemory,
    /// The sessions, released together once written.
    pub(super) sessions: SessionList,
    /// The script sources that have yet to be written to the snapshot.
    script_sources: VecDeque<Rc<[u8]>>,
    /// How many sessions there were, for the end record.
    session_count: u64,
    /// The hash of the state, for the end record.
    state_hash: u64,
    /// The expected sum of the hashes of the metadata, slot states, sessions, keys and values.
    expected_hash_sum: u64,
    /// The sum of the hashes of the records written so far. It must equal `expected_hash_sum` at the end.
    written_hash_sum: Wrapping<u64>,
    next_record: NextRecord,
    /// How much of the next entry is written, if it is a large collection or a long string.
    large_value_cursor: ValueDiffCursor,
}

#[derive(Clone, Copy, Debug)]
enum NextRecord {
    Header,
    /// The next record is the chunk of host metadata that starts at this byte offset.
    Metadata(usize),
    /// The next record is the first range of served slots at or after the given slot.
    ServedSlots(Slot),
    /// The next record is the first frozen or importing slot at or after the given slot.
    MigratingSlot(Slot),
    /// The next record is the first clock offset at or after the given slot.
    ClockOffset(Slot),
    Session(usize),
    /// The cached results of a session: its index, and the starting position in its window.
    CachedResults(usize, usize),
    /// Next, write the keys of this slot (first field), resuming at this position in its table (second field).
    Slot(usize, usize),
    /// The oldest script source that is not written yet.
    ScriptSource,
    End,
    Done,
}

impl Snapshot {
    /// Measures how much of `pages` the live `machine` has overwritten since the snapshot was taken.
    pub fn measure_overwritten_bytes(&mut self, machine: &Machine, pages: Range<usize>) {
        self.overwritten_sizes.measure_pages(&self.table_pages, machine.tables(), pages);
    }

    /// Returns the measured bytes that only this snapshot keeps alive.
    pub const fn overwritten_bytes(&self) -> u64 {
        self.overwritten_sizes.bytes()
    }

    /// Returns the index and term of the snapshot's last log entry, and the highest log timestamp up to that entry.
    pub const fn last_applied(&self) -> (Index, Term, WallTime) {
        (self.last_applied.index, self.last_applied.term, self.last_applied.timestamp)
    }

    /// Returns the next chunk, or `None` at the end. Every chunk but the last has at least `about_bytes`, and exceeds
    /// that by at most one record.
    ///
    /// # Panics
    /// If the written data does not match the machine's hash. Memory is then corrupt, and must not replace the state on
    /// disk.
    pub fn next_chunk(&mut self, about_bytes: usize) -> Option<Vec<u8>> {
        let mut chunk = Vec::new();
        self.append_next_chunk(about_bytes, &mut chunk);
        (!chunk.is_empty()).then_some(chunk)
    }

    /// Appends what [`Self::next_chunk`] would return to `out`, and nothing at the end.
    pub fn append_next_chunk(&mut self, about_bytes: usize, out: &mut Vec<u8>) {
        // The last record ends beyond `about_bytes`, and growing for it would copy the whole chunk.
        out.reserve(about_bytes + about_bytes / 4);
        let end = out.len() + about_bytes.max(1);
        while !matches!(self.next_record, NextRecord::Done) && out.len() < end {
            self.next_record = self.write_next(out);
        }
        self.release_written_keys();
    }

    /// Lets go of the written part of the current page, which may hold the whole state. So each chunk frees about as
    /// much as it has written, and later writes to those keys copy nothing.
    fn release_written_keys(&mut self) {
        if let NextRecord::Slot(slot, position) = self.next_record
            && let Some(Some(page)) = self.table_pages.get_mut(slot / PAGE_SLOTS)
        {
            let within = &mut self.large_value_cursor;
            Rc::make_mut(page).release_before(slot % PAGE_SLOTS, position, within);
        }
    }

    /// Writes at most one record, and returns the next position.
    fn write_next(&mut self, out: &mut Vec<u8>) -> NextRecord {
        match self.next_record {
            NextRecord::Header => self.write_header(out),
            NextRecord::Metadata(at) => self.write_metadata(out, at),
            NextRecord::ServedSlots(from) => self.write_served_slots(out, from),
            NextRecord::MigratingSlot(from) => self.write_migrating_slot(out, from),
            NextRecord::ClockOffset(from) => self.write_clock_offset(out, from),
            NextRecord::Session(at) => self.write_session(out, at),
            NextRecord::CachedResults(at, from) => self.write_cached_result(out, at, from),
            NextRecord::Slot(slot, from) => self.write_slot(out, slot, from),
            NextRecord::ScriptSource => self.write_script_source(out),
            NextRecord::End => self.write_end(out),
            NextRecord::Done => NextRecord::Done,
        }
    }

    fn write_header(&self, out: &mut Vec<u8>) -> NextRecord {
        out.push(kind::HEADER_RECORD);
        let AppliedEntry {
            index,
            term,
            timestamp,
            expiry_clock,
            cluster_version,
            wall_clock_offset_us,
        } = self.last_applied;
        let is_first = !cluster_version.replay_rules().stores_cluster_version();
        let format = if is_first { CLUSTER_V1_FORMAT } else { FORMAT_VERSION };
        out.extend_from_slice(&format.to_le_bytes());
        out.extend_from_slice(&self.group.0.to_le_bytes());
        for word in [index.0, term.0, timestamp.0, expiry_clock.0] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        if !is_first {
            out.push(cluster_version.0);
            out.extend_from_slice(&wall_clock_offset_us.to_le_bytes());
        }
        NextRecord::Metadata(0)
    }

    fn write_metadata(&mut self, out: &mut Vec<u8>, at: usize) -> NextRecord {
        let part = self.metadata.snapshot_chunk_at(at);
        if part.is_empty() {
            self.written_hash_sum += self.metadata.recomputed_hash();
            self.metadata = HostMetadata::default();
            return NextRecord::ServedSlots(Slot::default());
        }
        out.push(kind::METADATA_RECORD);
        push_argument(out, part);
        NextRecord::Metadata(at + part.len())
    }

    fn write_served_slots(&mut self, out: &mut Vec<u8>, from: Slot) -> NextRecord {
        let Some((first, last)) = self.slot_ownership.next_served_range(from) else {
            return NextRecord::MigratingSlot(Slot::default());
        };
        for slot in (first.number()..=last.number()).filter_map(Slot::new) {
            self.written_hash_sum += hash_slot_state(slot, SlotState::Served);
        }
        encode(out, kind::SERVED_SLOTS_RECORD, &[first.number(), last.number()], &[]);
        Slot::new(last.number() + 1)
            .map_or(NextRecord::MigratingSlot(Slot::default()), NextRecord::ServedSlots)
    }

    fn write_migrating_slot(&mut self, out: &mut Vec<u8>, from: Slot) -> NextRecord {
        let Some((slot, state)) = self.slot_ownership.migrating_slots_from(from).next() else {
            return NextRecord::ClockOffset(Slot::default());
        };
        self.written_hash_sum += hash_slot_state(slot, state);
        match state {
            SlotState::Absent | SlotState::Served => {}
            SlotState::Frozen { frozen_at_index } => {
                encode(out, kind::FROZEN_SLOT_RECORD, &[slot.number()], &[frozen_at_index.0]);
            }
            SlotState::Arriving(ImportProgress { id, next, hash, is_final, is_round_done }) => {
                encode(out, kind::IMPORTING_SLOT_RECORD, &[slot.number()], &[id.0, next, hash]);
                let flags = (u8::from(is_final) * flag::FINAL_IMPORT_ROUND)
                    | (u8::from(is_round_done) * flag::IMPORT_ROUND_COMPLETE);
                out.push(flags);
            }
        }
        Slot::new(slot.number() + 1)
            .map_or(NextRecord::ClockOffset(Slot::default()), NextRecord::MigratingSlot)
    }

    fn write_clock_offset(&mut self, out: &mut Vec<u8>, from: Slot) -> NextRecord {
        let Some((slot, offset)) = self.slot_clock_offsets.next_slot_with_offset(from) else {
            return NextRecord::Session(0);
        };
        self.written_hash_sum += hash_of_clock_offset(slot, offset);
        encode(out, kind::CLOCK_OFFSET_RECORD, &[slot.number()], &[offset.cast_unsigned()]);
        Slot::new(slot.number() + 1).map_or(NextRecord::Session(0), NextRecord::ClockOffset)
    }

    fn write_session(&mut self, out: &mut Vec<u8>, at: usize) -> NextRecord {
        let Some((id, session)) = self.sessions.get(at) else {
            self.sessions = SessionList::new();
            return NextRecord::Slot(0, 0);
        };
        self.written_hash_sum += session.recomputed_content_hash();
        let head = [id.0, session.last_use().0, session.lowest_sequence().0];
        match session.owner() {
            Some(owner) => {
                encode(out, kind::SESSION_WITH_OWNER, &[], [head, owner.to_words()].as_flattened());
            }
            None => encode(out, kind::SESSION_RECORD, &[], &head),
        }
        NextRecord::CachedResults(at, 0)
    }

    fn write_cached_result(&self, out: &mut Vec<u8>, at: usize, from: usize) -> NextRecord {
        let session = &self.sessions[at].1;
        let Some((position, sequence, result)) = session.cached_result_at_or_after(from) else {
            return NextRecord::Session(at + 1);
        };
        let words = [sequence.0, result.number.cast_unsigned(), result.index.0];
        encode(out, kind::RESULT_RECORD, &[], &words);
        out.extend_from_slice(&result.within_entry.to_le_bytes());
        out.push(result.status.code());
        if let Some(reply) = session.reply(sequence) {
            out.push(kind::REPLY_RECORD);
            push_argument(out, reply);
        }
        NextRecord::CachedResults(at, position + 1)
    }

    fn write_slot(&mut self, out: &mut Vec<u8>, slot: usize, from: usize) -> NextRecord {
        let (number, offset) = (slot / PAGE_SLOTS, slot % PAGE_SLOTS);
        let Some(page) = self.table_pages.get_mut(number) else { return NextRecord::ScriptSource };
        if let Some(table) = page.as_deref().and_then(|page| page.table(offset)) {
            table.prefetch_for_walk(from);
        }
        match page.as_deref().and_then(|page| page.entry(offset, from)) {
            Some(entry) => {
                if from == 0 && self.large_value_cursor == ValueDiffCursor::default() {
                    let slot = u16::try_from(slot).expect("a page's slots are below SLOT_COUNT");
                    encode(out, kind::SLOT_RECORD, &[slot], &[]);
                }
                // Each record of a split value repeats the key, so use larger records if the key is long.
                let key_bytes = entry.key().len();
                let part_bytes =
                    if key_bytes > KEY_MAX { key_bytes } else { COLLECTION_CHUNK_BYTES };
                let (form, value, rest) =
                    entry.encode_next_part(None, self.large_value_cursor, part_bytes);
                encode_entry(out, entry, form, &value);
                let hash = entry.name().content_hash_delta(form, &value, entry.meta());
                self.written_hash_sum += hash;
                self.large_value_cursor = rest.unwrap_or_default();
                NextRecord::Slot(slot, from + usize::from(rest.is_none()))
            }
            None if page.is_none() || offset + 1 == PAGE_SLOTS => {
                *page = None::<Rc<SlotPage>>;
                self.overwritten_sizes.set(number, 0);
                NextRecord::Slot((number + 1) * PAGE_SLOTS, 0)
            }
            None => NextRecord::Slot(slot + 1, 0),
        }
    }

    fn write_script_source(&mut self, out: &mut Vec<u8>) -> NextRecord {
        let Some(source) = self.script_sources.pop_front() else { return NextRecord::End };
        self.written_hash_sum += sources::hash_script_source(&source);
        out.push(kind::SCRIPT_RECORD);
        push_argument(out, &source);
        NextRecord::ScriptSource
    }

    fn write_end(&self, out: &mut Vec<u8>) -> NextRecord {
        let (written, expected) = (self.written_hash_sum.0, self.expected_hash_sum);
        assert!(written == expected, "{}: content changed by itself in memory", self.group);
        encode(out, kind::END_RECORD, &[], &[self.session_count, self.key_count, self.state_hash]);
        NextRecord::Done
    }
}

/// Appends a record's kind, slot numbers and 64-bit fields.
fn encode(out: &mut Vec<u8>, kind: u8, slots: &[u16], words: &[u64]) {
    out.push(kind);
    out.extend(slots.iter().flat_map(|slot| slot.to_le_bytes()));
    out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
}

fn encode_entry(out: &mut Vec<u8>, entry: &Entry, form: ValueFormat, value: &[u8]) {
    let (name, KeyMeta { version, expiry }) = (entry.name(), entry.meta());
    let expires = if expiry == 0 { 0 } else { flag::HAS_EXPIRY };
    out.extend_from_slice(&[kind::KEY_RECORD, name.encoding_flags() | expires | form.flags()]);
    for length in [name.encoded_len(), value.len()] {
        let length = u32::try_from(length).expect("keys and values are far below 4 GiB");
        out.extend_from_slice(&length.to_le_bytes());
    }
    out.extend_from_slice(&version.to_le_bytes());
    if expiry != 0 {
        out.extend_from_slice(&expiry.to_le_bytes());
    }
    name.encode(out);
    out.extend_from_slice(value);
}

const _: () =
    assert!(PAGE_COUNT * PAGE_SLOTS <= u16::MAX as usize, "a slot's number takes two bytes");

impl Machine {
    /// Takes a copy-on-write snapshot. The time is proportional to the number of sessions, not of keys.
    pub fn snapshot(&self) -> Snapshot {
        let (tables, sessions, sources) =
            (self.tables(), self.sessions(), &self.state().script_sources);
        let hashes = [tables.content_hash(), sessions.content_hash(), self.metadata().hash()];
        let slot_hashes = [tables.ownership().hash(), tables.offsets().hash(), sources.hash()];
        let hashes = hashes.into_iter().chain(slot_hashes);
        Snapshot {
            group: self.group(),
            last_applied: self.last_applied(),
            key_count: tables.entry_count(),
            metadata: self.metadata().clone(),
            slot_ownership: tables.ownership().clone(),
            slot_clock_offsets: tables.offsets().clone(),
            table_pages: tables.snapshot_pages(),
            overwritten_sizes: SnapshotRetainedMemory::default(),
            sessions: sessions.list_for_snapshot(),
            script_sources: sources.all_oldest_first(),
            session_count: sessions.len() as u64,
            state_hash: self.state_hash(),
            expected_hash_sum: hashes.fold(0, u64::wrapping_add),
            written_hash_sum: Wrapping(0),
            next_record: NextRecord::Header,
            large_value_cursor: ValueDiffCursor::default(),
        }
    }
}
