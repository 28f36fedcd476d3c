//! The protocol between `sunstar ctl backup` and a replica. Format: `schema/backup.md`.
//!
//! A request is a `Backup` frame. Its result is the value of the only answer in a `Reply` frame.

use sunstar_base::{GroupId, Index, Micros, Slot};

use super::WireError;
use super::error::check_count;
use super::frame::{Frame, FrameKind, append_frame_with};

/// The maximum number of slots in one [`FetchRequest`].
pub const FETCH_SLOTS_MAX: usize = 1_024;

/// The longest time for which a backup may pause a group's writes with [`BackupStep::PinSnapshot`].
pub const WRITE_PAUSE_MAX: Micros = Micros::from_secs(1);

/// How long a core keeps a group's in-memory snapshots after the backup's last request for that group.
pub const SNAPSHOT_IDLE_TIMEOUT: Micros = Micros::from_secs(120);

/// A request to one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRequest {
    /// The request ID, which the reply echoes.
    pub request_id: u64,
    /// The replica's group.
    pub group: GroupId,
    /// The backup's ID.
    pub backup_id: u64,
    /// The operation to perform.
    pub step: BackupStep,
}

/// An operation that a backup requests from a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupStep {
    /// Take an in-memory snapshot, and describe it with a [`PinnedSnapshotInfo`].
    PinSnapshot {
        /// How long the core must pause proposing log entries while the backup takes its snapshots; 0 leaves a running
        /// pause unchanged.
        proposal_pause: Micros,
    },
    /// Resume proposing after a `PinSnapshot`.
    ResumeProposals {
        /// The replica keeps the snapshot that it just took for the backup only if the snapshot has this log index.
        snapshot_index_to_keep: Option<Index>,
    },
    /// Requests slot data from the replica's newest snapshot. The response is a [`FetchReply`].
    Fetch(FetchRequest),
    /// Keep only the newest snapshots, for another [`SNAPSHOT_IDLE_TIMEOUT`].
    KeepSnapshots {
        /// The number of snapshots to keep.
        count: u8,
    },
}

/// A request for the slot data that a backup does not have yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// The log index of the snapshot to read.
    pub index: Index,
    /// About how many bytes to send.
    pub bytes: u32,
    /// The piece number at which to resume sending the first slot in `slots`; 0 starts that slot from the beginning.
    pub next_piece: u64,
    /// The requested slots, each with the hash of the content that the backup already has.
    pub slots: Vec<(Slot, u64)>,
    /// Whether the backup plans no further cut, so that the replica need not keep sent slots as the base of a diff.
    pub is_last_cut: bool,
}

impl BackupRequest {
    /// Appends the request's frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        append_frame_with(FrameKind::Backup, out, |out| {
            out.extend(self.request_id.to_le_bytes());
            out.extend(self.group.0.to_le_bytes());
            out.extend(self.backup_id.to_le_bytes());
            self.step.encode(out);
        });
    }

    /// Parses a `Backup` frame.
    ///
    /// # Errors
    /// If the frame is not a valid backup request.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let mut fields = FieldReader(frame.body_if_kind_matches(FrameKind::Backup)?);
        let (request_id, group, backup_id) = (fields.u64()?, GroupId(fields.u32()?), fields.u64()?);
        Ok(Self { request_id, group, backup_id, step: BackupStep::parse(fields)? })
    }
}

impl BackupStep {
    fn encode(&self, out: &mut Vec<u8>) {
        let (kind, argument) = match self {
            Self::PinSnapshot { proposal_pause } => (1, proposal_pause.0),
            Self::ResumeProposals { snapshot_index_to_keep: index } => {
                (2, index.map_or(0, |it| it.0))
            }
            Self::Fetch(fetch) => (3, fetch.index.0),
            Self::KeepSnapshots { count } => (4, u64::from(*count)),
        };
        out.push(kind);
        out.extend(argument.to_le_bytes());
        if let Self::Fetch(FetchRequest { bytes, next_piece, slots, is_last_cut, .. }) = self {
            out.extend(bytes.to_le_bytes());
            out.extend(next_piece.to_le_bytes());
            let mut pairs = Vec::new();
            for (slot, hash) in slots {
                pairs.extend(slot.number().to_le_bytes());
                pairs.extend(hash.to_le_bytes());
            }
            push_blob(out, &pairs);
            out.extend(is_last_cut.then_some(1));
        }
    }

