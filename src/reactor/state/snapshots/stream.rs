//! Snapshots as streams of bytes: producing one, and loading one that was stored or received.
//!
//! A snapshot is the file of `schema/snapshot.md`, whether it goes to our disk or over a peer link: the receiver
//! verifies it whole before it uses any of it. Contents come from copy-on-write clones, in chunks, between turns:
//! writes go on meanwhile.

use std::fmt;
use std::ops::Range;

use sunstar_base::GroupId;
use sunstar_kv::{self as kv, Machine};
use sunstar_merge::Cut;
use sunstar_raft::{Configuration, SnapshotMeta};
use sunstar_wal::{self as wal, SnapshotHeader, SnapshotWriter};

use crate::config::RecoverError;
use crate::state::master::decode_shard_master;
use crate::state::movement::state::GroupSlots;

/// The approximate size of a snapshot chunk, which bounds the work of one event-loop turn.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

pub(crate) struct SnapshotStream {
    /// The snapshot's position in its group's own log.
    pub meta: SnapshotMeta,
    /// For a group with several lanes: the snapshot's position in each lane's log.
    pub lane_positions: Option<Cut>,
    writer: SnapshotWriter,
    contents: kv::Snapshot,
    /// The most memory that this snapshot can keep alive: the size of the whole state when it was taken.
    retained_bytes_max: u64,
    is_header_sent: bool,
}

impl SnapshotStream {
    /// Starts a snapshot of the current state of `machine`, for a group with a single Raft log.
    #[cfg(test)]
    pub(crate) fn new(
        identity: wal::LogOwner,
        group: GroupId,
        machine: &Machine,
        configuration: &Configuration,
    ) -> Self {
        let (index, term, timestamp) = machine.applied();
        let configuration = configuration.clone();
        let meta = SnapshotMeta { index, term, timestamp, configuration };
        Self::from_machine(identity, group, machine, meta, None)
    }

    /// A snapshot of `machine` as it is now, with its position in the logs that it was applied
    /// from.
    pub(crate) fn from_machine(
        identity: wal::LogOwner,
        group: GroupId,
        machine: &Machine,
        meta: SnapshotMeta,
        lane_positions: Option<Cut>,
    ) -> Self {
        let header = build_header(identity, group, &meta, lane_positions.as_ref());
        Self {
            meta,
            lane_positions,
            writer: SnapshotWriter::new(&header),
            contents: machine.snapshot(),
            retained_bytes_max: machine.bytes(),
            is_header_sent: false,
        }
    }

    /// Consumes the stream, and returns the snapshot data that it still holds, so that the caller can free it.
    pub(crate) fn into_contents(self) -> kv::Snapshot {
        self.contents
    }

    /// Returns the bytes that the snapshot retains because the live `state` has overwritten them. If `state` is given,
    /// first measures `pages` again.
    pub(super) fn measure_retained_bytes(
        &mut self,
        state: Option<&Machine>,
        pages: &Range<usize>,
    ) -> u64 {
        if let Some(machine) = state {
            self.contents.measure_overwritten_bytes(machine, pages.clone());
        }
        self.contents.overwritten_bytes()
    }

    /// Returns an upper bound on the bytes of state that this snapshot keeps in memory.
    pub(crate) fn retained_bytes_max(&self) -> u64 {
        self.retained_bytes_max
    }

    /// Returns the next chunk of the snapshot file, and whether it is the last.
    pub(crate) fn next_chunk(&mut self) -> (Vec<u8>, bool) {
        if !self.is_header_sent {
            self.is_header_sent = true;
            return (self.writer.encoded_header(), false);
        }
        match self.writer.encode_chunk_with(|out| self.contents.append_next_chunk(CHUNK_BYTES, out))
        {
            Some(chunk) => (chunk, false),
            None => (self.writer.encode_footer(), true),
        }
    }
}

/// The state that a stored snapshot holds, which is all that recovery needs of its file.
pub struct LoadedSnapshot {
    pub(crate) group: GroupId,
    pub(crate) meta: SnapshotMeta,
    pub(crate) machine: Machine,
    /// For a group with several lanes: the snapshot's position in each lane's log.
    pub(crate) lane_positions: Option<Cut>,
}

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

impl fmt::Debug for LoadedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the snapshot of {} at {}", self.group, self.meta.index)
    }
}

/// Why a snapshot file could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    File(#[from] wal::SnapshotError),
    #[error("{1}")]
    InvalidContents(GroupId, String),
}

