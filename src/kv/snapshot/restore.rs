//! Builds a machine from a snapshot's pieces. They come from a disk or a peer, so nothing in them is trusted.

use sunstar_base::limits::{ANNEX_MAX, SESSIONS_MAX};
use sunstar_base::{
    Bytes, ClusterVersion, GroupId, Index, Sequence, SessionId, SessionOwner, Slot, SlotSet, Term,
    WallTime,
};
use sunstar_store::collection::Form;
use sunstar_store::encoding::{CutShort, Reader};
use sunstar_store::slots::{Arrival, SlotState};
use sunstar_store::table::{Meta, Name, VERSION_END};

use super::writer::{FIRST_FORMAT, FORMAT, flag, kind};
use crate::api::command::Status;
use crate::machine::Machine;
use crate::state::State;
use crate::state::applied::Applied;
use crate::state::metadata::{Metadata, PART_BYTES};
use crate::state::session::{Recall, Remembered, Session, Sessions};
use crate::state::sources::name_of;

/// Why a snapshot cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A record goes on past the end of its piece.
    #[error("the snapshot's state has a record that is cut short")]
    Truncated,
    /// A record of unknown kind.
    #[error("the snapshot's state has a record of unknown kind {0}")]
    UnknownRecord(u8),
    /// A record stands where none of its kind may.
    #[error("the snapshot's state has a record of kind {0} out of place")]
    Misplaced(u8),
    /// The format is another version's.
    #[error(
        "the snapshot's state has format {0}; this version reads formats {FIRST_FORMAT} and {FORMAT}"
    )]
    Format(u16),
    /// A newer program wrote the snapshot, by rules that are not known here.
    #[error(
        "the snapshot's state goes by version {0} of the cluster; this program knows versions up to \
         {newest}: install a newer one", newest = ClusterVersion::NEWEST
    )]
    Version(ClusterVersion),
    /// The snapshot is another group's.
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
    BadAnnex {
        /// The part's offset in the metadata.
        at: usize,
        /// The part's length.
        bytes: usize,
    },
    /// A session's id is not above the one before it, there are too many, or it begins at 0.
    #[error(
        "the snapshot's state has session {0} out of order, too many sessions, or one from 0 on"
    )]
    BadSession(SessionId),
    /// A remembered result is not above the one before it, outside the window, or of unknown status.
    #[error("the snapshot's state has a bad result for sequence {sequence} of session {session}")]
    BadResult {
        /// The session.
        session: SessionId,
        /// The sequence.
        sequence: Sequence,
    },
    /// A slot is out of order, has two states or an impossible one, or the group has nothing of it.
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
    /// What was restored is not what was written.
    #[error("the snapshot's state has hash {found:016x}, and its end says {expected:016x}")]
    BadHash {
        /// The hash in the end record.
        expected: u64,
        /// The hash of the restored state.
        found: u64,
    },
    /// The end record is missing.
    #[error("the snapshot's state ends early")]
    Incomplete,
}

impl From<CutShort> for RestoreError {
    fn from(_: CutShort) -> Self {
        Self::Truncated
    }
}

/// A machine that is being restored from a snapshot.
pub struct Restore {
    group: GroupId,
    /// The last applied entry, from the header, which comes first.
    applied: Option<Applied>,
    /// The parts of the metadata so far, which come next.
    metadata: Vec<u8>,
    pub(super) sessions: Sessions,
    pub(super) state: State,
    /// The last slot of the run of served slots that was read last; ascends.
    served: Option<Slot>,
    /// The frozen or arriving slot that was read last; ascends. Once there is one, no run follows.
    moving: Option<Slot>,
    /// The slot whose entries are being read; ascends. Once there is one, no session follows.
    slot: Option<Slot>,
    /// The result that was read last, if its reply may still follow.
    result: Option<Sequence>,
    /// The state's hash, from the end, which comes last.
    ended: Option<u64>,
}

impl Restore {
    /// Begins to restore a machine of the group `group`.
    pub fn new(group: GroupId) -> Self {
        Self {
            group,
            applied: None,
            metadata: Vec::new(),
            sessions: Sessions::default(),
            state: State::new(&SlotSet::new()),
            served: None,
            moving: None,
            slot: None,
            result: None,
            ended: None,
        }
    }

    /// Takes in the next piece, as [`Snapshot::next_chunk`](crate::Snapshot::next_chunk) gave it.
    ///
    /// # Errors
    /// If the bytes are not what a snapshot of this group holds there. Then no later piece can
    /// mend it.
    pub fn chunk(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let mut reader = Reader(bytes);
        while !reader.0.is_empty() {
            let kind = u8::from_le_bytes(reader.array()?);
            self.record(kind, &mut reader)?;
        }
        Ok(())
    }

    /// Bytes of what was restored so far, as [`Machine::bytes`] counts them.
    pub fn bytes(&self) -> u64 {
        self.state.tables.bytes() + self.sessions.bytes()
    }

