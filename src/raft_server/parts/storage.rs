//! Where logs and snapshots are kept.

use std::pin::Pin;

use sunstar_base::{GroupId, Index, Term};
use sunstar_raft::{Doubt, Entry, HardState};

use crate::api::storage_error::StorageError;

/// The largest chunk of a snapshot, in bytes.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// Keeps the logs and snapshots of all groups of one host.
///
/// A group has one snapshot, and one log for each lane. Logs are named by a [`GroupId`] that includes the lane.
///
/// Whatever a call has reported as durable must survive a loss of power. If it is gone or damaged later, return
/// [`StorageError::Damaged`]: to return less would let this host forget what it has acknowledged.
pub trait Storage: 'static {
    /// Writes one snapshot.
    type Writer: SnapshotWriter;
    /// Reads one snapshot.
    type Reader: SnapshotReader;

    /// Returns what [`write`](Self::write) has stored of a log, or `None` if there is no record of it.
    fn read_log(
        &self,
        log: GroupId,
    ) -> impl Future<Output = Result<Option<StoredLog>, StorageError>>;

    /// Makes the records durable. A crash before this completes may keep any prefix of them.
    ///
    /// The host has one write in flight at a time. After an error it stops, since it cannot know what was stored.
    fn write(
        &self,
        records: Vec<(GroupId, Record)>,
    ) -> impl Future<Output = Result<(), StorageError>>;

    /// Whether the log is down to its reserve of space. The host calls this in every event-loop turn, so answer from
    /// memory.
    ///
    /// Meanwhile the host stores no further commands. The reserve must take the write in flight, the next one, and the small
    /// records of elections and snapshots. A write that finds no room even there should wait for room, and not fail.
    fn is_full(&self) -> bool {
        false
    }

    /// Begins a snapshot that is to replace the group's present one. A group has one writer at a time.
    fn create_snapshot(
        &self,
        group: GroupId,
    ) -> impl Future<Output = Result<Self::Writer, StorageError>>;

    /// Opens the group's snapshot, if it has one. The reader stays valid when another snapshot replaces it.
    fn open_snapshot(
        &self,
        group: GroupId,
    ) -> impl Future<Output = Result<Option<Self::Reader>, StorageError>>;

    /// Removes the group's snapshot durably, if it has one.
    fn remove_snapshot(&self, group: GroupId) -> impl Future<Output = Result<(), StorageError>>;

    /// Stores a part of a *trailing log*: a few megabytes of entries that a snapshot covers, but that another member
    /// lacks. Returns whether this storage keeps such parts, which by default it does not.
    ///
    /// Implement all four methods for trailing logs, or none. The host verifies what it reads, and a part that is lost or
    /// damaged costs only a snapshot.
    fn write_trail(
        &self,
        _part: TrailPart,
        _bytes: Vec<u8>,
    ) -> impl Future<Output = Result<bool, StorageError>> {
        async { Ok(false) }
    }

    /// Returns the bytes of a part of a trailing log.
    fn read_trail(&self, _part: TrailPart) -> impl Future<Output = Result<Vec<u8>, StorageError>> {
        async { Ok(Vec::new()) }
    }

    /// Returns the stored parts of a group's trailing logs, in any order.
    fn list_trail(
        &self,
        _group: GroupId,
    ) -> impl Future<Output = Result<Vec<TrailPart>, StorageError>> {
        async { Ok(Vec::new()) }
    }

    /// Removes a part of a trailing log. The removal need not be durable.
    fn remove_trail(&self, _part: TrailPart) -> impl Future<Output = Result<(), StorageError>> {
        async { Ok(()) }
    }

    /// Stores consecutive entries outside memory until the result is dropped. They need not survive a crash.
    ///
    /// The host calls this only while a member fetches a snapshot, for entries that [`write_trail`](Self::write_trail)
    /// has not taken. If this returns `None` (the default) or an error, the entries stay in memory.
    fn spill(
        &self,
        entries: Vec<Entry>,
    ) -> impl Future<Output = Result<Option<Box<dyn Spill>>, StorageError>> {
        drop(entries);
        async { Ok(None) }
    }

    /// Releases the storage, so that it can be opened again. The host calls it last.
    fn close(self) -> impl Future<Output = Result<(), StorageError>>
    where
        Self: Sized,
    {
        async { Ok(()) }
    }
}

