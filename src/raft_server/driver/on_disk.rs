//! Lets the replication protocol drive a state machine that keeps its own state on disk.
//!
//! The machine is never behind the host's stored snapshot header, because it syncs, or loads a snapshot, before that
//! header is written. It may be ahead of the header and even of the log. The replica replays its log from the header
//! on, and this adapter skips the commands that are already applied, so no crash needs a repair.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;

use super::shared_machine::SharedStateMachine;
use crate::api::disk_machine::{DiskStateMachine, OnDisk, RecordReader, RecordWriter, SnapshotId};
use crate::api::error::{Error, Reason};
use crate::api::machine::{BoxError, MemberChange, Position};
use crate::parts::StorageError;
use crate::protocol::machine::{Machine, MaybeAsync, RecordSink, RecordSource};
use crate::protocol::output::OutputSender;
use crate::protocol::session_record::SessionRecord;

type MachineFuture<T> = Pin<Box<dyn Future<Output = Result<T, BoxError>>>>;

impl<D: DiskStateMachine> SharedStateMachine<OnDisk<D>> {
    pub(crate) fn from_disk_machine(opened: Result<D, BoxError>) -> Result<Self, Reason> {
        let machine = opened.map_err(fatal_error)?;
        let applied_count = Cell::new(machine.applied().map_err(fatal_error)?);
        let user_machine = Rc::new(RefCell::new(OnDisk(machine)));
        let has_uncommitted_changes = Cell::new(false);
        let adapter = Rc::new(DiskAdapter {
            machine: user_machine.clone(),
            applied_count,
            has_uncommitted_changes,
        });
        Ok(Self { user_machine, erased_machine: Rc::new(adapter) })
    }
}

struct DiskAdapter<D> {
    machine: Rc<RefCell<OnDisk<D>>>,
    /// The number of commands applied to the state.
    applied_count: Cell<u64>,
    /// Whether the state has changed since its last commit.
    has_uncommitted_changes: Cell<bool>,
}

/// A snapshot source that yields no records, and only waits until the on-disk state machine has synced.
struct SyncOnlySnapshotSource(MachineFuture<()>);

/// An on-disk state machine's snapshot that is being read or written through `T`.
struct SnapshotStream<D, T> {
    machine_adapter: Rc<DiskAdapter<D>>,
    id: SnapshotId,
    /// The pending future that opens the snapshot's reader or writer, `stream`.
    opening_future: Option<MachineFuture<T>>,
    stream: Option<T>,
}

/// A snapshot that is to replace an on-disk state machine's state.
struct RestoreSink<D: DiskStateMachine> {
    snapshot: SnapshotStream<D, D::Writer>,
    /// Whether the records may be those of an in-memory machine with sessions, which the writer cannot read.
    translates_sessions: bool,
    /// The keys and values of that machine's session table, which are added once the rest is loaded.
    session_rows: Vec<(Vec<u8>, Vec<u8>)>,
}

impl<D: DiskStateMachine> Machine for Rc<DiskAdapter<D>> {
    fn stored(&self) -> Option<u64> {
        Some(self.applied_count.get())
    }

    fn disk_snapshot_bytes(&self) -> Option<u64> {
        self.machine.borrow().snapshot_bytes()
    }

    fn disk_session_rows(&self) -> Option<u64> {
        self.machine.borrow().session_table_rows()
    }

    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputSender>,
    ) -> Result<(), Reason> {
        if position.index <= self.applied_count.get() {
            if let Some(done) = done {
                done.send(Err(Error::Unknown(Reason::SnapshotInstalled)));
            }
            return Ok(());
        }
        let previous = self.applied_count.replace(position.index);
        assert_eq!(position.index, previous + 1, "a command is left out");
        self.has_uncommitted_changes.set(true);
        let mut output =
            self.machine.borrow_mut().0.apply(command, position).map(Some).map_err(fatal_error);
        match (done, &mut output) {
            (Some(done), Ok(output)) => done.send(Ok(output)),
            (Some(done), Err(reason)) => done.send(Err(Error::Unknown(reason.clone()))),
            (None, _) => {}
        }
        output.map(drop)
    }

    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError> {
        self.machine.borrow().check_members(change)
    }

    fn members_changed(&self, change: &MemberChange, commands: u64) -> Result<(), Reason> {
        if commands < self.applied_count.get() {
            return Ok(());
        }
        self.has_uncommitted_changes.set(true);
        self.machine.borrow_mut().0.members_changed(change).map_err(fatal_error)
    }

    fn commit(&self) -> Result<(), Reason> {
        if !self.has_uncommitted_changes.take() {
            return Ok(());
        }
        self.machine.borrow_mut().0.commit(self.applied_count.get()).map_err(fatal_error)
    }

    fn checkpoint(&self) -> Box<dyn RecordSource> {
        Box::new(SyncOnlySnapshotSource(Box::pin(self.machine.borrow_mut().0.sync())))
    }

    fn snapshot(&self, id: SnapshotId) -> Box<dyn RecordSource> {
        let opening: MachineFuture<_> = Box::pin(self.machine.borrow_mut().0.take_snapshot(id));
        let machine_adapter = self.clone();
        Box::new(SnapshotStream {
            machine_adapter,
            id,
            opening_future: Some(opening),
            stream: None,
        })
    }

    fn begin_restore(&self, id: SnapshotId, disk_session_rows: Option<u64>) -> Box<dyn RecordSink> {
        let opening: MachineFuture<_> = Box::pin(self.machine.borrow_mut().0.receive_snapshot(id));
        let machine_adapter = self.clone();
        let snapshot =
            SnapshotStream { machine_adapter, id, opening_future: Some(opening), stream: None };
        let translates_sessions = self.disk_session_rows().is_some() && disk_session_rows.is_none();
        Box::new(RestoreSink { snapshot, translates_sessions, session_rows: Vec::new() })
    }
}

