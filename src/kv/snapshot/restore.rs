//! Builds a machine from a snapshot's chunks. They come from a disk or a peer, so all of their content is validated.

use sunstar_base::limits::{ANNEX_MAX, SESSIONS_MAX};
use sunstar_base::{
    Bytes, ClusterVersion, GroupId, Index, Sequence, SessionId, SessionOwner, Slot, SlotSet, Term,
    WallTime,
};
use sunstar_store::collection::ValueFormat;
use sunstar_store::encoding::{Reader, UnexpectedEnd};
use sunstar_store::slots::{ImportProgress, SlotState};
use sunstar_store::table::{KEY_VERSION_END, KeyMeta, Name};

use super::writer::{CLUSTER_V1_FORMAT, FORMAT_VERSION, flag, kind};
use crate::api::command::Status;
use crate::machine::Machine;
use crate::state::State;
use crate::state::applied::AppliedEntry;
use crate::state::metadata::{CHUNK_BYTES, HostMetadata};
use crate::state::session::{CachedResult, SequenceState, Session, Sessions};
use crate::state::sources::script_sha1;

/// Why a snapshot cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A record extends past the end of its chunk.
    #[error("the snapshot's state has a record that is cut short")]
    Truncated,
    /// A record of unknown kind.
    #[error("the snapshot's state has a record of unknown kind {0}")]
    UnknownRecord(u8),
    /// A record appears where its kind is not allowed.
    #[error("the snapshot's state has a record of kind {0} out of place")]
    MisplacedRecord(u8),
    /// The snapshot has an unsupported format version.
    #[error(
        "the snapshot's state has format {0}; this version reads formats {CLUSTER_V1_FORMAT} and {FORMAT_VERSION}"
    )]
    UnsupportedFormat(u16),
    /// The snapshot has a cluster version that this program does not support.
    #[error(
        "the snapshot's state goes by version {0} of the cluster; this program knows versions up to \
         {newest}: install a newer one", newest = ClusterVersion::NEWEST
    )]
    UnsupportedVersion(ClusterVersion),
    /// The snapshot belongs to another group.
    #[error("the snapshot's state is of group {found}, not of group {expected}")]
    WrongGroup {
        /// The group that is being restored.
        expected: GroupId,
        /// The group that the snapshot names.
        found: GroupId,
    },
    /// A part of the metadata is empty, too long, or follows one that was not full; or the metadata is too long.
    #[error(
        "the snapshot's state has {bytes} bytes of an annex from byte {at} on, as none is written"
    )]
    BadMetadata {
        /// The byte offset of the invalid chunk within the metadata.
        at: usize,
        /// The length of the invalid metadata chunk, in bytes.
        bytes: usize,
    },
    /// A session's ID is out of order, its lowest sequence number is 0, or there are too many sessions.
    #[error(
        "the snapshot's state has session {0} out of order, too many sessions, or one from 0 on"
    )]
    BadSession(SessionId),
    /// A session's cached result is out of order, outside the window, or has an unknown status.
    #[error("the snapshot's state has a bad result for sequence {sequence} of session {session}")]
    BadResult {
        /// The session that the invalid result belongs to.
        session: SessionId,
        /// The sequence number of the invalid result.
        sequence: Sequence,
    },
    /// A slot is out of order, has two states or an invalid one, or does not belong to the group.
    #[error("the snapshot's state has slot {0} out of order, twice, or not of this group")]
    BadSlot(u16),
    /// A key is there twice, is in the wrong slot, or has an impossible flag, version or expiry.
    #[error(
        "the snapshot's state has a key in slot {0} that is there twice, of another slot, or damaged"
    )]
    BadKey(Slot),
    /// There are more or fewer sessions or keys than the end record says.
    #[error("the snapshot's state has not as many sessions and keys as its end says")]
    BadCounts,
    /// The restored state's hash differs from the recorded one.
    #[error("the snapshot's state has hash {found:016x}, and its end says {expected:016x}")]
    BadHash {
        /// The state hash stored in the snapshot's final record.
        expected: u64,
        /// The hash of the restored state.
        found: u64,
    },
    /// The end record is missing.
    #[error("the snapshot's state ends early")]
    Incomplete,
}

impl From<UnexpectedEnd> for RestoreError {
    fn from(_: UnexpectedEnd) -> Self {
        Self::Truncated
    }
}

