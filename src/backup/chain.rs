//! The parts of a backup, and the checks that tie them together. Writing and reading share these checks.

use sunstar_base::checksum::crc32c;
use sunstar_base::{ClusterId, SLOT_COUNT, Slot, WallTime};
use sunstar_kv::{PieceError, PieceSummary};
use sunstar_wire::WireError;
use sunstar_wire::backup::{Fields, TimedSlots, push_blob};

use crate::marker::Marker;

pub(crate) const MAGIC: &[u8; 8] = b"SUNSTARB";
const FORMAT: u32 = 1;

/// Bytes of a part before its records.
const HEADER_BYTES: usize = 40;

/// Kinds of records.
const PIECE: u8 = 1;
const CUT: u8 = 2;
const ROSTER: u8 = 3;

/// A part ends once it has this many bytes.
pub(crate) const PART_BYTES: usize = 4 << 20;

/// No part is longer.
pub const PART_BYTES_MAX: u64 = 16 << 20;

/// Stands for the hash of a slot in the middle of a round, which no replica has.
const UNFINISHED: u64 = u64::MAX;

/// The file name of a part.
pub fn part_name(number: u64) -> String {
    format!("{number:010}.backup")
}

/// The number in such a name.
pub fn part_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".backup")?.parse().ok()?;
    (part_name(number) == name).then_some(number)
}

/// What all parts of a backup have in common.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// A random ID.
    pub backup: u64,
    /// The cluster that was backed up.
    pub cluster: ClusterId,
}

/// A point of a backup that is one moment of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// Counts from 1.
    pub number: u64,
    /// The date of the moment. It increases from cut to cut.
    pub time: WallTime,
    /// The wrapping sum of all slots' content hashes.
    pub content: u64,
    /// What turns each slot's expiries into dates.
    pub dates: TimedSlots,
}

/// What a part holds.
#[derive(Debug, Default)]
pub struct Part<'a> {
    /// Changes to slots, in order.
    pub pieces: Vec<(Slot, &'a [u8])>,
    /// The cluster's users and settings, if they are new or have changed.
    pub roster: Option<&'a [u8]>,
    /// The cut that follows them.
    pub cut: Option<Cut>,
    /// Whether the slots hold an unfinished restore after this part.
    pub is_restoring: bool,
    /// By which [`Part::pieces_again`] recognises the part.
    pub checksum: u32,
}

impl Part<'_> {
    /// The pieces of a part that a [`Chain`] has checked before, without the parts that precede it.
    ///
    /// # Errors
    /// If these are not the bytes that had `checksum`.
    pub fn pieces_again(bytes: &[u8], checksum: u32) -> Result<Vec<(Slot, &[u8])>, Damage> {
        let (body, _) = bytes.split_last_chunk::<4>().ok_or(Damage::Magic)?;
        if crc32c(body) != checksum {
            return Err(Damage::Checksum);
        }
        let (mut fields, mut pieces) =
            (Fields(body.get(HEADER_BYTES..).ok_or(Damage::Magic)?), Vec::new());
        while !fields.0.is_empty() {
            if let (PIECE, piece) = (fields.u8()?, fields.blob()?) {
                pieces.push((PieceSummary::of(piece)?.slot, piece));
            }
        }
        Ok(pieces)
    }
}

/// Why a part is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// Bytes were changed, added or lost.
    #[error("its checksum does not match")]
    Checksum,
    /// It is some other file.
    #[error("it does not begin like a part of a Sunstar backup")]
    Magic,
    /// A later version wrote it.
    #[error("it has format {0}; this version reads formats 1 and 2")]
    Format(u32),
    /// It was renamed, or copied from elsewhere.
    #[error("it does not follow the part before it: it was renamed or is from another backup")]
    Misplaced,
    /// A record cannot be read.
    #[error("a record is malformed")]
    Record,
    /// A piece cannot be read.
    #[error("a piece of a slot is malformed: {0}")]
    Piece(#[from] PieceError),
    /// A slot's pieces do not fit together.
    #[error("the pieces of slot {0} do not match their hashes")]
    Slot(Slot),
    /// A cut does not describe what came before it.
    #[error("cut {0} does not match the slots before it")]
    Cut(u64),
}