    fn parse(mut fields: FieldReader<'_>) -> Result<Self, WireError> {
        Ok(match (fields.u8()?, fields.u64()?) {
            (1, pause) => Self::PinSnapshot { proposal_pause: Micros(pause) },
            (2, 0) => Self::ResumeProposals { snapshot_index_to_keep: None },
            (2, index) => Self::ResumeProposals { snapshot_index_to_keep: Some(Index(index)) },
            (3, index) => {
                let (bytes, next_piece, pairs) = (fields.u32()?, fields.u64()?, fields.blob()?);
                check_count("slots", pairs.len() / 10, FETCH_SLOTS_MAX)?;
                let slots = FieldReader(pairs)
                    .read_remaining_items(|pair| Ok((pair.slot()?, pair.u64()?)))?;
                let is_last_cut = fields.0.first() == Some(&1);
                Self::Fetch(FetchRequest {
                    index: Index(index),
                    bytes,
                    next_piece,
                    slots,
                    is_last_cut,
                })
            }
            (4, images) => Self::KeepSnapshots { count: u8::try_from(images).unwrap_or(u8::MAX) },
            _ => return Err(WireError::Malformed("an unknown step of a backup".into())),
        })
    }
}

/// The description of a snapshot that a replica has pinned for a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PinnedSnapshotInfo {
    /// The index of the last entry in the snapshot.
    pub index: Index,
    /// The epoch of the shard map that the group had reached.
    pub epoch: u64,
    /// The wrapping sum of the content hashes of the snapshot's slots.
    pub content_hash: u64,
    /// Whether proposals are still paused.
    pub are_proposals_paused: bool,
    /// The slots that the group served.
    pub served_slots: SlotClockOffsets,
    /// The slots that the group had frozen for migration to another group.
    pub frozen_slots: SlotClockOffsets,
}

impl PinnedSnapshotInfo {
    /// Encodes the metadata of the pinned snapshot.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = [self.index.0, self.epoch, self.content_hash].map(u64::to_le_bytes).concat();
        out.push(self.are_proposals_paused.into());
        self.served_slots.encode(&mut out);
        self.frozen_slots.encode(&mut out);
        out
    }

    /// Parses the metadata of a pinned snapshot.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn parse(bytes: &[u8]) -> Result<Self, WireError> {
        let mut fields = FieldReader(bytes);
        Ok(Self {
            index: Index(fields.u64()?),
            epoch: fields.u64()?,
            content_hash: fields.u64()?,
            are_proposals_paused: fields.u8()? != 0,
            served_slots: SlotClockOffsets::parse(&mut fields)?,
            frozen_slots: SlotClockOffsets::parse(&mut fields)?,
        })
    }
}

/// The response to a [`FetchRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchReply<P> {
    /// The number of leading requested slots that this response completes.
    pub slots_done: u16,
    /// The data pieces of the slots that this reply completes, followed by any pieces of the next, unfinished slot.
    pub pieces: Vec<P>,
}

impl FetchReply<Vec<u8>> {
    /// Encodes the response.
    pub fn encode(&self) -> Vec<u8> {
        let length: usize = self.pieces.iter().map(|piece| 4 + piece.len()).sum();
        let mut out = Vec::with_capacity(2 + length);
        out.extend(self.slots_done.to_le_bytes());
        self.pieces.iter().for_each(|piece| push_blob(&mut out, piece));
        out
    }
}

impl<'a> FetchReply<&'a [u8]> {
    /// Parses an encoded response.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, WireError> {
        let mut fields = FieldReader(bytes);
        let slots_done = u16::from_le_bytes(fields.array()?);
        Ok(Self { slots_done, pieces: fields.read_remaining_items(FieldReader::blob)? })
    }
}

/// Ascending slots, each with the offset in milliseconds that converts its expiries to wall time. Stored as ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotClockOffsets(Vec<(Slot, Slot, i64)>);

impl FromIterator<(Slot, i64)> for SlotClockOffsets {
    fn from_iter<I: IntoIterator<Item = (Slot, i64)>>(slots: I) -> Self {
        let mut runs: Vec<(Slot, Slot, i64)> = Vec::new();
        for (slot, ahead) in slots {
            match runs.last_mut() {
                Some(run) if (run.1.number() + 1, run.2) == (slot.number(), ahead) => run.1 = slot,
                _ => runs.push((slot, slot, ahead)),
            }
        }
        Self(runs)
    }
}