/// A machine that is being restored from a snapshot.
pub struct Restorer {
    group: GroupId,
    /// The last applied entry, from the header, which comes first.
    last_applied: Option<AppliedEntry>,
    /// The host metadata read so far. It directly follows the header.
    metadata: Vec<u8>,
    pub(super) sessions: Sessions,
    pub(super) state: State,
    /// The end of the most recent range of served slots. Ranges must ascend.
    last_served_range_end: Option<Slot>,
    /// The last frozen or importing slot read. A snapshot must list those in ascending order, after all served slots.
    last_migrating_slot: Option<Slot>,
    /// The slot whose entries are being read. Slots must ascend, and no session may follow.
    current_slot: Option<Slot>,
    /// The sequence number of the most recent result record, if its reply may still follow.
    last_result_sequence: Option<Sequence>,
    /// The state hash from the end record, once that has been read.
    expected_hash: Option<u64>,
}

impl Restorer {
    /// Begins to restore a machine of the group `group`.
    pub fn new(group: GroupId) -> Self {
        Self {
            group,
            last_applied: None,
            metadata: Vec::new(),
            sessions: Sessions::default(),
            state: State::new(&SlotSet::new()),
            last_served_range_end: None,
            last_migrating_slot: None,
            current_slot: None,
            last_result_sequence: None,
            expected_hash: None,
        }
    }

    /// Reads the next chunk from [`Snapshot::next_chunk`](crate::Snapshot::next_chunk).
    ///
    /// # Errors
    /// If the chunk is invalid at this position of this group's snapshot. The restore cannot continue.
    pub fn read_chunk(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let mut reader = Reader(bytes);
        while !reader.0.is_empty() {
            let kind = u8::from_le_bytes(reader.take_array()?);
            self.read_record(kind, &mut reader)?;
        }
        Ok(())
    }

    /// Bytes of what was restored so far, as [`Machine::bytes`] counts them.
    pub fn restored_bytes(&self) -> u64 {
        self.state.tables.memory() + self.sessions.memory_bytes()
    }

    /// Returns the restored machine, after all chunks have been read.
    ///
    /// # Errors
    /// [`RestoreError::Incomplete`] if chunks are missing, [`RestoreError::BadHash`] if it is not the state that was
    /// written.
    pub fn finish(self) -> Result<Machine, RestoreError> {
        let applied = self.last_applied.ok_or(RestoreError::Incomplete)?;
        let expected = self.expected_hash.ok_or(RestoreError::Incomplete)?;
        let metadata = HostMetadata::new(Bytes::copy_of(&self.metadata));
        let machine = Machine::from_parts(self.group, applied, self.sessions, self.state, metadata);
        let found = machine.state_hash();
        if found == expected { Ok(machine) } else { Err(RestoreError::BadHash { expected, found }) }
    }

    /// Reads one record, after checking that its kind is allowed at this position.
    fn read_record(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let is_in_body = self.last_applied.is_some() && self.expected_hash.is_none();
        let sessions = is_in_body && self.current_slot.is_none();
        let offsets = sessions && self.sessions.len() == 0;
        let states =
            offsets && self.state.tables.offsets().next_slot_with_offset(Slot::default()).is_none();
        let rules = self.last_applied.map_or_default(|it| it.cluster_version.replay_rules());
        let has_slot_states = self.last_served_range_end.or(self.last_migrating_slot).is_some();
        match kind {
            kind::HEADER_RECORD if self.last_applied.is_none() => self.read_header(reader),
            kind::METADATA_RECORD if states && !has_slot_states => self.read_metadata(reader),
            kind::SERVED_SLOTS_RECORD if states && self.last_migrating_slot.is_none() => {
                self.read_served_range(reader)
            }
            kind::FROZEN_SLOT_RECORD | kind::IMPORTING_SLOT_RECORD if states => {
                self.read_migrating_slot(kind, reader)
            }
            kind::CLOCK_OFFSET_RECORD if offsets => self.read_clock_offset(reader),
            kind::SESSION_RECORD if sessions => self.read_session(kind, reader),
            kind::SESSION_WITH_OWNER if sessions && rules.has_session_owners() => {
                self.read_session(kind, reader)
            }
            kind::RESULT_RECORD if sessions && self.sessions.len() > 0 => {
                self.read_cached_result(reader)
            }
            kind::REPLY_RECORD if sessions && self.last_result_sequence.is_some() => {
                self.read_reply(reader)
            }
            kind::SLOT_RECORD if is_in_body => self.read_slot(reader),
            kind::KEY_RECORD if is_in_body && self.current_slot.is_some() => {
                self.read_entry(reader)
            }
            kind::SCRIPT_RECORD if is_in_body && rules.keeps_scripts() => {
                self.read_script_source(reader)
            }
            kind::END_RECORD if is_in_body => self.read_end(reader),
            kind::HEADER_RECORD..=kind::SESSION_WITH_OWNER => {
                Err(RestoreError::MisplacedRecord(kind))
            }
            _ => Err(RestoreError::UnknownRecord(kind)),
        }
    }

