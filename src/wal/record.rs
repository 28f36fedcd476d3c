//! The per-group records of a log: entries, hard states and resets.

use std::num::NonZeroU32;

use sunstar_base::{Bytes, GroupId, Index, NodeId, Term, WallTime};

use super::damage::DamageId;
use super::field::{put_at, u32_at, u64_at};

/// One entry of a group's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryRecord {
    /// The term of the leader that appended the entry.
    pub term: Term,
    /// The entry's position in the group's log.
    pub index: Index,
    /// The timestamp that the leader assigned to the entry.
    pub timestamp: WallTime,
    /// The entry's kind. Opaque to the log.
    pub kind: u8,
    /// The entry's data. Opaque to the log.
    pub payload: Bytes,
}

impl EntryRecord {
    /// Whether this kind of entry was added after cluster version 1. Older releases must stop at it, not skip it.
    fn has_post_v1_kind(&self) -> bool {
        self.kind > LEGACY_ENTRY_KIND_MAX
    }
}

/// A replica's persistent term and vote. Source: Raft, figure 2, "Persistent state".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardStateRecord {
    /// The latest term seen.
    pub term: Term,
    /// The candidate that this replica voted for in `term`.
    pub vote: Option<NodeId>,
}

/// What a replica needs of the files beside the log, so that a missing or outdated one is noticed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaRecord {
    /// The epoch of the first shard map that lists the group. An older map cannot have removed it.
    pub born_epoch: NonZeroU32,
    /// The last entry that the replica's snapshot covers; 0 if it has no snapshot.
    pub snapshot_index: Index,
}

impl ReplicaRecord {
    /// Returns the record of a replica that keeps nothing beyond entry `last`, and so gives up a later snapshot.
    pub(super) fn truncated(self, last: Index) -> Self {
        if self.snapshot_index > last { Self { snapshot_index: Index::ZERO, ..self } } else { self }
    }
}

/// The last entry that an installed snapshot covers: the group's log restarts after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPosition {
    /// The log index of the snapshot's last entry.
    pub index: Index,
    /// The term of the snapshot's last entry.
    pub term: Term,
}

/// Records that a replica may have lost data. Stays in effect until its peers have repaired it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossRecord {
    /// The kind of data that may be lost: [`Self::LOST_ENTRIES`], [`Self::LOST_VOTES`] or [`Self::LOST_ALL`].
    pub kind: u8,
    /// The last log index to keep after the data loss. Later entries are dropped; `u64::MAX` keeps all.
    pub resume_after_index: Index,
}

impl LossRecord {
    /// The replica may have lost entries that it acknowledged.
    pub const LOST_ENTRIES: u8 = 1;
    /// The replica may have lost votes, and perhaps entries.
    pub const LOST_VOTES: u8 = 2;
    /// The disk was blank, so any earlier state of the replica is lost.
    pub const LOST_ALL: u8 = 3;