/// Writes a snapshot, chunk by chunk. Dropping it before [`commit`](Self::commit) leaves the old snapshot in place.
pub trait SnapshotWriter: 'static {
    /// Appends a chunk of 1 to [`CHUNK_BYTES_MAX`] bytes.
    fn write(&mut self, chunk: &[u8]) -> impl Future<Output = Result<(), StorageError>>;

    /// Makes the snapshot durable and puts it in the old one's place, atomically.
    fn commit(self) -> impl Future<Output = Result<(), StorageError>>;
}

/// Reads a snapshot in the chunks in which it was written.
pub trait SnapshotReader: 'static {
    /// Returns the next chunk, or `None` once the snapshot is known to be complete.
    fn read(&mut self) -> impl Future<Output = Result<Option<Vec<u8>>, StorageError>>;
}

/// Names a part of a trailing log: see [`Storage::write_trail`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TrailPart {
    pub(crate) log: GroupId,
    /// The group's random identity, which tells it from an earlier group of the same ID.
    pub(crate) identity: u64,
    pub(crate) first: Index,
    pub(crate) last: Index,
    /// The size that the entries count for in `catch_up_bytes_max`.
    pub(crate) bytes: u64,
}

impl TrailPart {
    /// The group that the part belongs to.
    pub fn group(&self) -> GroupId {
        self.log.base()
    }

    /// A name of digits and hyphens, which is unique on its host.
    pub fn name(&self) -> String {
        let Self { log, identity, first, last, bytes } = self;
        format!("{}-{identity}-{}-{}-{bytes}", log.0, first.0, last.0)
    }

    /// Returns the part with this [`name`](Self::name), or `None` if the text is no such name.
    pub fn from_name(name: &str) -> Option<Self> {
        let numbers: Vec<u64> = name.split('-').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let [log, identity, first, last, bytes] = numbers[..] else { return None };
        let (log, first, last) = (GroupId(log.try_into().ok()?), Index(first), Index(last));
        let is_valid = (Index(1)..=last).contains(&first) && u32::try_from(bytes).is_ok();
        is_valid.then_some(Self { log, identity, first, last, bytes })
    }
}

/// Log entries that one call of [`Storage::spill`] moved out of memory, and that can be read back.
pub trait Spill: 'static {
    /// Returns the spilled entry at `from`, and some of the entries after it: a megabyte is enough.
    fn read(
        &self,
        from: Index,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<Entry>, StorageError>> + '_>>;
}

/// One change of a log. [`StoredLog::apply`] defines the effect of each.
///
/// The enum is exhaustive on purpose: a storage that skipped a new kind of record would lose data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Sets the term and the vote.
    HardState(HardState),
    /// Appends an entry. If the log has one at that index, that one and all after it are removed first.
    Entry(Entry),
    /// Records which data the member may have lost, or clears that state with `None`.
    Doubt(Option<Doubt>),
    /// Removes all entries. The log resumes after this position, which a durable snapshot covers.
    Reset {
        /// The index of the snapshot's last entry.
        index: Index,
        /// The term of the snapshot's last entry.
        term: Term,
    },
    /// Entries up to this index are in a durable snapshot. The storage may drop them when it likes, from the front.
    Trim(Index),
    /// Deletes the log. If the log is used again, its first records are a `Reset`, a `HardState` and a `Doubt`.
    Remove,
}

/// The stored state of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredLog {
    /// The last term and vote.
    pub hard_state: HardState,
    /// The data that the member may have lost, according to the last `Record::Doubt`.
    pub doubt: Option<Doubt>,
    /// The index of the last [`Record::Reset`].
    pub reset: Index,
    /// The entries, without gaps. Some at the front may have been trimmed already.
    pub entries: Vec<Entry>,
}

impl StoredLog {
    /// Applies a record to a log in memory. A storage that keeps the records as they are can replay them with this.
    pub fn apply(log: &mut Option<Self>, record: Record) {
        let stored = log.get_or_insert_default();
        match record {
            Record::HardState(hard_state) => stored.hard_state = hard_state,
            Record::Entry(entry) => {
                while stored.entries.pop_if(|last| last.index >= entry.index).is_some() {}
                stored.entries.push(entry);
            }
            Record::Doubt(doubt) => stored.doubt = doubt,
            Record::Reset { index, .. } => (stored.reset, stored.entries) = (index, Vec::new()),
            Record::Trim(index) => {
                let covered = stored.entries.partition_point(|entry| entry.index <= index);
                stored.entries.drain(..covered);
            }
            Record::Remove => *log = None,
        }
    }
}
