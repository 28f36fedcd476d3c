//! Snapshots as streams of bytes: producing one, and loading one that was stored or received.
//!
//! A snapshot is the file of `schema/snapshot.md`, whether it goes to our disk or over a peer link:
//! the receiver verifies it whole before it believes any of it. Contents come from copy-on-write
//! clones, in pieces, between turns: writes go on meanwhile.

use std::fmt;
use std::ops::Range;

use sunstar_base::GroupId;
use sunstar_kv::{self as kv, Machine};
use sunstar_merge::{Cut, CutError};
use sunstar_raft::{Configuration, SnapshotMeta};
use sunstar_wal::{self as wal, SnapshotHeader, SnapshotWriter};

use crate::config::RecoverError;
use crate::state::master::master_of;
use crate::state::movement::state::GroupState;

/// Bytes of one piece, about: what one turn spends on a snapshot.
pub(crate) const PIECE_BYTES: usize = 256 << 10;

/// A snapshot as a stream of file bytes.
pub(crate) struct SnapshotStream {
    /// Where the snapshot stands in its group's own log.
    pub meta: SnapshotMeta,
    /// For a group with several lanes: where the snapshot stands in each lane's log.
    pub cut: Option<Cut>,
    writer: SnapshotWriter,
    contents: kv::Snapshot,
    /// Bytes of the state when the snapshot was taken.
    frozen_bytes: u64,
    begun: bool,
    /// A piece that is being handed out in parts, and the bytes of it that are gone.
    divided: Option<(Vec<u8>, usize)>,
}

impl SnapshotStream {
    /// A snapshot of `machine` as it is now, of a group with one lane.
    #[cfg(test)]
    pub(crate) fn new(
        identity: wal::Identity,
        group: GroupId,
        machine: &Machine,
        configuration: &Configuration,
    ) -> Self {
        let (index, term, timestamp) = machine.applied();
        let configuration = configuration.clone();
        let meta = SnapshotMeta { index, term, timestamp, configuration };
        Self::at(identity, group, machine, (meta, None))
    }

    /// A snapshot of `machine` as it is now, with its position in the logs that it was applied
    /// from.
    pub(crate) fn at(
        identity: wal::Identity,
        group: GroupId,
        machine: &Machine,
        (meta, cut): (SnapshotMeta, Option<Cut>),
    ) -> Self {
        let writer = SnapshotWriter::new(&header_of(identity, group, &meta, cut.as_ref()));
        let frozen_bytes = machine.bytes();
        Self {
            meta,
            cut,
            writer,
            contents: machine.snapshot(),
            frozen_bytes,
            begun: false,
            divided: None,
        }
    }

    /// The part of the state that the stream still holds, to be freed.
    pub(super) fn into_contents(self) -> kv::Snapshot {
        self.contents
    }

    /// Measures how much of these `pages` the live `state` has overwritten, if that can be looked
    /// at. Returns the overwritten bytes of all pages.
    pub(super) fn measure(&mut self, state: Option<&Machine>, pages: &Range<usize>) -> u64 {
        if let Some(machine) = state {
            self.contents.measure(machine, pages.clone());
        }
        self.contents.overwritten_bytes()
    }

    /// The most bytes of state that the stream may hold.
    pub(crate) fn frozen_bytes(&self) -> u64 {
        self.frozen_bytes
    }

    /// As [`Self::next_piece`], but divides pieces of more than `bytes_max` bytes. The last piece is small, and stays whole.
    pub(super) fn next_piece_within(&mut self, bytes_max: usize) -> (Vec<u8>, bool) {
        let (piece, from) = match self.divided.take() {
            Some(divided) => divided,
            None => match self.next_piece() {
                (piece, false) if piece.len() > bytes_max => (piece, 0),
                whole => return whole,
            },
        };
        let end = piece.len().min(bytes_max.saturating_add(from));
        let part = piece[from..end].to_vec();
        self.divided = (end < piece.len()).then_some((piece, end));
        (part, false)
    }

    /// The next piece, and whether it is the last.
    pub(crate) fn next_piece(&mut self) -> (Vec<u8>, bool) {
        if !self.begun {
            self.begun = true;
            return (self.writer.header(), false);
        }
        match self.contents.next_chunk(PIECE_BYTES) {
            Some(chunk) => (self.writer.chunk(&chunk), false),
            None => (self.writer.footer(), true),
        }
    }
}

/// The contents of a received or stored snapshot file.
pub(crate) struct Loaded {
    pub group: GroupId,
    pub meta: SnapshotMeta,
    pub machine: Machine,
    /// For a group with several lanes: where the snapshot stands in each lane's log.
    pub cut: Option<Cut>,
}

/// The state that a stored snapshot holds, which is all that recovery needs of its file.
pub struct LoadedSnapshot(pub(crate) Loaded);

impl LoadedSnapshot {
    /// Verifies a whole snapshot file and restores the state in it.
    ///
    /// # Errors
    /// As for [`SnapshotLoader::finish`].
    pub fn load(file: &[u8]) -> Result<Self, RecoverError> {
        let mut loader = SnapshotLoader::default();
        loader.feed(file);
        loader.finish()
    }
}