    /// Returns the record to log when a replica is removed from this node, which discards entries that it acknowledged.
    /// That is its existing record `before`, if any, or else a `LOST_ENTRIES` record.
    pub fn for_retired_group(before: Option<Self>) -> Option<Self> {
        let entries = Self { kind: Self::LOST_ENTRIES, resume_after_index: Index(u64::MAX) };
        before.or(Some(entries))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupRecord {
    pub(super) group: GroupId,
    pub(super) record: Record,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// A Raft entry. If its index is already in the log, it replaces that entry and all later ones.
    Entry(EntryRecord),
    /// An existing entry, rewritten so that its old segment can be released. Does not change the log's contents.
    EntryCopy(EntryRecord),
    /// Term and vote. A new `ReplicaRecord` shares the row, in fields that earlier releases do not read.
    HardState(HardStateRecord, Option<ReplicaRecord>),
    /// Drops all of the group's entries. Its log restarts after the given snapshot position.
    Reset(SnapshotPosition),
    /// A copy of an earlier `Reset` record at the start of a segment. It drops entries only if the original is lost.
    RepeatedReset(SnapshotPosition),
    /// The group's replica was removed from this node: its entries are dropped, but its term and vote are kept. If a
    /// later reset record adds it back, it counts as having lost entries that it had acknowledged.
    GroupRetired,
    /// The replica may have lost data. The ID names the damaged log range, to distinguish it from later damage.
    DataLoss(LossRecord, DamageId),
    /// The replica has recovered from possible data loss.
    LossRepaired,
}

impl GroupRecord {
    pub(super) fn encoded_len(&self) -> usize {
        DESCRIPTOR_BYTES + self.payload().len()
    }

    pub(super) fn is_entry_copy(&self) -> bool {
        matches!(self.record, Record::EntryCopy(_))
    }

    pub(super) fn payload(&self) -> &[u8] {
        match &self.record {
            Record::Entry(entry) | Record::EntryCopy(entry) => &entry.payload,
            _ => &[],
        }
    }

    pub(super) fn encode_descriptor(&self) -> [u8; DESCRIPTOR_BYTES] {
        let (kind, term, index) = match &self.record {
            Record::Entry(entry) if entry.has_post_v1_kind() => {
                (KIND_POST_V1_ENTRY, entry.term, entry.index.0)
            }
            Record::EntryCopy(entry) if entry.has_post_v1_kind() => {
                (KIND_POST_V1_ENTRY_COPY, entry.term, entry.index.0)
            }
            Record::Entry(entry) => (KIND_ENTRY, entry.term, entry.index.0),
            Record::EntryCopy(entry) => (KIND_ENTRY_COPY, entry.term, entry.index.0),
            Record::HardState(state, _) => {
                (KIND_HARD_STATE, state.term, state.vote.map_or(0, |vote| vote.0))
            }
            Record::Reset(mark) => (KIND_RESET, mark.term, mark.index.0),
            Record::RepeatedReset(mark) => (KIND_REPEATED_RESET, mark.term, mark.index.0),
            Record::GroupRetired => (KIND_GROUP_RETIRED, Term(0), 0),
            Record::DataLoss(doubt, _) => (KIND_DATA_LOSS, Term(0), doubt.resume_after_index.0),
            Record::LossRepaired => (KIND_LOSS_REPAIRED, Term(0), 0),
        };
        let mut bytes = [0; DESCRIPTOR_BYTES];
        put_at(&mut bytes, AT_GROUP, &self.group.0.to_le_bytes());
        bytes[AT_KIND] = kind;
        put_at(&mut bytes, AT_TERM, &term.0.to_le_bytes());
        put_at(&mut bytes, AT_INDEX, &index.to_le_bytes());
        if let Record::HardState(_, Some(replica)) = &self.record {
            put_at(&mut bytes, AT_TIMESTAMP, &replica.snapshot_index.0.to_le_bytes());
            put_at(&mut bytes, AT_BORN_EPOCH, &replica.born_epoch.get().to_le_bytes());
        }
        if let Record::DataLoss(doubt, loss) = &self.record {
            bytes[AT_ENTRY_KIND] = doubt.kind;
            put_at(&mut bytes, AT_TIMESTAMP, &loss.0.to_le_bytes());
        }
        if let Record::Entry(entry) | Record::EntryCopy(entry) = &self.record {
            let length = u32::try_from(entry.payload.len()).expect("an entry fits a segment");
            bytes[AT_ENTRY_KIND] = entry.kind;
            put_at(&mut bytes, AT_TIMESTAMP, &entry.timestamp.0.to_le_bytes());
            put_at(&mut bytes, AT_PAYLOAD_LENGTH, &length.to_le_bytes());
        }
        // A wrong length would shift the payloads of all later records, under a valid checksum.
        assert_eq!(RecordDescriptor(&bytes).payload_length(), self.payload().len(), "kind {kind}");
        bytes
    }
}

/// An encoded row of a batch's descriptor table.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordDescriptor<'a>(pub(super) &'a [u8]);

impl RecordDescriptor<'_> {
    pub(super) fn group(self) -> GroupId {
        GroupId(u32_at(self.0, AT_GROUP))
    }

    /// Returns the log index, if the record is an entry or a copy of one.
    pub(super) fn entry_index(self) -> Option<Index> {
        let entries = [KIND_ENTRY, KIND_ENTRY_COPY, KIND_POST_V1_ENTRY, KIND_POST_V1_ENTRY_COPY];
        entries.contains(&self.0[AT_KIND]).then(|| self.index())
    }

    pub(super) fn is_entry_copy(self) -> bool {
        matches!(self.0[AT_KIND], KIND_ENTRY_COPY | KIND_POST_V1_ENTRY_COPY)
    }

    pub(super) fn is_data_loss(self) -> bool {
        self.0[AT_KIND] == KIND_DATA_LOSS
    }

    pub(super) fn payload_length(self) -> usize {
        u32_at(self.0, AT_PAYLOAD_LENGTH) as usize
    }

    /// Decodes the record. Returns `None` if its kind is unknown.
    pub(super) fn decode_record(self, payload: &[u8]) -> Option<GroupRecord> {
        let record = match self.0[AT_KIND] {
            KIND_ENTRY | KIND_POST_V1_ENTRY => Record::Entry(self.entry(payload)),
            KIND_ENTRY_COPY | KIND_POST_V1_ENTRY_COPY => Record::EntryCopy(self.entry(payload)),
            KIND_HARD_STATE => {
                let vote = (self.index().0 != 0).then(|| NodeId(self.index().0));
                Record::HardState(HardStateRecord { term: self.term(), vote }, self.replica())
            }
            KIND_RESET => Record::Reset(self.snapshot_position()),
            KIND_REPEATED_RESET => Record::RepeatedReset(self.snapshot_position()),
            KIND_GROUP_RETIRED => Record::GroupRetired,
            KIND_DATA_LOSS => {
                let loss =
                    LossRecord { kind: self.0[AT_ENTRY_KIND], resume_after_index: self.index() };
                Record::DataLoss(loss, DamageId(u64_at(self.0, AT_TIMESTAMP)))
            }
            KIND_LOSS_REPAIRED => Record::LossRepaired,
            _ => return None,
        };
        Some(GroupRecord { group: self.group(), record })
    }

    fn replica(self) -> Option<ReplicaRecord> {
        let born_epoch = NonZeroU32::new(u32_at(self.0, AT_BORN_EPOCH))?;
        Some(ReplicaRecord { born_epoch, snapshot_index: Index(u64_at(self.0, AT_TIMESTAMP)) })
    }

    fn entry(self, payload: &[u8]) -> EntryRecord {
        EntryRecord {
            term: self.term(),
            index: self.index(),
            timestamp: self.timestamp(),
            kind: self.entry_kind(),
            payload: Bytes::copy_of(payload),
        }
    }

    pub(super) fn kind_name(self) -> &'static str {
        match self.0[AT_KIND] {
            KIND_ENTRY | KIND_POST_V1_ENTRY => "entry",
            KIND_ENTRY_COPY | KIND_POST_V1_ENTRY_COPY => "copy",
            KIND_HARD_STATE => "hard state",
            KIND_RESET => "reset",
            KIND_REPEATED_RESET => "standing reset",
            KIND_GROUP_RETIRED => "retired",
            KIND_DATA_LOSS => "doubt",
            KIND_LOSS_REPAIRED => "certain",
            _ => "unknown",
        }
    }

