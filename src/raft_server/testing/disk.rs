//! An in-memory disk that gives only the minimum guarantees of a [`Storage`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, io};

use sunstar_base::GroupId;

use super::simulation::Simulation;
use crate::parts::{
    CHUNK_BYTES_MAX, Entry, Index, Record, SnapshotReader, SnapshotWriter, Spill, Storage,
    StorageError, StoredLog, TrailPart,
};

const FULL_DISK_RESERVE_BYTES: usize = 16 << 20;

/// One host's simulated disk, which survives the host's crashes. Clones share the same disk.
#[derive(Clone)]
pub struct Disk(Rc<DiskState>);

struct DiskState {
    simulation: Simulation,
    latency: RefCell<RangeInclusive<Duration>>,
    logs: RefCell<BTreeMap<GroupId, Option<StoredLog>>>,
    snapshots: RefCell<BTreeMap<GroupId, Rc<Snapshot>>>,
    trails: RefCell<BTreeMap<TrailPart, Vec<u8>>>,
    /// An ID that is unique among disks, and changes with each wipe.
    id: Cell<u64>,
    is_open: Cell<bool>,
    is_hung: Cell<bool>,
    /// While the disk is simulated as full, how many more bytes of entries it still accepts. `None` if it is not full.
    remaining_reserve: Cell<Option<usize>>,
    fail_log_writes: Cell<bool>,
    fail_snapshots: Cell<bool>,
    /// Whether the disk acts like a storage that lacks `write_trail`.
    declines_trails: Cell<bool>,
}

struct Snapshot {
    chunks: Vec<Vec<u8>>,
    /// Whether the snapshot's last chunk is unreadable.
    is_damaged: Cell<bool>,
}

/// An open [`Disk`]. Dropping a write in flight keeps a prefix of its records, as a crash may.
#[derive(Debug)]
pub struct MemoryStorage(Disk);

/// Writes a snapshot to a [`Disk`].
#[derive(Debug)]
pub struct MemoryWriter {
    disk: Disk,
    group: GroupId,
    chunks: Vec<Vec<u8>>,
}

/// Reads a snapshot from a [`Disk`].
pub struct MemoryReader {
    disk: Disk,
    snapshot: Rc<Snapshot>,
    next_chunk: usize,
}

impl Disk {
    /// An empty disk on which each operation takes 0.1 to 2 ms.
    pub fn new(simulation: &Simulation) -> Self {
        Self(Rc::new(DiskState {
            simulation: simulation.clone(),
            latency: RefCell::new(Self::LATENCY),
            logs: RefCell::default(),
            snapshots: RefCell::default(),
            trails: RefCell::default(),
            id: Cell::new(simulation.next_id()),
            is_open: Cell::new(false),
            is_hung: Cell::new(false),
            remaining_reserve: Cell::new(None),
            fail_log_writes: Cell::new(false),
            fail_snapshots: Cell::new(false),
            declines_trails: Cell::new(false),
        }))
    }

    pub(super) const LATENCY: RangeInclusive<Duration> =
        Duration::from_micros(100)..=Duration::from_millis(2);

    /// Opens the disk for one start of a host.
    ///
    /// # Panics
    /// If it is open.
    pub fn open(&self) -> MemoryStorage {
        assert!(!self.0.is_open.replace(true), "the disk is in use");
        MemoryStorage(self.clone())
    }

    /// Erases all stored data.
    ///
    /// # Panics
    /// If it is open.
    pub fn wipe(&self) {
        assert!(!self.0.is_open.get(), "the disk is in use");
        self.0.logs.take();
        self.0.snapshots.take();
        self.0.trails.take();
        self.0.id.set(self.0.simulation.next_id());
    }

    pub(super) fn id(&self) -> u64 {
        self.0.id.get()
    }

    /// Replaces all that is stored by a copy of what `source` holds now. To roll a disk back, copy it to a new one, and
    /// later copy that back.
    ///
    /// # Panics
    /// If it is open.
    pub fn copy_from(&self, source: &Self) {
        assert!(!self.0.is_open.get(), "the disk is in use");
        self.0.logs.replace(source.0.logs.borrow().clone());
        self.0.snapshots.replace(source.0.snapshots.borrow().clone());
        self.0.trails.replace(source.0.trails.borrow().clone());
    }

    /// Sets how long each operation takes.
    pub fn set_latency(&self, latency: RangeInclusive<Duration>) {
        self.0.latency.replace(latency);
    }

    /// Blocks or unblocks all operations on the disk.
    pub fn set_hung(&self, is_hung: bool) {
        self.0.is_hung.set(is_hung);
    }