    fn read_header(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let format = u16::from_le_bytes(reader.take_array()?);
        if format != FORMAT_VERSION && format != CLUSTER_V1_FORMAT {
            return Err(RestoreError::UnsupportedFormat(format));
        }
        let found = GroupId(u32::from_le_bytes(reader.take_array()?));
        if found != self.group {
            return Err(RestoreError::WrongGroup { expected: self.group, found });
        }
        let (index, term) = (Index(reader.u64()?), Term(reader.u64()?));
        let (timestamp, expiry_clock) = (WallTime(reader.u64()?), WallTime(reader.u64()?));
        let cluster_version = match format {
            CLUSTER_V1_FORMAT => ClusterVersion::FIRST,
            _ => ClusterVersion(u8::from_le_bytes(reader.take_array()?)),
        };
        if !(ClusterVersion::FIRST..=ClusterVersion::NEWEST).contains(&cluster_version) {
            return Err(RestoreError::UnsupportedVersion(cluster_version));
        }
        let wall_clock_offset_us =
            if format == CLUSTER_V1_FORMAT { 0 } else { reader.u64()?.cast_signed() };
        let applied = AppliedEntry {
            index,
            term,
            timestamp,
            expiry_clock,
            cluster_version,
            wall_clock_offset_us,
        };
        self.last_applied = Some(applied);
        Ok(())
    }

    /// Reads a chunk of the host's metadata. Only the last may be short, because every replica splits it the same way.
    fn read_metadata(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let (at, bytes) = (self.metadata.len(), u32::from_le_bytes(reader.take_array()?) as usize);
        let part = reader.take(bytes)?;
        let fits = (1..=CHUNK_BYTES).contains(&bytes) && at + bytes <= ANNEX_MAX;
        if !(fits && at.is_multiple_of(CHUNK_BYTES)) {
            return Err(RestoreError::BadMetadata { at, bytes });
        }
        self.metadata.extend_from_slice(part);
        Ok(())
    }

    /// Reads a script's source. A source that cannot be cached is dropped, which makes the final hash check fail.
    fn read_script_source(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let length = u32::from_le_bytes(reader.take_array()?);
        let source = reader.take(length as usize)?;
        self.state.script_sources.insert(script_sha1(source), source.into());
        Ok(())
    }

    fn read_served_range(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let first = u16::from_le_bytes(reader.take_array()?);
        let last = u16::from_le_bytes(reader.take_array()?);
        // Slot ranges must be maximal: the writer would have merged adjacent ones.
        let is_above = self.last_served_range_end.is_none_or(|served| first > served.number() + 1);
        let last_slot = Slot::new(last).filter(|_| is_above && first <= last);
        self.last_served_range_end = Some(last_slot.ok_or(RestoreError::BadSlot(first))?);
        for slot in (first..=last).filter_map(Slot::new) {
            self.state.tables.ownership_mut().set(slot, SlotState::Served);
        }
        Ok(())
    }

    fn read_migrating_slot(
        &mut self,
        kind: u8,
        reader: &mut Reader<'_>,
    ) -> Result<(), RestoreError> {
        let number = u16::from_le_bytes(reader.take_array()?);
        let bad = RestoreError::BadSlot(number);
        let slot = Slot::new(number).ok_or(bad)?;
        let frozen_at_index = Index(reader.u64()?);
        let state = if kind == kind::FROZEN_SLOT_RECORD {
            SlotState::Frozen { frozen_at_index }
        } else {
            let (next, hash) = (reader.u64()?, reader.u64()?);
            let flags = u8::from_le_bytes(reader.take_array()?);
            // The next piece number must not be `u64::MAX`, because incrementing it would overflow.
            let known_flags = flag::FINAL_IMPORT_ROUND | flag::IMPORT_ROUND_COMPLETE;
            if flags & !known_flags != 0 || next == u64::MAX {
                return Err(bad);
            }
            let (is_final, is_round_done) =
                (flags & flag::FINAL_IMPORT_ROUND != 0, flags & flag::IMPORT_ROUND_COMPLETE != 0);
            let id = frozen_at_index;
            SlotState::Arriving(ImportProgress { id, next, hash, is_final, is_round_done })
        };
        let applied = self.last_applied.map_or(Index(0), |applied| applied.index);
        let is_out_of_order = Some(slot) <= self.last_migrating_slot;
        if is_out_of_order || self.state.tables.owns(slot) || frozen_at_index > applied {
            return Err(bad);
        }
        self.last_migrating_slot = Some(slot);
        self.state.tables.ownership_mut().set(slot, state);
        Ok(())
    }

