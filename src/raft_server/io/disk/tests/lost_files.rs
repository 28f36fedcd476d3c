//! Removes each file of a host in turn, and puts its older copies in its place. The host is its groups' only member, so
//! no other can hide a loss: each group must be whole, or refuse with the cause.

use std::future::ready;
use std::path::PathBuf;

use super::*;
use crate::io::disk::directory::Directory;
use crate::io::disk::marker::MarkerFile;
use crate::io::tests::{ReservedPort, TEST_TIMEOUT};
use crate::io::{SystemClock, TcpTransport};
use crate::parts::{Parts, TimeoutDetector};
use crate::{
    BoxError, DiskStateMachine, Error, GroupConfig, Host, HostConfig, Members, Position, Reason,
    RecordReader, RecordWriter, Replicated, Server, SnapshotId, StateMachine,
};

/// The groups, in the order in which they write. The second overwrites the segments of the first, and the last has
/// commands after its snapshot, in two lanes.
const WORKLOADS: [Workload; 3] = [
    Workload { group: GroupId(1), lanes: 1, commands: 2, snapshot_after: 2 },
    Workload { group: GroupId(2), lanes: 1, commands: 16, snapshot_after: 16 },
    Workload { group: GroupId(3), lanes: 2, commands: 8, snapshot_after: 1 },
];
const RUNS: u64 = 3;

/// What one group does in each run of the host.
struct Workload {
    group: GroupId,
    lanes: u16,
    commands: u64,
    snapshot_after: u64,
}

#[test]
fn a_host_with_machines_in_memory_is_whole_or_refuses() {
    run(try_each_file(async |host, config, _| host.start(config, Counter::default).await));
}

#[test]
fn a_host_with_machines_on_disk_is_whole_or_refuses() {
    run(try_each_file(async |host, config, path| {
        let file = path.join(format!("machine-{}", config.group.0));
        let count = fs::read_to_string(&file).map_or(0, |text| text.parse().unwrap());
        host.start_on_disk(config, Counter { count, file }).await
    }));
}

async fn try_each_file<M: Replicated<Output = u64>>(
    start: impl AsyncFn(&Host, GroupConfig, &Path) -> Result<Server<M>, Error>,
) {
    let (port, directory, mut history) = (ReservedPort::new(), temp_dir(), Vec::new());
    let config = |it: &Workload| {
        GroupConfig::with_lanes(it.group, Members::new([(NODE, port.address)]), it.lanes)
    };
    for _ in 0..RUNS {
        let host = open_host(&port, directory.path()).await.unwrap();
        for workload in &WORKLOADS {
            let server = start(&host, config(workload), directory.path()).await.unwrap();
            for number in 1..=workload.commands {
                server.submit([1; 7_000]).await.unwrap();
                if number == workload.snapshot_after {
                    server.snapshot().await.unwrap();
                }
            }
            server.stop().await.unwrap();
        }
        host.stop().await.unwrap();
        forget_close(directory.path());
        history.push(read_files(directory.path()));
    }
    for (change, files) in single_file_changes(&history) {
        let assert_refusal = |error: Error| {
            let has_cause = matches!(
                error.reason(),
                Reason::Storage(StorageError::Damaged { .. }) | Reason::Machine(_)
            );
            assert!(has_cause && history.last() != Some(&files), "{change}: {error}");
        };
        let directory = temp_dir_with_files(&files);
        let opened = open_host(&port, directory.path()).await;
        let Ok(host) = opened.map_err(assert_refusal) else { continue };
        for workload in &WORKLOADS {
            let started = start(&host, config(workload), directory.path()).await;
            let Ok(server) = started.map_err(assert_refusal) else { continue };
            let count = server.submit([1]).await.unwrap();
            assert_eq!(count, RUNS * workload.commands + 1, "{change}: {}", workload.group);
        }
        host.stop().await.unwrap();
    }
}

