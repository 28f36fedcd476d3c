//! Shares a state machine between its server and the protocol, and adapts in-memory machines to the protocol.

use std::cell::RefCell;
use std::rc::Rc;

use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::api::machine::{BoxError, MemberChange, Position, StateMachine};
use crate::protocol::machine::{Machine, MaybeAsync, RecordSink, RecordSource};
use crate::protocol::output::OutputSender;

pub(crate) struct SharedMachine<M> {
    /// The user's state machine, which queries read between event-loop turns.
    pub state: Rc<RefCell<M>>,
    /// The type-erased state machine that the protocol calls.
    pub machine: Rc<dyn Machine>,
}

impl<M: StateMachine> SharedMachine<M> {
    pub(crate) fn from_memory_machine(make_empty: impl Fn() -> M + 'static) -> Self {
        let state = Rc::new(RefCell::new(make_empty()));
        Self { machine: Rc::new(MemoryAdapter { state: state.clone(), make_empty }), state }
    }
}

struct MemoryAdapter<M, F> {
    state: Rc<RefCell<M>>,
    make_empty: F,
}

/// A new state machine that is being restored from a snapshot, to replace the current one.
struct RestoreSink<M> {
    new: M,
    state: Rc<RefCell<M>>,
}

impl<M: StateMachine, F: Fn() -> M> Machine for MemoryAdapter<M, F> {
    fn stored(&self) -> Option<u64> {
        None
    }

    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputSender>,
    ) -> Result<(), Reason> {
        let output = self.state.borrow_mut().apply(command, position);
        if let Some(done) = done {
            done.send(Ok(&mut Some(output)));
        }
        Ok(())
    }

    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError> {
        self.state.borrow().check_members(change)
    }

    fn members_changed(&self, change: &MemberChange, _: u64) -> Result<(), Reason> {
        self.state.borrow_mut().members_changed(change);
        Ok(())
    }

    fn commit(&self) -> Result<(), Reason> {
        Ok(())
    }

    fn checkpoint(&self) -> Box<dyn RecordSource> {
        Box::new(self.state.borrow().snapshot())
    }

    fn snapshot(&self, _: SnapshotId) -> Box<dyn RecordSource> {
        self.checkpoint()
    }

    fn begin_restore(&self, _: SnapshotId) -> Box<dyn RecordSink> {
        Box::new(RestoreSink { new: (self.make_empty)(), state: self.state.clone() })
    }
}

impl<M: StateMachine> RecordSink for RestoreSink<M> {
    fn write<'a>(&'a mut self, record: &'a [u8]) -> MaybeAsync<'a, ()> {
        let restored = self.new.restore(record);
        MaybeAsync::Done(restored.map_err(|error| Reason::Restore(error.to_string())))
    }

    fn finish(&mut self, _: u64) -> MaybeAsync<'_, ()> {
        MaybeAsync::Done(Ok(()))
    }

    fn close(&mut self) -> MaybeAsync<'_, ()> {
        MaybeAsync::Done(Ok(()))
    }

    fn install(self: Box<Self>) {
        self.state.replace(self.new);
    }
}
