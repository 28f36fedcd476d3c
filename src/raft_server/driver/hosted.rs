//! A state machine as its server and the protocol share it, and the protocol's view of one in memory.

use std::cell::RefCell;
use std::rc::Rc;

use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::api::machine::{BoxError, MemberChange, Position, StateMachine};
use crate::protocol::machine::{Machine, Sink, Source, Step};
use crate::protocol::output::OutputDone;

pub(crate) struct Hosted<M> {
    /// The user's state machine, which the server's callers read between turns.
    pub state: Rc<RefCell<M>>,
    /// The user's state machine without its type, as the protocol calls it.
    pub machine: Rc<dyn Machine>,
}

impl<M: StateMachine> Hosted<M> {
    pub(crate) fn in_memory(make_empty: impl Fn() -> M + 'static) -> Self {
        let state = Rc::new(RefCell::new(make_empty()));
        Self { machine: Rc::new(InMemory { state: state.clone(), make_empty }), state }
    }
}

struct InMemory<M, F> {
    state: Rc<RefCell<M>>,
    make_empty: F,
}

/// A new machine that is being filled from a snapshot.
struct Successor<M> {
    new: M,
    state: Rc<RefCell<M>>,
}

impl<M: StateMachine, F: Fn() -> M> Machine for InMemory<M, F> {
    fn stored(&self) -> Option<u64> {
        None
    }

    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputDone>,
    ) -> Result<(), Reason> {
        let output = self.state.borrow_mut().apply(command, position);
        if let Some(done) = done {
            done.give(Ok(&mut Some(output)));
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

    fn checkpoint(&self) -> Box<dyn Source> {
        Box::new(self.state.borrow().snapshot())
    }

    fn snapshot(&self, _: SnapshotId) -> Box<dyn Source> {
        self.checkpoint()
    }

    fn begin_restore(&self, _: SnapshotId) -> Box<dyn Sink> {
        Box::new(Successor { new: (self.make_empty)(), state: self.state.clone() })
    }
}

impl<M: StateMachine> Sink for Successor<M> {
    fn write<'a>(&'a mut self, record: &'a [u8]) -> Step<'a, ()> {
        Step::Done(self.new.restore(record).map_err(|error| Reason::Restore(error.to_string())))
    }

    fn finish(&mut self, _: u64) -> Step<'_, ()> {
        Step::Done(Ok(()))
    }

    fn close(&mut self) -> Step<'_, ()> {
        Step::Done(Ok(()))
    }

    fn install(self: Box<Self>) {
        self.state.replace(self.new);
    }
}