    fn read_clock_offset(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let number = u16::from_le_bytes(reader.take_array()?);
        let offset = i64::from_le_bytes(reader.take_array()?);
        let is_next =
            |slot: &Slot| self.state.tables.offsets().next_slot_with_offset(*slot).is_none();
        let slot = Slot::new(number).filter(|it| offset != 0 && self.has_slot(*it) && is_next(it));
        self.state.tables.set_clock_offset(slot.ok_or(RestoreError::BadSlot(number))?, offset);
        Ok(())
    }

    fn read_session(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let id = SessionId(reader.u64()?);
        if self.sessions.highest_id() >= Some(id) || self.sessions.len() >= SESSIONS_MAX {
            return Err(RestoreError::BadSession(id));
        }
        let (last_use, lowest) = (WallTime(reader.u64()?), Sequence(reader.u64()?));
        if lowest < Sequence(1) {
            return Err(RestoreError::BadSession(id));
        }
        let owner = if kind == kind::SESSION_WITH_OWNER {
            let words = [reader.u64()?, reader.u64()?, reader.u64()?];
            Some(SessionOwner::from_words(words).ok_or(RestoreError::BadSession(id))?)
        } else {
            None
        };
        self.sessions.push(Session::new(id, last_use, lowest).with_owner(owner));
        self.last_result_sequence = None;
        Ok(())
    }

    fn read_cached_result(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let sequence = Sequence(reader.u64()?);
        let number = i64::from_le_bytes(reader.take_array()?);
        let index = Index(reader.u64()?);
        let within_entry = u32::from_le_bytes(reader.take_array()?);
        let status = Status::from_code(u8::from_le_bytes(reader.take_array()?));
        let session = self.sessions.highest_id().expect("checked by `read_record`");
        let bad = RestoreError::BadResult { session, sequence };
        let (session, sums) = self.sessions.newest_mut().expect("checked by `read_record`");
        // Results must have ascending sequence numbers within the session's window.
        let above = sequence.0.checked_sub(session.lowest_sequence().0)
            >= Some(session.result_window_len() as u64);
        if !above || !matches!(session.look_up(sequence), SequenceState::New) {
            return Err(bad);
        }
        let status = status.ok_or(bad)?;
        sums.cache_result(session, sequence, CachedResult { number, index, within_entry, status });
        self.last_result_sequence = Some(sequence);
        Ok(())
    }

    fn read_reply(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let sequence = self.last_result_sequence.take().expect("checked by `read_record`");
        let length = u32::from_le_bytes(reader.take_array()?);
        let reply = reader.take(length as usize)?;
        let (session, sums) = self.sessions.newest_mut().expect("it has a result");
        sums.cache_reply(session, sequence, reply.into());
        Ok(())
    }

    fn read_slot(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let number = u16::from_le_bytes(reader.take_array()?);
        let slot =
            Slot::new(number).filter(|&slot| Some(slot) > self.current_slot && self.has_slot(slot));
        self.current_slot = Some(slot.ok_or(RestoreError::BadSlot(number))?);
        Ok(())
    }

    fn has_slot(&self, slot: Slot) -> bool {
        self.state.tables.ownership().state(slot) != SlotState::Absent
    }

    fn read_entry(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let slot = self.current_slot.expect("checked by `read_record`");
        let flags = u8::from_le_bytes(reader.take_array()?);
        let key_length = u32::from_le_bytes(reader.take_array()?);
        let value_length = u32::from_le_bytes(reader.take_array()?);
        let version = reader.u64()?;
        let expires = flags & flag::HAS_EXPIRY != 0;
        let expiry = if expires { reader.u64()? } else { 0 };
        let name = Name::decode(flags, reader.take(key_length as usize)?);
        let name = name.ok_or(RestoreError::BadKey(slot))?;
        let value = reader.take(value_length as usize)?;
        let is_valid = version < KEY_VERSION_END
            && expires == (expiry != 0)
            && (name.is_internal || Slot::of_key(name.key) == slot);
        let mut cursor = self.state.tables.raw_cursor(slot, name);
        let form = ValueFormat::validate(flags, value).ok_or(RestoreError::BadKey(slot))?;
        if !is_valid || cursor.entry().is_some() != form.is_continuation() {
            return Err(RestoreError::BadKey(slot));
        }
        cursor.load_encoded(form, value, KeyMeta { version, expiry });
        Ok(())
    }

    fn read_end(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let (sessions, keys) = (reader.u64()?, reader.u64()?);
        if (self.sessions.len() as u64, self.state.tables.entry_count()) != (sessions, keys) {
            return Err(RestoreError::BadCounts);
        }
        self.expected_hash = Some(reader.u64()?);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