    /// Returns the `kind` field of an `EntryRecord` or a `LossRecord`.
    pub(super) fn entry_kind(self) -> u8 {
        self.0[AT_ENTRY_KIND]
    }

    pub(super) fn timestamp(self) -> WallTime {
        WallTime(u64_at(self.0, AT_TIMESTAMP))
    }

    fn snapshot_position(self) -> SnapshotPosition {
        SnapshotPosition { index: self.index(), term: self.term() }
    }

    pub(super) fn term(self) -> Term {
        Term(u64_at(self.0, AT_TERM))
    }

    /// Returns the index field, which holds the vote in a hard state record.
    pub(super) fn index(self) -> Index {
        Index(u64_at(self.0, AT_INDEX))
    }
}

pub(super) const DESCRIPTOR_BYTES: usize = 40;

const AT_GROUP: usize = 0;
const AT_KIND: usize = 4;
const AT_ENTRY_KIND: usize = 5;
const AT_TERM: usize = 8;
const AT_INDEX: usize = 16;
const AT_TIMESTAMP: usize = 24;
const AT_PAYLOAD_LENGTH: usize = 32;
const AT_BORN_EPOCH: usize = 36;
const _: () = assert!(AT_BORN_EPOCH + size_of::<u32>() <= DESCRIPTOR_BYTES);

const KIND_ENTRY: u8 = 1;
const KIND_HARD_STATE: u8 = 2;
const KIND_RESET: u8 = 3;
const KIND_REPEATED_RESET: u8 = 4;
const KIND_GROUP_RETIRED: u8 = 5;
const KIND_ENTRY_COPY: u8 = 6;
const KIND_DATA_LOSS: u8 = 7;
const KIND_LOSS_REPAIRED: u8 = 8;
const KIND_POST_V1_ENTRY: u8 = 9;
const KIND_POST_V1_ENTRY_COPY: u8 = 10;

/// The highest entry kind known to releases of cluster version 1. They would truncate the log at an unknown entry kind,
/// so newer entries are stored under a new record kind, which makes them fail with an error instead.
const LEGACY_ENTRY_KIND_MAX: u8 = 2;