    /// The machine, once all pieces were taken in.
    ///
    /// # Errors
    /// [`RestoreError::Incomplete`] if pieces are missing, [`RestoreError::BadHash`] if it is not the
    /// state that was written.
    pub fn finish(self) -> Result<Machine, RestoreError> {
        let applied = self.applied.ok_or(RestoreError::Incomplete)?;
        let expected = self.ended.ok_or(RestoreError::Incomplete)?;
        let metadata = Metadata::new(Bytes::copy_of(&self.metadata));
        let machine = Machine::from_parts(self.group, applied, self.sessions, self.state, metadata);
        let found = machine.state_hash();
        if found == expected { Ok(machine) } else { Err(RestoreError::BadHash { expected, found }) }
    }

    /// Reads a record, if one of its kind may come now.
    fn record(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let begun = self.applied.is_some() && self.ended.is_none();
        let sessions = begun && self.slot.is_none();
        let offsets = sessions && self.sessions.len() == 0;
        let states = offsets && self.state.tables.offsets().first_from(Slot::default()).is_none();
        let rules = self.applied.map(|it| it.version.rules()).unwrap_or_default();
        match kind {
            kind::HEADER if self.applied.is_none() => self.header(reader),
            kind::ANNEX if states && self.served.or(self.moving).is_none() => self.metadata(reader),
            kind::SERVED if states && self.moving.is_none() => self.served(reader),
            kind::FROZEN | kind::ARRIVING if states => self.moving(kind, reader),
            kind::OFFSET if offsets => self.offset(reader),
            kind::SESSION if sessions => self.session(kind, reader),
            kind::OWNED_SESSION if sessions && rules.has_session_owners() => {
                self.session(kind, reader)
            }
            kind::RESULT if sessions && self.sessions.len() > 0 => self.result(reader),
            kind::REPLY if sessions && self.result.is_some() => self.reply(reader),
            kind::SLOT if begun => self.slot(reader),
            kind::ENTRY if begun && self.slot.is_some() => self.entry(reader),
            kind::SOURCE if begun && rules.keeps_scripts() => self.source(reader),
            kind::END if begun => self.end(reader),
            kind::HEADER..=kind::OWNED_SESSION => Err(RestoreError::Misplaced(kind)),
            _ => Err(RestoreError::UnknownRecord(kind)),
        }
    }

    fn header(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let format = u16::from_le_bytes(reader.array()?);
        if format != FORMAT && format != FIRST_FORMAT {
            return Err(RestoreError::Format(format));
        }
        let found = GroupId(u32::from_le_bytes(reader.array()?));
        if found != self.group {
            return Err(RestoreError::WrongGroup { expected: self.group, found });
        }
        let (index, term) = (Index(reader.word()?), Term(reader.word()?));
        let (timestamp, clock) = (WallTime(reader.word()?), WallTime(reader.word()?));
        let version = match format {
            FIRST_FORMAT => ClusterVersion::FIRST,
            _ => ClusterVersion(u8::from_le_bytes(reader.array()?)),
        };
        if !(ClusterVersion::FIRST..=ClusterVersion::NEWEST).contains(&version) {
            return Err(RestoreError::Version(version));
        }
        let date_ahead = if format == FIRST_FORMAT { 0 } else { reader.word()?.cast_signed() };
        self.applied = Some(Applied { index, term, timestamp, clock, version, date_ahead });
        Ok(())
    }

    /// Reads a part of the metadata. There is one way to cut it, since replicas at one entry write the same records.
    fn metadata(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let (at, bytes) = (self.metadata.len(), u32::from_le_bytes(reader.array()?) as usize);
        let part = reader.take(bytes)?;
        let fits = (1..=PART_BYTES).contains(&bytes) && at + bytes <= ANNEX_MAX;
        if !(fits && at.is_multiple_of(PART_BYTES)) {
            return Err(RestoreError::BadAnnex { at, bytes });
        }
        self.metadata.extend_from_slice(part);
        Ok(())
    }

    /// Reads a script's source. One that cannot be kept is left out, and the state's hash shows that.
    fn source(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let length = u32::from_le_bytes(reader.array()?);
        let source = reader.take(length as usize)?;
        self.state.sources.insert(name_of(source), source.into());
        Ok(())
    }

    fn served(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let first = u16::from_le_bytes(reader.array()?);
        let last = u16::from_le_bytes(reader.array()?);
        // Runs of slots are as long as can be: a run that touches the one before it would have been merged with it.
        let is_above = self.served.is_none_or(|served| first > served.number() + 1);
        let last_slot = Slot::new(last).filter(|_| is_above && first <= last);
        self.served = Some(last_slot.ok_or(RestoreError::BadSlot(first))?);
        for slot in (first..=last).filter_map(Slot::new) {
            self.state.tables.ownership_mut().set(slot, SlotState::Served);
        }
        Ok(())
    }

