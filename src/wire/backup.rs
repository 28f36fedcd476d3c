//! What `sunstar ctl backup` and a replica say to each other. Format: `schema/backup.md`.
//!
//! A request is a `Backup` frame. Its result is the value of the only answer in a `Reply` frame.

use sunstar_base::{GroupId, Index, Micros, Slot};

use super::WireError;
use super::error::check_count;
use super::frame::{Frame, FrameKind, append_written};

/// Slots that one [`Fetch`] names, at most.
pub const FETCH_SLOTS_MAX: usize = 1_024;

/// The longest pause that a [`BackupStep::Pin`] gets.
pub const PAUSE_MAX: Micros = Micros::from_secs(1);

/// How long a core keeps a group's images after the backup's last request for that group.
pub const IMAGE_LIFETIME: Micros = Micros::from_secs(120);

/// A request to one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRequest {
    /// Returned in the reply.
    pub request: u64,
    /// The replica's group.
    pub group: GroupId,
    /// The backup's ID.
    pub backup: u64,
    /// What to do.
    pub step: BackupStep,
}

/// What a backup asks of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupStep {
    /// Take an image and describe it: [`Pinned`].
    Pin {
        /// How long the core is to propose nothing; 0 leaves a running pause as it is.
        pause: Micros,
    },
    /// End the pause.
    Resume {
        /// The pinned image is kept if it has this index, and dropped otherwise.
        keep: Option<Index>,
    },
    /// Send slots of the newest image: [`Fetched`].
    Fetch(Fetch),
    /// Keep only the newest images, for another [`IMAGE_LIFETIME`].
    Keep {
        /// How many.
        images: u8,
    },
}

/// Asks for what a backup lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The index of the image.
    pub index: Index,
    /// About how many bytes to send.
    pub bytes: u32,
    /// The next piece of the first slot; 0 begins a round.
    pub piece: u64,
    /// Slots, each with the hash of the content that the backup has.
    pub slots: Vec<(Slot, u64)>,
}

impl BackupRequest {
    /// Appends its frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        append_written(FrameKind::Backup, out, |out| {
            out.extend(self.request.to_le_bytes());
            out.extend(self.group.0.to_le_bytes());
            out.extend(self.backup.to_le_bytes());
            self.step.encode(out);
        });
    }

    /// Reads a frame.
    ///
    /// # Errors
    /// If it is not such a request.
    pub fn parse(frame: &Frame<'_>) -> Result<Self, WireError> {
        let mut fields = Fields(frame.body_of(FrameKind::Backup)?);
        let (request, group, backup) = (fields.u64()?, GroupId(fields.u32()?), fields.u64()?);
        Ok(Self { request, group, backup, step: BackupStep::parse(fields)? })
    }
}

impl BackupStep {
    fn encode(&self, out: &mut Vec<u8>) {
        let (kind, argument) = match self {
            Self::Pin { pause } => (1, pause.0),
            Self::Resume { keep } => (2, keep.map_or(0, |index| index.0)),
            Self::Fetch(fetch) => (3, fetch.index.0),
            Self::Keep { images } => (4, u64::from(*images)),
        };
        out.push(kind);
        out.extend(argument.to_le_bytes());
        if let Self::Fetch(Fetch { bytes, piece, slots, .. }) = self {
            out.extend(bytes.to_le_bytes());
            out.extend(piece.to_le_bytes());
            let mut pairs = Vec::new();
            for (slot, hash) in slots {
                pairs.extend(slot.number().to_le_bytes());
                pairs.extend(hash.to_le_bytes());
            }
            push_blob(out, &pairs);
        }
    }

    fn parse(mut fields: Fields<'_>) -> Result<Self, WireError> {
        Ok(match (fields.u8()?, fields.u64()?) {
            (1, pause) => Self::Pin { pause: Micros(pause) },
            (2, index) => Self::Resume { keep: (index != 0).then_some(Index(index)) },
            (3, index) => {
                let (bytes, piece, pairs) = (fields.u32()?, fields.u64()?, fields.blob()?);
                check_count("slots", pairs.len() / 10, FETCH_SLOTS_MAX)?;
                let slots = Fields(pairs).list(|pair| Ok((pair.slot()?, pair.u64()?)))?;
                Self::Fetch(Fetch { index: Index(index), bytes, piece, slots })
            }
            (4, images) => Self::Keep { images: u8::try_from(images).unwrap_or(u8::MAX) },
            _ => return Err(WireError::Structure("an unknown step of a backup".into())),
        })
    }
}

/// Describes an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pinned {
    /// The last entry applied to it.
    pub index: Index,
    /// The epoch of the shard map that the group had reached.
    pub epoch: u64,
    /// The wrapping sum of its slots' content hashes.
    pub content: u64,
    /// Whether the pause still lasts.
    pub is_paused: bool,
    /// The slots that the group served.
    pub served: TimedSlots,
    /// The slots that it had frozen for another group.
    pub frozen: TimedSlots,
}

impl Pinned {
    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = [self.index.0, self.epoch, self.content].map(u64::to_le_bytes).concat();
        out.push(self.is_paused.into());
        self.served.encode(&mut out);
        self.frozen.encode(&mut out);
        out
    }

    /// Reads those bytes.
    ///
    /// # Errors
    /// If they are malformed.
    pub fn parse(bytes: &[u8]) -> Result<Self, WireError> {
        let mut fields = Fields(bytes);
        Ok(Self {
            index: Index(fields.u64()?),
            epoch: fields.u64()?,
            content: fields.u64()?,
            is_paused: fields.u8()? != 0,
            served: TimedSlots::parse(&mut fields)?,
            frozen: TimedSlots::parse(&mut fields)?,
        })
    }
}