impl RecordSource for SyncOnlySnapshotSource {
    fn read(&mut self) -> MaybeAsync<'_, Option<Vec<u8>>> {
        MaybeAsync::Pending(Box::pin(async {
            self.0.as_mut().await.map(|()| None).map_err(fatal_error)
        }))
    }
}

impl<D: DiskStateMachine, T> SnapshotStream<D, T> {
    async fn opened_stream(&mut self) -> Result<&mut T, Reason> {
        if let Some(opening) = self.opening_future.take() {
            self.stream = Some(opening.await.map_err(transient_error("begin"))?);
        }
        Ok(self.stream.as_mut().expect("a snapshot is not used after its end"))
    }

    async fn close_and_drop_snapshot(&mut self) -> Result<(), Reason> {
        // Let a pending open finish first, or its thread could create the snapshot's files after they were deleted.
        if let Some(opening) = self.opening_future.take() {
            drop(opening.await);
        }
        self.stream = None;
        let dropping: MachineFuture<_> =
            Box::pin(self.machine_adapter.machine.borrow_mut().0.drop_snapshot(self.id));
        dropping.await.map_err(transient_error("drop"))
    }
}

impl<D: DiskStateMachine> RecordSource for SnapshotStream<D, D::Reader> {
    fn read(&mut self) -> MaybeAsync<'_, Option<Vec<u8>>> {
        MaybeAsync::Pending(Box::pin(async {
            self.opened_stream().await?.read().await.map_err(transient_error("read"))
        }))
    }

    fn close(&mut self) -> MaybeAsync<'_, ()> {
        MaybeAsync::Pending(Box::pin(self.close_and_drop_snapshot()))
    }
}

impl<D: DiskStateMachine> RestoreSink<D> {
    async fn load(&mut self, commands: u64) -> Result<D, BoxError> {
        let SnapshotStream { machine_adapter, id, stream, .. } = &mut self.snapshot;
        let writer = stream.take().expect("it is open");
        let loading: MachineFuture<_> =
            Box::pin(machine_adapter.machine.borrow_mut().0.load_snapshot(*id, writer, commands));
        let mut machine = loading.await?;
        if !self.session_rows.is_empty() {
            for (key, value) in self.session_rows.drain(..) {
                machine.restore_session_table_row(&key, &value)?;
            }
            machine.commit(commands)?;
            machine.sync().await?;
        }
        Ok(machine)
    }
}

impl<D: DiskStateMachine> RecordSink for RestoreSink<D> {
    fn write<'a>(&'a mut self, mut record: &'a [u8]) -> MaybeAsync<'a, ()> {
        if self.translates_sessions {
            match SessionRecord::decode(record) {
                SessionRecord::Own(own) => record = own,
                SessionRecord::Row { key, value } => {
                    self.session_rows.push((key.to_vec(), value.to_vec()));
                    return MaybeAsync::Done(Ok(()));
                }
            }
        }
        MaybeAsync::Pending(Box::pin(async move {
            let writer = self.snapshot.opened_stream().await?;
            writer.write(record).await.map_err(transient_error("write"))
        }))
    }

    fn finish(&mut self, commands: u64) -> MaybeAsync<'_, ()> {
        MaybeAsync::Pending(Box::pin(async move {
            self.snapshot.opened_stream().await?;
            let machine = self.load(commands).await.map_err(fatal_error)?;
            self.snapshot.machine_adapter.machine.replace(OnDisk(machine));
            self.snapshot.machine_adapter.applied_count.set(commands);
            Ok(())
        }))
    }

    fn close(&mut self) -> MaybeAsync<'_, ()> {
        MaybeAsync::Pending(Box::pin(self.snapshot.close_and_drop_snapshot()))
    }

    fn install(self: Box<Self>) {}
}

/// Wraps an error that leaves the machine's state unknown, so that the server stops.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn fatal_error(error: BoxError) -> Reason {
    Reason::Machine(error.to_string())
}

/// Wraps an error that leaves the state intact. The server treats it like an I/O error on a snapshot file.
fn transient_error(verb: &str) -> impl FnOnce(BoxError) -> Reason {
    move |error| {
        StorageError::io(format!("{verb} the state machine's snapshot"), io::Error::other(error))
            .into()
    }
}