impl From<WireError> for Damage {
    fn from(_: WireError) -> Self {
        Self::Record
    }
}

/// The state of a backup after some of its parts.
#[derive(Clone, Debug)]
pub struct Chain {
    identity: Identity,
    parts: u64,
    /// Of the last part.
    checksum: u32,
    /// Each slot's last piece, with `puts` summed over its round.
    slots: Vec<Option<PieceSummary>>,
    /// The number and time of the last cut.
    last_cut: (u64, WallTime),
    marker: Marker,
}

impl Default for Chain {
    fn default() -> Self {
        Self::of(Identity::default())
    }
}

impl Chain {
    pub(crate) fn of(identity: Identity) -> Self {
        let slots = vec![None; SLOT_COUNT.into()];
        Self {
            identity,
            parts: 0,
            checksum: 0,
            slots,
            last_cut: (0, WallTime(0)),
            marker: Marker::default(),
        }
    }

    /// Whose backup it is, as its first part says.
    pub const fn identity(&self) -> Identity {
        self.identity
    }

    /// Checks the next part.
    ///
    /// # Errors
    /// If it is damaged. The chain must not be used afterwards.
    pub fn read<'a>(&mut self, bytes: &'a [u8]) -> Result<Part<'a>, Damage> {
        let mut fields = self.open(bytes)?;
        let mut part = Part::default();
        while !fields.0.is_empty() {
            match (fields.u8()?, fields.blob()?) {
                (PIECE, piece) => part.pieces.push((self.add_piece(piece)?.slot, piece)),
                (ROSTER, roster) => part.roster = Some(roster),
                (CUT, cut) if fields.0.is_empty() => {
                    self.add_cut(part.cut.insert(Cut::parse(cut)?))?;
                }
                _ => return Err(Damage::Record),
            }
        }
        Ok(Part { is_restoring: self.is_restoring(), checksum: self.checksum, ..part })
    }

    pub(crate) const fn is_restoring(&self) -> bool {
        self.marker.is_set()
    }

    /// The hash of the content that the pieces so far give a slot.
    pub(crate) fn content_hash(&self, slot: Slot) -> u64 {
        self.slots[slot.position()].map_or(0, |it| if it.is_last { it.to } else { UNFINISHED })
    }

    fn content(&self) -> u64 {
        Slot::all().map(|slot| self.content_hash(slot)).fold(0, u64::wrapping_add)
    }

    /// Checks header and checksum, and returns the records.
    fn open<'a>(&mut self, bytes: &'a [u8]) -> Result<Fields<'a>, Damage> {
        let (body, checksum) = bytes.split_last_chunk().ok_or(Damage::Magic)?;
        let mut fields = Fields(body.strip_prefix(MAGIC).ok_or(Damage::Magic)?);
        let checksum = u32::from_le_bytes(*checksum);
        if crc32c(body) != checksum {
            return Err(Damage::Checksum);
        }
        let format = fields.u32()?;
        if format != FORMAT {
            return Err(Damage::Format(format));
        }
        let identity = Identity { backup: fields.u64()?, cluster: ClusterId(fields.u64()?) };
        let follows = (fields.u64()?, fields.u32()?) == (self.parts, self.checksum);
        if !follows || self.parts > 0 && identity != self.identity {
            return Err(Damage::Misplaced);
        }
        (self.identity, self.parts, self.checksum) = (identity, self.parts + 1, checksum);
        Ok(fields)
    }

    fn header(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend(FORMAT.to_le_bytes());
        for word in [self.identity.backup, self.identity.cluster.0, self.parts] {
            out.extend(word.to_le_bytes());
        }
        out.extend(self.checksum.to_le_bytes());
        assert_eq!(out.len(), HEADER_BYTES);
        out
    }

    /// Changes nothing if it fails.
    fn add_piece(&mut self, bytes: &[u8]) -> Result<PieceSummary, Damage> {
        let mut piece = PieceSummary::of(bytes)?;
        let PieceSummary { slot, number, from, to, .. } = piece;
        let follows = match self.slots[slot.position()] {
            _ if number == 0 => from == 0 || from == self.content_hash(slot),
            Some(last) => {
                piece.puts = piece.puts.wrapping_add(last.puts);
                !last.is_last && (last.number + 1, last.from, last.to) == (number, from, to)
            }
            None => false,
        };
        // The hash after a round of changes can be checked only by rebuilding the slot.
        if !follows || piece.is_last && from == 0 && piece.puts != to {
            return Err(Damage::Slot(slot));
        }
        self.marker.apply(slot, bytes)?;
        self.slots[slot.position()] = Some(piece);
        Ok(piece)
    }

    /// Changes nothing if it fails.
    fn add_cut(&mut self, cut: &Cut) -> Result<(), Damage> {
        let (number, time) = self.last_cut;
        let is_whole = self.slots.iter().flatten().all(|piece| piece.is_last);
        if !is_whole
            || cut.number != number + 1
            || cut.time <= time
            || cut.content != self.content()
        {
            return Err(Damage::Cut(cut.number));
        }
        self.last_cut = (cut.number, cut.time);
        Ok(())
    }
}