/// Loads a stored snapshot as its bytes are read.
#[derive(Default)]
pub struct SnapshotLoader(Loader);

impl SnapshotLoader {
    /// Takes in the bytes of the file that come next.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.0.feed(bytes);
    }

    /// The state, once all of the file was taken in.
    ///
    /// # Errors
    /// [`RecoverError::Snapshot`] if the file is damaged: its group then goes to
    /// `Recovered::lose_snapshot`. Another error if this program cannot read its contents.
    pub fn finish(self) -> Result<LoadedSnapshot, RecoverError> {
        Ok(LoadedSnapshot(self.0.finish()?))
    }
}

impl fmt::Debug for LoadedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the snapshot of {} at {}", self.0.group, self.0.meta.index)
    }
}

/// Why a snapshot file could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    File(#[from] wal::SnapshotError),
    #[error("{1}")]
    Contents(GroupId, kv::RestoreError),
    #[error("{1}")]
    Annex(GroupId, String),
    #[error("{1}")]
    Cut(GroupId, CutError),
}

/// Verifies a snapshot file and restores the state in it, as its bytes come.
#[derive(Default)]
pub(crate) struct Loader {
    reader: wal::SnapshotReader,
    /// The state being restored, once the header has named its group.
    restore: Option<kv::Restore>,
    /// Why the file cannot be used. An error in the contents counts only if the file is undamaged,
    /// so the rest is still read and verified.
    failed: Option<LoadError>,
}

impl Loader {
    /// Takes in the next bytes of the file, and restores the chunks that they complete.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.reader.feed(bytes);
        while !matches!(self.failed, Some(LoadError::File(_))) {
            match self.take_chunk() {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => self.failed = Some(error),
            }
        }
    }

    /// Restores the next chunk; false if it has not come yet.
    fn take_chunk(&mut self) -> Result<bool, LoadError> {
        let Some(group) = self.reader.header()?.map(|header| header.group) else {
            return Ok(false);
        };
        let Some(chunk) = self.reader.chunk()? else { return Ok(false) };
        if self.failed.is_none() {
            let restore = self.restore.get_or_insert_with(|| kv::Restore::new(group));
            restore.chunk(chunk).map_err(|error| LoadError::Contents(group, error))?;
        }
        Ok(true)
    }

    /// Bytes of the state restored so far.
    pub(super) fn state_bytes(&self) -> u64 {
        self.restore.as_ref().map_or(0, kv::Restore::bytes)
    }

    /// The partly restored state, to be freed.
    pub(super) fn into_restore(self) -> Option<kv::Restore> {
        self.restore
    }

    /// The state, once all of the file was taken in.
    pub(crate) fn finish(self) -> Result<Loaded, LoadError> {
        if let Some(error @ LoadError::File(_)) = self.failed {
            return Err(error);
        }
        let header = self.reader.finish()?;
        if let Some(error) = self.failed {
            return Err(error);
        }
        let group = header.group;
        let contents = |error| LoadError::Contents(group, error);
        let restore = self.restore.ok_or(contents(kv::RestoreError::Incomplete))?;
        let machine = restore.finish().map_err(contents)?;
        let annex = |error: String| LoadError::Annex(group, error);
        GroupState::of(&machine).map_err(|error| annex(error.to_string()))?;
        master_of(&machine).map_err(|error| annex(error.to_string()))?;
        let cut = (!header.cut.is_empty()).then(|| Cut::decode(&header.cut)).transpose();
        let cut = cut.map_err(|error| LoadError::Cut(group, error))?;
        Ok(Loaded { group, meta: meta_of(header), machine, cut })
    }
}

fn header_of(
    identity: wal::Identity,
    group: GroupId,
    meta: &SnapshotMeta,
    cut: Option<&Cut>,
) -> SnapshotHeader {
    let SnapshotMeta { index, term, timestamp, configuration } = meta.clone();
    let Configuration { voters, outgoing, learners, voters_next, incarnations } = configuration;
    SnapshotHeader {
        identity,
        group,
        index,
        term,
        timestamp,
        voters,
        outgoing,
        learners,
        voters_next,
        incarnations,
        cut: cut.map(Cut::encode).unwrap_or_default(),
    }
}

fn meta_of(header: SnapshotHeader) -> SnapshotMeta {
    let SnapshotHeader { voters, outgoing, learners, voters_next, incarnations, .. } = header;
    let configuration = Configuration { voters, outgoing, learners, voters_next, incarnations };
    let SnapshotHeader { index, term, timestamp, .. } = header;
    SnapshotMeta { index, term, timestamp, configuration }
}

#[cfg(test)]
mod tests;

impl From<LoadError> for RecoverError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::File(error) => Self::Snapshot(error),
            LoadError::Contents(group, error) => {
                Self::Contents { group, reason: error.to_string() }
            }
            LoadError::Annex(group, reason) => Self::Contents { group, reason },
            LoadError::Cut(group, error) => Self::Contents { group, reason: error.to_string() },
        }
    }
}