impl SlotClockOffsets {
    /// Returns each slot with its time offset in milliseconds.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, i64)> {
        self.0.iter().flat_map(|&(first, last, ahead)| {
            (first.number()..=last.number()).filter_map(Slot::new).map(move |slot| (slot, ahead))
        })
    }

    /// Returns a slot's time offset in milliseconds; 0 if it is not listed.
    pub fn get(&self, slot: Slot) -> i64 {
        let run = self.0.get(self.0.partition_point(|run| run.1 < slot));
        run.filter(|run| run.0 <= slot).map_or(0, |run| run.2)
    }

    /// Appends the encoded slot ranges to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut runs = Vec::new();
        for (first, last, ahead) in &self.0 {
            runs.extend(first.number().to_le_bytes());
            runs.extend(last.number().to_le_bytes());
            runs.extend(ahead.to_le_bytes());
        }
        push_blob(out, &runs);
    }

    /// Parses encoded slot ranges.
    ///
    /// # Errors
    /// If the ranges are truncated or do not ascend.
    pub fn parse(fields: &mut FieldReader<'_>) -> Result<Self, WireError> {
        let runs = FieldReader(fields.blob()?)
            .read_remaining_items(|run| Ok((run.slot()?, run.slot()?, run.u64()?.cast_signed())))?;
        if runs.iter().all(|run| run.0 <= run.1) && runs.is_sorted_by(|a, b| a.1 < b.0) {
            Ok(Self(runs))
        } else {
            Err(WireError::Malformed("runs of slots do not ascend".into()))
        }
    }
}

/// Appends length-prefixed bytes, in the format of a call's argument.
pub use sunstar_base::call::push_argument as push_blob;

/// A reader of little-endian fields. Every method fails if the input is truncated.
#[derive(Debug)]
pub struct FieldReader<'a>(pub &'a [u8]);

#[expect(clippy::missing_errors_doc, reason = "said once, of the type")]
impl<'a> FieldReader<'a> {
    /// Reads a `u8`.
    pub fn u8(&mut self) -> Result<u8, WireError> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads a `u32`.
    pub fn u32(&mut self) -> Result<u32, WireError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a `u64`.
    pub fn u64(&mut self) -> Result<u64, WireError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads length-prefixed bytes, as [`push_blob`] writes them.
    pub fn blob(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn slot(&mut self) -> Result<Slot, WireError> {
        Slot::new(u16::from_le_bytes(self.array()?))
            .ok_or_else(|| WireError::Malformed("a slot that does not exist".into()))
    }

    /// Reads items until the input ends.
    fn read_remaining_items<T>(
        mut self,
        item: impl Fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        std::iter::from_fn(|| (!self.0.is_empty()).then(|| item(&mut self))).collect()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        Ok(self.take(N)?.try_into().expect("N bytes were taken"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], WireError> {
        self.0.split_off(..length).ok_or_else(|| WireError::Malformed("it is truncated".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::scan_trusted;

    fn round_trip(step: BackupStep, body_max: usize) -> Result<(), WireError> {
        let (request, mut out) =
            (BackupRequest { request_id: 1, group: GroupId(2), backup_id: 3, step }, Vec::new());
        request.encode(&mut out);
        let frame = scan_trusted(&out).unwrap();
        let body = &frame.body[..frame.body.len().min(body_max)];
        BackupRequest::parse(&Frame { body, ..frame }).map(|parsed| assert_eq!(parsed, request))
    }

    #[test]
    fn requests_round_trip_unless_truncated_or_too_long() {
        let fetch = |count| {
            let slots = Slot::all().zip(7..).take(count).collect();
            BackupStep::Fetch(FetchRequest {
                index: Index(4),
                bytes: 5,
                next_piece: 6,
                slots,
                is_last_cut: count > 1,
            })
        };
        for step in [
            BackupStep::PinSnapshot { proposal_pause: Micros(4) },
            BackupStep::ResumeProposals { snapshot_index_to_keep: Some(Index(4)) },
            BackupStep::KeepSnapshots { count: 4 },
            fetch(1),
            fetch(FETCH_SLOTS_MAX),
        ] {
            assert_eq!(round_trip(step, usize::MAX), Ok(()));
        }
        assert!((0..55).all(|length| round_trip(fetch(1), length).is_err()));
        assert!(round_trip(fetch(FETCH_SLOTS_MAX + 1), usize::MAX).is_err());
    }
}
