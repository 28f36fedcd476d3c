//! Lets the public `Server` and the replication protocol share one state machine. Also adapts in-memory machines.

use std::cell::RefCell;
use std::rc::Rc;

use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::api::machine::{BoxError, MemberChange, Position, StateMachine};
use crate::protocol::machine::{Machine, MaybeAsync, RecordSink, RecordSource};
use crate::protocol::output::OutputSender;

pub(crate) struct SharedStateMachine<M> {
    /// The user's state machine, which queries read between event-loop turns.
    pub user_machine: Rc<RefCell<M>>,
    /// The type-erased state machine that the protocol calls.
    pub erased_machine: Rc<dyn Machine>,
}

impl<M: StateMachine> SharedStateMachine<M> {
    pub(crate) fn from_memory_machine(make_empty: impl Fn() -> M + 'static) -> Self {
        let user_machine = Rc::new(RefCell::new(make_empty()));
        let state_machine = user_machine.clone();
        let erased_machine =
            Rc::new(MemoryAdapter { machine: state_machine, create_empty_machine: make_empty });
        Self { user_machine, erased_machine }
    }
}

struct MemoryAdapter<M, F> {
    machine: Rc<RefCell<M>>,
    create_empty_machine: F,
}

/// A new state machine that is being restored from a snapshot, to replace the current one.
struct RestoreSink<M> {
    new: M,
    /// The rows that the session table must have in the end, if an on-disk machine took the snapshot.
    disk_session_rows: Option<u64>,
    machine: Rc<RefCell<M>>,
}

impl<M: StateMachine, F: Fn() -> M> Machine for MemoryAdapter<M, F> {
    fn stored(&self) -> Option<u64> {
        None
    }

    fn disk_session_rows(&self) -> Option<u64> {
        None
    }

    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputSender>,
    ) -> Result<(), Reason> {
        let output = self.machine.borrow_mut().apply(command, position);
        if let Some(done) = done {
            done.send(Ok(&mut Some(output)));
        }
        Ok(())
    }

    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError> {
        self.machine.borrow().check_members(change)
    }

    fn members_changed(&self, change: &MemberChange, _: u64) -> Result<(), Reason> {
        self.machine.borrow_mut().members_changed(change);
        Ok(())
    }

    fn commit(&self) -> Result<(), Reason> {
        Ok(())
    }

    fn checkpoint(&self) -> Box<dyn RecordSource> {
        Box::new(self.machine.borrow().snapshot())
    }

    fn snapshot(&self, _: SnapshotId) -> Box<dyn RecordSource> {
        self.checkpoint()
    }

    fn begin_restore(&self, _: SnapshotId, disk_session_rows: Option<u64>) -> Box<dyn RecordSink> {
        let new = (self.create_empty_machine)();
        Box::new(RestoreSink { new, disk_session_rows, machine: self.machine.clone() })
    }
}

impl<M: StateMachine> RecordSink for RestoreSink<M> {
    fn write<'a>(&'a mut self, record: &'a [u8]) -> MaybeAsync<'a, ()> {
        let restored = self.new.restore(record);
        MaybeAsync::Done(restored.map_err(|error| Reason::Restore(error.to_string())))
    }

    fn finish(&mut self, _: u64) -> MaybeAsync<'_, ()> {
        if self.disk_session_rows.is_some_and(|rows| rows != self.new.session_table_rows()) {
            let cause =
                "it has sessions in the format of a machine on disk. Move this member to disk too";
            return MaybeAsync::Done(Err(Reason::Restore(cause.to_owned())));
        }
        MaybeAsync::Done(Ok(()))
    }

    fn install(self: Box<Self>) {
        self.machine.replace(self.new);
    }
}