    fn moving(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let number = u16::from_le_bytes(reader.array()?);
        let bad = RestoreError::BadSlot(number);
        let slot = Slot::new(number).ok_or(bad)?;
        let since = Index(reader.word()?);
        let state = if kind == kind::FROZEN {
            SlotState::Frozen { since }
        } else {
            let (next, target) = (reader.word()?, reader.word()?);
            let flags = u8::from_le_bytes(reader.array()?);
            // No piece could follow the highest number.
            if flags & !(flag::FINAL | flag::WHOLE) != 0 || next == u64::MAX {
                return Err(bad);
            }
            let (is_final, is_whole) = (flags & flag::FINAL != 0, flags & flag::WHOLE != 0);
            SlotState::Arriving(Arrival { since, next, target, is_final, is_whole })
        };
        let applied = self.applied.map_or(Index(0), |applied| applied.index);
        if Some(slot) <= self.moving || self.state.tables.owns(slot) || since > applied {
            return Err(bad);
        }
        self.moving = Some(slot);
        self.state.tables.ownership_mut().set(slot, state);
        Ok(())
    }

    fn offset(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let number = u16::from_le_bytes(reader.array()?);
        let offset = i64::from_le_bytes(reader.array()?);
        let is_next = |slot: &Slot| self.state.tables.offsets().first_from(*slot).is_none();
        let slot = Slot::new(number).filter(|it| offset != 0 && self.is_here(*it) && is_next(it));
        self.state.tables.set_offset(slot.ok_or(RestoreError::BadSlot(number))?, offset);
        Ok(())
    }

    fn session(&mut self, kind: u8, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let id = SessionId(reader.word()?);
        if self.sessions.highest() >= Some(id) || self.sessions.len() >= SESSIONS_MAX {
            return Err(RestoreError::BadSession(id));
        }
        let (last_use, lowest) = (WallTime(reader.word()?), Sequence(reader.word()?));
        if lowest < Sequence(1) {
            return Err(RestoreError::BadSession(id));
        }
        let owner = if kind == kind::OWNED_SESSION {
            let words = [reader.word()?, reader.word()?, reader.word()?];
            Some(SessionOwner::from_words(words).ok_or(RestoreError::BadSession(id))?)
        } else {
            None
        };
        self.sessions.push(Session::new(id, last_use, lowest).owned_by(owner));
        self.result = None;
        Ok(())
    }

    fn result(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let sequence = Sequence(reader.word()?);
        let number = i64::from_le_bytes(reader.array()?);
        let index = Index(reader.word()?);
        let position = u32::from_le_bytes(reader.array()?);
        let status = Status::from_code(u8::from_le_bytes(reader.array()?));
        let session = self.sessions.highest().expect("checked by `record`");
        let bad = RestoreError::BadResult { session, sequence };
        let (session, sums) = self.sessions.newest_mut().expect("checked by `record`");
        // Results ascend: each is above the span so far, and within the window.
        let above = sequence.0.checked_sub(session.lowest().0) >= Some(session.span() as u64);
        if !above || !matches!(session.recall(sequence), Recall::New) {
            return Err(bad);
        }
        let status = status.ok_or(bad)?;
        sums.remember(session, sequence, Remembered { number, index, position, status });
        self.result = Some(sequence);
        Ok(())
    }

    fn reply(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let sequence = self.result.take().expect("checked by `record`");
        let length = u32::from_le_bytes(reader.array()?);
        let reply = reader.take(length as usize)?;
        let (session, sums) = self.sessions.newest_mut().expect("it has a result");
        sums.remember_reply(session, sequence, reply.into());
        Ok(())
    }

    fn slot(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let number = u16::from_le_bytes(reader.array()?);
        let slot = Slot::new(number).filter(|&slot| Some(slot) > self.slot && self.is_here(slot));
        self.slot = Some(slot.ok_or(RestoreError::BadSlot(number))?);
        Ok(())
    }

    fn is_here(&self, slot: Slot) -> bool {
        self.state.tables.ownership().state(slot) != SlotState::Absent
    }

    fn entry(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let slot = self.slot.expect("checked by `record`");
        let flags = u8::from_le_bytes(reader.array()?);
        let key_length = u32::from_le_bytes(reader.array()?);
        let value_length = u32::from_le_bytes(reader.array()?);
        let version = reader.word()?;
        let expires = flags & flag::EXPIRES != 0;
        let expiry = if expires { reader.word()? } else { 0 };
        let name = Name::read(flags, reader.take(key_length as usize)?);
        let name = name.ok_or(RestoreError::BadKey(slot))?;
        let value = reader.take(value_length as usize)?;
        let is_sound = version < VERSION_END
            && expires == (expiry != 0)
            && (name.is_record || Slot::of_key(name.key) == slot);
        let mut cursor = self.state.tables.raw_cursor(slot, name);
        let form = Form::checked(flags, value).ok_or(RestoreError::BadKey(slot))?;
        if !is_sound || cursor.entry().is_some() != form.is_further() {
            return Err(RestoreError::BadKey(slot));
        }
        cursor.load(form, value, Meta { version, expiry });
        Ok(())
    }

    fn end(&mut self, reader: &mut Reader<'_>) -> Result<(), RestoreError> {
        let (sessions, keys) = (reader.word()?, reader.word()?);
        if (self.sessions.len() as u64, self.state.tables.keys()) != (sessions, keys) {
            return Err(RestoreError::BadCounts);
        }
        self.ended = Some(reader.word()?);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