/// Returns the newest files as they are, without each one, and with each older copy, also of a file that is gone.
fn single_file_changes(history: &[Files]) -> Vec<(String, Files)> {
    let newest = history.last().unwrap();
    let mut changes = vec![("no change".to_owned(), newest.clone())];
    for name in newest.keys() {
        let mut files = newest.clone();
        files.remove(name);
        changes.push((format!("without {name}"), files));
    }
    for (run, older) in history.iter().enumerate() {
        for (name, bytes) in older.iter().filter(|it| newest.get(it.0) != Some(it.1)) {
            let mut files = newest.clone();
            files.insert(name.clone(), bytes.clone());
            changes.push((format!("{name} of run {run}"), files));
        }
    }
    changes
}

async fn open_host(port: &ReservedPort, path: &Path) -> Result<Host, Error> {
    let config = HostConfig {
        election_timeout: Duration::from_millis(100),
        heartbeat_interval: Duration::from_millis(5),
        request_timeout: TEST_TIMEOUT,
        ..HostConfig::new(NODE, port.address)
    };
    let storage = try_open(path).await?;
    let transport = TcpTransport::bind(config.address.as_str(), &config.address).await?;
    let detector = TimeoutDetector::new(config.election_timeout);
    Host::open_with(config, Parts::new(storage, transport, detector, SystemClock))
}

/// Leaves the marker as a kill would have, so that it does not tell where the log ends.
fn forget_close(path: &Path) {
    let directory = Directory::lock(path, LONG_TIMEOUT).unwrap();
    let mut marker = MarkerFile::load(&directory).unwrap();
    marker.log_end_at_close = Default::default();
    marker.store(&directory).unwrap();
}

/// Counts its commands. As a machine on disk, it keeps the count in `file`.
#[derive(Default)]
struct Counter {
    count: u64,
    file: PathBuf,
}

/// A sole member neither sends nor receives snapshots.
enum NoSnapshot {}

impl StateMachine for Counter {
    type Output = u64;

    fn apply(&mut self, _: &[u8], _: Position) -> u64 {
        self.count += 1;
        self.count
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        std::iter::once(self.count.to_le_bytes().to_vec())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.count = u64::from_le_bytes(record.try_into()?);
        Ok(())
    }
}

impl DiskStateMachine for Counter {
    type Output = u64;
    type Reader = NoSnapshot;
    type Writer = NoSnapshot;

    fn applied(&self) -> Result<u64, BoxError> {
        Ok(self.count)
    }

    fn apply(&mut self, command: &[u8], position: Position) -> Result<u64, BoxError> {
        Ok(StateMachine::apply(self, command, position))
    }

    fn commit(&mut self, _: u64) -> Result<(), BoxError> {
        Ok(fs::write(&self.file, self.count.to_string())?)
    }

    fn sync(&mut self) -> impl Future<Output = Result<(), BoxError>> + 'static {
        ready(Ok(()))
    }

    fn take_snapshot(
        &mut self,
        _: SnapshotId,
    ) -> impl Future<Output = Result<NoSnapshot, BoxError>> + 'static {
        ready(Err("no member needs it".into()))
    }

    fn receive_snapshot(
        &mut self,
        _: SnapshotId,
    ) -> impl Future<Output = Result<NoSnapshot, BoxError>> + 'static {
        ready(Err("no member sends it".into()))
    }

    fn load_snapshot(
        &mut self,
        _: SnapshotId,
        _: NoSnapshot,
        _: u64,
    ) -> impl Future<Output = Result<Self, BoxError>> + 'static {
        ready(Err("no member sends it".into()))
    }

    fn drop_snapshot(
        &mut self,
        _: SnapshotId,
    ) -> impl Future<Output = Result<(), BoxError>> + 'static {
        ready(Ok(()))
    }
}

impl RecordReader for NoSnapshot {
    async fn read(&mut self) -> Result<Option<Vec<u8>>, BoxError> {
        match *self {}
    }
}

impl RecordWriter for NoSnapshot {
    async fn write(&mut self, _: &[u8]) -> Result<(), BoxError> {
        match *self {}
    }
}