/// The result of a [`Fetch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched<P> {
    /// How many of the named slots, from the first, are complete with these pieces.
    pub complete: u16,
    /// Pieces of those slots and of the next one.
    pub pieces: Vec<P>,
}

impl Fetched<Vec<u8>> {
    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let length: usize = self.pieces.iter().map(|piece| 4 + piece.len()).sum();
        let mut out = Vec::with_capacity(2 + length);
        out.extend(self.complete.to_le_bytes());
        self.pieces.iter().for_each(|piece| push_blob(&mut out, piece));
        out
    }
}

impl<'a> Fetched<&'a [u8]> {
    /// Reads those bytes.
    ///
    /// # Errors
    /// If they are malformed.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, WireError> {
        let mut fields = Fields(bytes);
        Ok(Self {
            complete: u16::from_le_bytes(fields.array()?),
            pieces: fields.list(Fields::blob)?,
        })
    }
}

/// Ascending slots, each with the milliseconds to add to its expiries to get dates. Stored as runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimedSlots(Vec<(Slot, Slot, i64)>);

impl FromIterator<(Slot, i64)> for TimedSlots {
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

impl TimedSlots {
    /// The slots with their milliseconds.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, i64)> {
        self.0.iter().flat_map(|&(first, last, ahead)| {
            (first.number()..=last.number()).filter_map(Slot::new).map(move |slot| (slot, ahead))
        })
    }

    /// The milliseconds of one slot; 0 if it is not listed.
    pub fn of(&self, slot: Slot) -> i64 {
        let run = self.0.get(self.0.partition_point(|run| run.1 < slot));
        run.filter(|run| run.0 <= slot).map_or(0, |run| run.2)
    }

    /// Appends them to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut runs = Vec::new();
        for (first, last, ahead) in &self.0 {
            runs.extend(first.number().to_le_bytes());
            runs.extend(last.number().to_le_bytes());
            runs.extend(ahead.to_le_bytes());
        }
        push_blob(out, &runs);
    }

    /// Reads them.
    ///
    /// # Errors
    /// If the runs are truncated or do not ascend.
    pub fn parse(fields: &mut Fields<'_>) -> Result<Self, WireError> {
        let runs = Fields(fields.blob()?)
            .list(|run| Ok((run.slot()?, run.slot()?, run.u64()?.cast_signed())))?;
        if runs.iter().all(|run| run.0 <= run.1) && runs.is_sorted_by(|a, b| a.1 < b.0) {
            Ok(Self(runs))
        } else {
            Err(WireError::Structure("runs of slots do not ascend".into()))
        }
    }
}

/// Appends bytes behind their length, which is how a call holds an argument.
pub use sunstar_base::call::push_argument as push_blob;

/// Unread little-endian fields. Every method fails if the bytes end too soon.
#[derive(Debug)]
pub struct Fields<'a>(pub &'a [u8]);

#[expect(clippy::missing_errors_doc, reason = "said once, of the type")]
impl<'a> Fields<'a> {
    /// One byte.
    pub fn u8(&mut self) -> Result<u8, WireError> {
        self.array().map(u8::from_le_bytes)
    }

    /// Four bytes.
    pub fn u32(&mut self) -> Result<u32, WireError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Eight bytes.
    pub fn u64(&mut self) -> Result<u64, WireError> {
        self.array().map(u64::from_le_bytes)
    }

    /// What [`push_blob`] wrote.
    pub fn blob(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn slot(&mut self) -> Result<Slot, WireError> {
        Slot::new(u16::from_le_bytes(self.array()?))
            .ok_or_else(|| WireError::Structure("a slot that does not exist".into()))
    }

    /// Items up to the end.
    fn list<T>(
        mut self,
        item: impl Fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        std::iter::from_fn(|| (!self.0.is_empty()).then(|| item(&mut self))).collect()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        Ok(self.take(N)?.try_into().expect("N bytes were taken"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], WireError> {
        self.0.split_off(..length).ok_or_else(|| WireError::Structure("it is truncated".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::scan_trusted;

    fn round_trip(step: BackupStep, body_max: usize) -> Result<(), WireError> {
        let (request, mut out) =
            (BackupRequest { request: 1, group: GroupId(2), backup: 3, step }, Vec::new());
        request.encode(&mut out);
        let frame = scan_trusted(&out).unwrap();
        let body = &frame.body[..frame.body.len().min(body_max)];
        BackupRequest::parse(&Frame { body, ..frame }).map(|parsed| assert_eq!(parsed, request))
    }

    #[test]
    fn requests_come_back_unless_truncated_or_too_long() {
        let fetch = |count| {
            let slots = Slot::all().zip(7..).take(count).collect();
            BackupStep::Fetch(Fetch { index: Index(4), bytes: 5, piece: 6, slots })
        };
        for step in [
            BackupStep::Pin { pause: Micros(4) },
            BackupStep::Resume { keep: Some(Index(4)) },
            BackupStep::Keep { images: 4 },
            fetch(FETCH_SLOTS_MAX),
        ] {
            assert_eq!(round_trip(step, usize::MAX), Ok(()));
        }
        assert!((0..55).all(|length| round_trip(fetch(1), length).is_err()));
        assert!(round_trip(fetch(FETCH_SLOTS_MAX + 1), usize::MAX).is_err());
    }
}