/// Verifies a snapshot file and restores the state in it, as its bytes come.
#[derive(Default)]
pub struct SnapshotLoader {
    reader: wal::SnapshotReader,
    /// The state being restored, once the header has named its group.
    restorer: Option<kv::Restorer>,
    /// Why the snapshot cannot be loaded. After a decoding error the rest of the file is still verified, because if the
    /// file turns out to be damaged, the damage is reported instead.
    error: Option<LoadError>,
}

impl SnapshotLoader {
    /// Takes in the next bytes of the file, and restores the chunks that they complete.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.reader.feed(bytes);
        while !matches!(self.error, Some(LoadError::File(_))) {
            match self.restore_chunk() {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => self.error = Some(error),
            }
        }
    }

    /// Restores the next snapshot chunk. Returns false if that chunk has not arrived yet.
    fn restore_chunk(&mut self) -> Result<bool, LoadError> {
        let group = self.reader.header()?.map(|header| header.group);
        let Some(group) = group else { return Ok(false) };
        let Some(chunk) = self.reader.next_chunk()? else { return Ok(false) };
        if self.error.is_none() {
            let restore = self.restorer.get_or_insert_with(|| kv::Restorer::new(group));
            restore.read_chunk(chunk).map_err(|error| invalid(group, &error))?;
        }
        Ok(true)
    }

    pub(super) fn restored_state_bytes(&self) -> u64 {
        self.restorer.as_ref().map_or(0, kv::Restorer::restored_bytes)
    }

    /// The partly restored state, to be freed.
    pub(super) fn into_restorer(self) -> Option<kv::Restorer> {
        self.restorer
    }

    /// Returns the restored state, after the whole file was fed.
    ///
    /// # Errors
    /// [`RecoverError::DamagedSnapshot`] if the file is damaged, which the caller reports to `Recovered::mark_snapshot_lost`.
    /// Another error if this program cannot read its contents.
    pub fn finish(self) -> Result<LoadedSnapshot, RecoverError> {
        Ok(self.into_snapshot()?)
    }

    /// Like [`Self::finish`], but its error says nothing of recovery, and so suits a received snapshot too.
    pub(crate) fn into_snapshot(self) -> Result<LoadedSnapshot, LoadError> {
        if let Some(error @ LoadError::File(_)) = self.error {
            return Err(error);
        }
        let header = self.reader.finish()?;
        if let Some(error) = self.error {
            return Err(error);
        }
        let group = header.group;
        let restore = self.restorer.ok_or_else(|| invalid(group, &kv::RestoreError::Incomplete))?;
        let machine = restore.finish().map_err(|error| invalid(group, &error))?;
        GroupSlots::load(&machine).map_err(|error| invalid(group, &error))?;
        decode_shard_master(&machine).map_err(|error| invalid(group, &error))?;
        let encoded = &header.lane_positions;
        let lane_positions = (!encoded.is_empty()).then(|| Cut::decode(encoded)).transpose();
        let lane_positions = lane_positions.map_err(|error| invalid(group, &error))?;
        Ok(LoadedSnapshot { group, meta: header_to_meta(header), machine, lane_positions })
    }
}

fn invalid(group: GroupId, reason: &dyn fmt::Display) -> LoadError {
    LoadError::InvalidContents(group, reason.to_string())
}

fn build_header(
    creator: wal::LogOwner,
    group: GroupId,
    meta: &SnapshotMeta,
    cut: Option<&Cut>,
) -> SnapshotHeader {
    let SnapshotMeta { index, term, timestamp, configuration } = meta.clone();
    let Configuration { voters, outgoing, learners, voters_next, incarnations } = configuration;
    SnapshotHeader {
        creator,
        group,
        index,
        term,
        timestamp,
        voters,
        old_voters: outgoing,
        learners,
        voters_next,
        incarnations,
        lane_positions: cut.map_or_default(Cut::encode),
    }
}

fn header_to_meta(header: SnapshotHeader) -> SnapshotMeta {
    let SnapshotHeader { voters, learners, voters_next, incarnations, .. } = header;
    let outgoing = header.old_voters;
    let configuration = Configuration { voters, outgoing, learners, voters_next, incarnations };
    let SnapshotHeader { index, term, timestamp, .. } = header;
    SnapshotMeta { index, term, timestamp, configuration }
}

#[cfg(test)]
mod tests;

impl From<LoadError> for RecoverError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::File(error) => Self::DamagedSnapshot(error),
            LoadError::InvalidContents(group, reason) => {
                Self::BadSnapshotContents { group, reason }
            }
        }
    }
}