impl Cut {
    fn encode(&self) -> Vec<u8> {
        let mut out = [self.number, self.time.0, self.content].map(u64::to_le_bytes).concat();
        self.dates.encode(&mut out);
        out
    }

    fn parse(bytes: &[u8]) -> Result<Self, WireError> {
        let mut fields = Fields(bytes);
        let (number, time, content) = (fields.u64()?, WallTime(fields.u64()?), fields.u64()?);
        Ok(Self { number, time, content, dates: TimedSlots::parse(&mut fields)? })
    }
}

/// Builds the next part of a chain.
pub(crate) struct Writer {
    /// Includes the records in `part`.
    chain: Chain,
    part: Vec<u8>,
}

impl Writer {
    pub(crate) fn new(chain: Chain) -> Self {
        Self { part: chain.header(), chain }
    }

    pub(crate) const fn chain(&self) -> &Chain {
        &self.chain
    }

    pub(crate) const fn buffered(&self) -> usize {
        self.part.len()
    }

    pub(crate) fn push_piece(&mut self, bytes: &[u8]) -> Result<PieceSummary, Damage> {
        let piece = self.chain.add_piece(bytes)?;
        self.part.push(PIECE);
        push_blob(&mut self.part, bytes);
        Ok(piece)
    }

    pub(crate) fn push_roster(&mut self, roster: &[u8]) {
        self.part.push(ROSTER);
        push_blob(&mut self.part, roster);
    }

    /// The part must be sealed next.
    pub(crate) fn push_cut(&mut self, time: WallTime, dates: TimedSlots) -> Result<Cut, Damage> {
        let (number, last) = self.chain.last_cut;
        // The clock may have been set back.
        let time = time.max(WallTime(last.0.saturating_add(1)));
        let cut = Cut { number: number + 1, time, content: self.chain.content(), dates };
        self.chain.add_cut(&cut)?;
        self.part.push(CUT);
        push_blob(&mut self.part, &cut.encode());
        Ok(cut)
    }

    /// Returns the part's number and bytes, and begins the next one.
    pub(crate) fn seal(&mut self) -> (u64, Vec<u8>) {
        let (number, checksum) = (self.chain.parts, crc32c(&self.part));
        self.part.extend(checksum.to_le_bytes());
        (self.chain.parts, self.chain.checksum) = (number + 1, checksum);
        (number, std::mem::replace(&mut self.part, self.chain.header()))
    }
}
