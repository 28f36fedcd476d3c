//! The protocol's view of a state machine that stores its own state.
//!
//! Such a machine is never behind the header that its host has stored, and may be ahead of it, and of the log: it syncs
//! before the header is written, and loads a snapshot before that snapshot's header is. The replica applies its log from
//! the header on, and the commands that the machine has are skipped here. So no crash needs a repair.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;

use super::hosted::Hosted;
use crate::api::disk_machine::{DiskStateMachine, OnDisk, RecordReader, RecordWriter, SnapshotId};
use crate::api::error::{Error, Reason};
use crate::api::machine::{BoxError, MemberChange, Position};
use crate::parts::StorageError;
use crate::protocol::machine::{Machine, Sink, Source, Step};
use crate::protocol::output::OutputDone;

type Work<T> = Pin<Box<dyn Future<Output = Result<T, BoxError>>>>;

impl<D: DiskStateMachine> Hosted<OnDisk<D>> {
    pub(crate) fn on_disk(opened: Result<D, BoxError>) -> Result<Self, Reason> {
        let machine = opened.map_err(fatal)?;
        let applied = Cell::new(machine.applied().map_err(fatal)?);
        let state = Rc::new(RefCell::new(OnDisk(machine)));
        let owner = Rc::new(Owner { state: state.clone(), applied, is_dirty: Cell::new(false) });
        Ok(Self { state, machine: Rc::new(owner) })
    }
}

struct Owner<D> {
    state: Rc<RefCell<OnDisk<D>>>,
    /// The commands in the state.
    applied: Cell<u64>,
    /// Whether the state has changed since its last commit.
    is_dirty: Cell<bool>,
}

/// Gives no records, once the machine has synced.
struct Syncing(Work<()>);

/// A snapshot, with its reader or writer.
struct Snapshot<D, T> {
    owner: Rc<Owner<D>>,
    id: SnapshotId,
    /// Makes `stream`.
    opening: Option<Work<T>>,
    stream: Option<T>,
}

impl<D: DiskStateMachine> Machine for Rc<Owner<D>> {
    fn stored(&self) -> Option<u64> {
        Some(self.applied.get())
    }

    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputDone>,
    ) -> Result<(), Reason> {
        if position.index <= self.applied.get() {
            if let Some(done) = done {
                done.give(Err(Error::Unknown(Reason::SnapshotInstalled)));
            }
            return Ok(());
        }
        assert_eq!(
            position.index,
            self.applied.replace(position.index) + 1,
            "a command is left out"
        );
        self.is_dirty.set(true);
        let mut output =
            self.state.borrow_mut().0.apply(command, position).map(Some).map_err(fatal);
        match (done, &mut output) {
            (Some(done), Ok(output)) => done.give(Ok(output)),
            (Some(done), Err(reason)) => done.give(Err(Error::Unknown(reason.clone()))),
            (None, _) => {}
        }
        output.map(drop)
    }

    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError> {
        self.state.borrow().check_members(change)
    }

    fn members_changed(&self, change: &MemberChange, commands: u64) -> Result<(), Reason> {
        if commands < self.applied.get() {
            return Ok(());
        }
        self.is_dirty.set(true);
        self.state.borrow_mut().0.members_changed(change).map_err(fatal)
    }

    fn commit(&self) -> Result<(), Reason> {
        if !self.is_dirty.take() {
            return Ok(());
        }
        self.state.borrow_mut().0.commit(self.applied.get()).map_err(fatal)
    }

    fn checkpoint(&self) -> Box<dyn Source> {
        Box::new(Syncing(Box::pin(self.state.borrow_mut().0.sync())))
    }

    fn snapshot(&self, id: SnapshotId) -> Box<dyn Source> {
        let opening: Work<_> = Box::pin(self.state.borrow_mut().0.take_snapshot(id));
        Box::new(Snapshot { owner: self.clone(), id, opening: Some(opening), stream: None })
    }

    fn begin_restore(&self, id: SnapshotId) -> Box<dyn Sink> {
        let opening: Work<_> = Box::pin(self.state.borrow_mut().0.receive_snapshot(id));
        Box::new(Snapshot { owner: self.clone(), id, opening: Some(opening), stream: None })
    }
}

impl Source for Syncing {
    fn read(&mut self) -> Step<'_, Option<Vec<u8>>> {
        Step::Pending(Box::pin(async { self.0.as_mut().await.map(|()| None).map_err(fatal) }))
    }

    fn close(&mut self) -> Step<'_, ()> {
        Step::Done(Ok(()))
    }
}

impl<D: DiskStateMachine, T> Snapshot<D, T> {
    async fn open(&mut self) -> Result<&mut T, Reason> {
        if let Some(opening) = self.opening.take() {
            self.stream = Some(opening.await.map_err(passing("begin"))?);
        }
        Ok(self.stream.as_mut().expect("a snapshot is not used after its end"))
    }

    async fn free(&mut self) -> Result<(), Reason> {
        // Otherwise work on another thread could make files after they were dropped.
        if let Some(opening) = self.opening.take() {
            drop(opening.await);
        }
        self.stream = None;
        let dropping: Work<_> = Box::pin(self.owner.state.borrow_mut().0.drop_snapshot(self.id));
        dropping.await.map_err(passing("drop"))
    }
}

impl<D: DiskStateMachine> Source for Snapshot<D, D::Reader> {
    fn read(&mut self) -> Step<'_, Option<Vec<u8>>> {
        Step::Pending(Box::pin(async { self.open().await?.read().await.map_err(passing("read")) }))
    }

    fn close(&mut self) -> Step<'_, ()> {
        Step::Pending(Box::pin(self.free()))
    }
}

impl<D: DiskStateMachine> Sink for Snapshot<D, D::Writer> {
    fn write<'a>(&'a mut self, record: &'a [u8]) -> Step<'a, ()> {
        Step::Pending(Box::pin(async {
            self.open().await?.write(record).await.map_err(passing("write"))
        }))
    }

    fn finish(&mut self, commands: u64) -> Step<'_, ()> {
        Step::Pending(Box::pin(async move {
            self.open().await?;
            let (writer, state) = (self.stream.take().expect("it is open"), &self.owner.state);
            let loading: Work<_> =
                Box::pin(state.borrow_mut().0.load_snapshot(self.id, writer, commands));
            state.replace(OnDisk(loading.await.map_err(fatal)?));
            self.owner.applied.set(commands);
            Ok(())
        }))
    }

    fn close(&mut self) -> Step<'_, ()> {
        Step::Pending(Box::pin(self.free()))
    }

    fn install(self: Box<Self>) {}
}

/// An error after which nobody knows what the machine holds, so that its server stops.
#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn fatal(error: BoxError) -> Reason {
    Reason::Machine(error.to_string())
}

/// An error that leaves the state as it is. The server treats it like one of its own snapshot files.
fn passing(verb: &str) -> impl FnOnce(BoxError) -> Reason {
    move |error| {
        StorageError::io(format!("{verb} the state machine's snapshot"), io::Error::other(error))
            .into()
    }
}
