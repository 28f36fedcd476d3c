//! A state machine on a simulated disk, which gives only the minimum guarantees of a `DiskStateMachine`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::sessions::{SessionStore, Sessions};
use crate::testing::Simulation;
use crate::{DiskStateMachine, OnDisk, RecordReader, RecordWriter, SnapshotId};

pub(super) type DiskCluster = Cluster<OnDisk<Sessions<DiskStore>>>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct CommittedState {
    pub store: Store,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    pub applied_count: u64,
}

/// The simulated storage that survives a state machine's crashes.
#[derive(Default)]
pub(super) struct SimDevice {
    /// The last durable commit, and those after it.
    pub committed_states: RefCell<Vec<CommittedState>>,
    /// The snapshots that have not been dropped since the last restart.
    pub snapshots: RefCell<BTreeSet<SnapshotId>>,
    /// The number of commands executed since the last restart.
    pub executed_count: Cell<u64>,
    /// The name of the operation that is made to fail.
    pub failing_op: Cell<&'static str>,
    pub operation_to_hang: Cell<&'static str>,
    pub snapshot_bytes: Cell<Option<u64>>,
}

#[derive(Clone)]
pub(super) struct DiskStore {
    simulation: Simulation,
    pub device: Rc<SimDevice>,
    /// The last committed state, which queries see.
    pub committed: CommittedState,
    uncommitted: CommittedState,
}

pub(super) struct StoreRecordReader(DiskStore, Vec<Vec<u8>>);

pub(super) fn disk_cluster(config: ClusterConfig) -> DiskCluster {
    let devices = RefCell::new(BTreeMap::<u64, Rc<SimDevice>>::new());
    Cluster::on_disk(config, move |simulation, disk| {
        let device = devices.borrow_mut().entry(disk).or_default().clone();
        Sessions::open(DiskStore::open(simulation, device))
    })
}

impl DiskStore {
    /// Opens the store at a random commit since the last sync, as after a crash.
    pub(super) fn open(simulation: &Simulation, device: Rc<SimDevice>) -> Self {
        let mut random = fastrand::Rng::with_seed(simulation.random(u64::MAX));
        let uncommitted = random.choice(device.committed_states.take()).unwrap_or_default();
        device.committed_states.replace(vec![uncommitted.clone()]);
        device.snapshots.take();
        device.executed_count.take();
        Self { simulation: simulation.clone(), device, committed: uncommitted.clone(), uncommitted }
    }

    fn fail_if_fault_injected(&self, operation: &str) -> Result<(), BoxError> {
        let fails = self.device.failing_op.get() == operation;
        if fails { Err(format!("{operation} fails").into()) } else { Ok(()) }
    }

    fn simulate_io(
        &self,
        operation: &'static str,
    ) -> impl Future<Output = Result<Rc<SimDevice>, BoxError>> + use<> {
        let (simulation, device, checked) =
            (self.simulation.clone(), self.device.clone(), self.fail_if_fault_injected(operation));
        async move {
            simulation.sleep(MILLISECOND * (1 << simulation.random(7))).await;
            while device.operation_to_hang.get() == operation {
                simulation.sleep(100 * MILLISECOND).await;
            }
            checked.map(|()| device)
        }
    }
}

impl DiskStateMachine for DiskStore {
    type Output = usize;
    type Reader = StoreRecordReader;
    type Writer = Self;

    fn applied(&self) -> Result<u64, BoxError> {
        Ok(self.committed.applied_count)
    }

    /// Applies a command. One whose first byte is 0 stores nothing.
    fn apply(&mut self, command: &[u8], position: Position) -> Result<usize, BoxError> {
        self.fail_if_fault_injected("apply")?;
        assert!(position.index > self.committed.applied_count);
        self.device.executed_count.update(|count| count + 1);
        Ok(if command[0] == 0 { 0 } else { self.uncommitted.store.apply(command, position) })
    }

    fn commit(&mut self, applied: u64) -> Result<(), BoxError> {
        self.fail_if_fault_injected("commit")?;
        self.uncommitted.applied_count = applied;
        self.committed = self.uncommitted.clone();
        self.device.committed_states.borrow_mut().push(self.uncommitted.clone());
        Ok(())
    }

    fn sync(&mut self) -> impl Future<Output = Result<(), BoxError>> + 'static {
        let (work, synced) = (self.simulate_io("sync"), self.committed.clone());
        async move {
            work.await.map(|device| {
                let is_kept =
                    |it: &CommittedState| it.applied_count > synced.applied_count || *it == synced;
                device.committed_states.borrow_mut().retain(is_kept);
            })
        }
    }

    fn take_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<StoreRecordReader, BoxError>> + 'static {
        assert!(self.device.snapshots.borrow_mut().insert(id));
        let row = |(key, value): (&Vec<u8>, &Vec<u8>)| {
            [&[0, key.len().to_le_bytes()[0]], &key[..], value].concat()
        };
        let records =
            self.committed.store.snapshot().chain(self.committed.rows.iter().map(row)).collect();
        let (work, reader) = (self.simulate_io("take"), StoreRecordReader(self.clone(), records));
        async { work.await.and(Ok(reader)) }
    }

    fn receive_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<Self, BoxError>> + 'static {
        assert!(self.device.snapshots.borrow_mut().insert(id));
        let work = self.simulate_io("receive");
        let writer = Self { uncommitted: CommittedState::default(), ..self.clone() };
        async { work.await.and(Ok(writer)) }
    }

    fn load_snapshot(
        &mut self,
        _: SnapshotId,
        mut writer: Self,
        applied: u64,
    ) -> impl Future<Output = Result<Self, BoxError>> + 'static {
        let work = self.simulate_io("load");
        async move {
            work.await?.committed_states.take();
            writer.commit(applied)?;
            writer.simulate_io("loaded").await.and(Ok(writer))
        }
    }

    fn snapshot_bytes(&self) -> Option<u64> {
        self.device.snapshot_bytes.get()
    }

    fn drop_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<(), BoxError>> + 'static {
        assert!(self.device.snapshots.borrow_mut().remove(&id));
        let work = self.simulate_io("drop");
        async { work.await.map(drop) }
    }
}

impl RecordReader for StoreRecordReader {
    async fn read(&mut self) -> Result<Option<Vec<u8>>, BoxError> {
        self.0.simulate_io("read").await.map(|_| self.1.pop())
    }
}

impl RecordWriter for DiskStore {
    async fn write(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.simulate_io("write").await?;
        let [0, length, row @ ..] = record else { return self.uncommitted.store.restore(record) };
        let (key, value) = row.split_at((*length).into());
        self.set_session_row(key, Some(value))
    }
}

impl SessionStore for DiskStore {
    fn set_session_row(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), BoxError> {
        self.uncommitted.rows.remove(key);
        self.uncommitted.rows.extend(value.map(|value| (key.to_vec(), value.to_vec())));
        Ok(())
    }

    fn visit_session_rows(
        &self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), BoxError>,
    ) -> Result<(), BoxError> {
        self.committed.rows.iter().rev().try_for_each(|(key, value)| visit(key, value))
    }
}