    /// Fills the disk, or frees it. On a full disk snapshots fail, and the logs take 16 MiB more before their writes wait.
    pub fn set_full(&self, is_full: bool) {
        self.0.remaining_reserve.set(is_full.then_some(FULL_DISK_RESERVE_BYTES));
    }

    /// Sets whether log writes fail. A failed log write stops the host.
    pub fn fail_logs(&self, fails: bool) {
        self.0.fail_log_writes.set(fails);
    }

    /// Sets whether snapshot writes fail. The servers keep running without new snapshots.
    pub fn fail_snapshots(&self, fails: bool) {
        self.0.fail_snapshots.set(fails);
    }

    /// Makes the end of a group's present snapshot unreadable.
    ///
    /// # Panics
    /// If the group has none.
    pub fn damage_snapshot(&self, group: GroupId) {
        let snapshots = self.0.snapshots.borrow();
        snapshots.get(&group).expect("the group has a snapshot").is_damaged.set(true);
    }

    /// Whether the disk holds no log and no snapshot.
    pub fn is_empty(&self) -> bool {
        self.0.snapshots.borrow().is_empty()
            && self.0.trails.borrow().is_empty()
            && self.0.logs.borrow().values().all(Option::is_none)
    }

    #[cfg(test)]
    pub(crate) fn trails(&self) -> &RefCell<BTreeMap<TrailPart, Vec<u8>>> {
        &self.0.trails
    }

    #[cfg(test)]
    pub(crate) fn decline_trails(&self) {
        self.0.declines_trails.set(true);
    }

    /// Whether a member of `group` that restarts from this disk could vote in each of the group's Raft logs.
    pub(crate) fn has_voting_state(&self, group: GroupId) -> bool {
        let logs = self.0.logs.borrow();
        let own = logs.iter().filter(|(log, _)| log.base() == group);
        self.0.snapshots.borrow().contains_key(&group)
            && own.filter_map(|(_, log)| log.as_ref()).all(|log| log.doubt.is_none())
    }

    async fn simulate_latency(&self) {
        let delay =
            self.0.simulation.sleep(self.0.simulation.random_duration(&self.0.latency.borrow()));
        delay.await;
        self.wait_while(|| self.0.is_hung.get()).await;
    }

    async fn wait_while(&self, is_blocked: impl Fn() -> bool) {
        while is_blocked() {
            self.0.simulation.sleep(Duration::from_millis(10)).await;
        }
    }

    async fn simulate_snapshot_write(&self) -> Result<(), StorageError> {
        self.simulate_latency().await;
        if self.0.fail_snapshots.get() || self.0.remaining_reserve.get().is_some() {
            Err(disk_full_error("write a snapshot"))
        } else {
            Ok(())
        }
    }
}

fn disk_full_error(action: &str) -> StorageError {
    StorageError::io(action, io::ErrorKind::StorageFull.into())
}

/// A write in flight. Its records reach the disk when it is dropped.
struct PendingWrite<'a> {
    disk: &'a DiskState,
    records: Vec<(GroupId, Record)>,
    is_complete: bool,
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        let (simulation, count) = (&self.disk.simulation, self.records.len() as u64);
        let kept = if self.is_complete { count } else { simulation.random(count + 1) };
        let mut logs = self.disk.logs.borrow_mut();
        for (_, (log, record)) in (0..kept).zip(self.records.drain(..)) {
            // Skip some trims, because a storage is free to defer them.
            if !matches!(record, Record::Trim(_)) || simulation.chance(70) {
                StoredLog::apply(logs.entry(log).or_default(), record);
            }
        }
    }
}

impl Storage for MemoryStorage {
    type Writer = MemoryWriter;
    type Reader = MemoryReader;

    async fn read_log(&self, log: GroupId) -> Result<Option<StoredLog>, StorageError> {
        self.0.simulate_latency().await;
        Ok(self.0.0.logs.borrow().get(&log).cloned().flatten())
    }

    async fn write(&self, records: Vec<(GroupId, Record)>) -> Result<(), StorageError> {
        let mut write = PendingWrite { disk: &self.0.0, records, is_complete: false };
        self.0.simulate_latency().await;
        let size = |(_, record): &(_, Record)| {
            if let Record::Entry(entry) = record { entry.cost() } else { 0 }
        };
        let (bytes, reserve) =
            (write.records.iter().map(size).sum(), &write.disk.remaining_reserve);
        self.0.wait_while(|| reserve.get().is_some_and(|left| left < bytes)).await;
        reserve.update(|left| left.map(|left| left - bytes));
        write.is_complete = !write.disk.fail_log_writes.get();
        if write.is_complete { Ok(()) } else { Err(disk_full_error("write the log")) }
    }

    fn is_full(&self) -> bool {
        self.0.0.remaining_reserve.get().is_some()
    }

    async fn create_snapshot(&self, group: GroupId) -> Result<MemoryWriter, StorageError> {
        self.0.simulate_snapshot_write().await?;
        Ok(MemoryWriter { disk: self.0.clone(), group, chunks: Vec::new() })
    }

    async fn open_snapshot(&self, group: GroupId) -> Result<Option<MemoryReader>, StorageError> {
        self.0.simulate_latency().await;
        let snapshot = self.0.0.snapshots.borrow().get(&group).cloned();
        Ok(snapshot.map(|snapshot| MemoryReader { disk: self.0.clone(), snapshot, next_chunk: 0 }))
    }

    async fn remove_snapshot(&self, group: GroupId) -> Result<(), StorageError> {
        self.0.simulate_latency().await;
        self.0.0.snapshots.borrow_mut().remove(&group);
        Ok(())
    }

    async fn write_trail(&self, part: TrailPart, bytes: Vec<u8>) -> Result<bool, StorageError> {
        if self.0.0.declines_trails.get() {
            return Ok(false);
        }
        self.0.simulate_snapshot_write().await?;
        self.0.0.trails.borrow_mut().insert(part, bytes);
        self.0.simulate_latency().await;
        Ok(true)
    }

    async fn read_trail(&self, part: TrailPart) -> Result<Vec<u8>, StorageError> {
        self.0.simulate_latency().await;
        let bytes = self.0.0.trails.borrow().get(&part).cloned();
        bytes.ok_or_else(|| StorageError::io("read a trailing log", io::ErrorKind::NotFound.into()))
    }

    async fn list_trail(&self, group: GroupId) -> Result<Vec<TrailPart>, StorageError> {
        self.0.simulate_latency().await;
        Ok(self.0.0.trails.borrow().keys().copied().filter(|it| it.group() == group).collect())
    }

    async fn remove_trail(&self, part: TrailPart) -> Result<(), StorageError> {
        self.0.simulate_latency().await;
        self.0.0.trails.borrow_mut().remove(&part);
        Ok(())
    }

    async fn spill(&self, entries: Vec<Entry>) -> Result<Option<Box<dyn Spill>>, StorageError> {
        self.0.simulate_snapshot_write().await?;
        Ok(Some(Box::new(MemorySpill { disk: self.0.clone(), entries })))
    }
}

struct MemorySpill {
    disk: Disk,
    entries: Vec<Entry>,
}

impl Spill for MemorySpill {
    fn read(
        &self,
        from: Index,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<Entry>, StorageError>> + '_>> {
        Box::pin(async move {
            self.disk.simulate_latency().await;
            Ok(self.entries.iter().filter(|entry| entry.index >= from).cloned().collect())
        })
    }
}

impl Drop for MemoryStorage {
    fn drop(&mut self) {
        self.0.0.is_open.set(false);
    }
}

impl SnapshotWriter for MemoryWriter {
    async fn write(&mut self, chunk: &[u8]) -> Result<(), StorageError> {
        assert!((1..=CHUNK_BYTES_MAX).contains(&chunk.len()), "a chunk of {} bytes", chunk.len());
        self.chunks.push(chunk.to_vec());
        self.disk.simulate_snapshot_write().await
    }

    async fn commit(self) -> Result<(), StorageError> {
        self.disk.simulate_snapshot_write().await?;
        let snapshot = Snapshot { chunks: self.chunks, is_damaged: Cell::new(false) };
        self.disk.0.snapshots.borrow_mut().insert(self.group, Rc::new(snapshot));
        // Delay again, so that a crash can occur after the snapshot is replaced but before the host learns of it.
        self.disk.simulate_snapshot_write().await
    }
}

impl SnapshotReader for MemoryReader {
    async fn read(&mut self) -> Result<Option<Vec<u8>>, StorageError> {
        self.disk.simulate_latency().await;
        let Snapshot { chunks, is_damaged } = &*self.snapshot;
        if is_damaged.get() && self.next_chunk + 1 >= chunks.len() {
            return Err(StorageError::damaged("a snapshot in memory", "the test has damaged it"));
        }
        self.next_chunk += 1;
        Ok(chunks.get(self.next_chunk - 1).cloned())
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Disk").field(&self.0.snapshots.borrow().keys()).finish()
    }
}

impl fmt::Debug for MemoryReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryReader").field(&self.next_chunk).finish()
    }
}
