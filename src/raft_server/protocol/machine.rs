//! A user's state machine without its type, so that one host can hold several kinds.

use std::cell::RefCell;
use std::rc::Rc;

use super::calls::OutputDone;
use crate::api::machine::{BoxError, Position, StateMachine};

/// The records of a snapshot.
pub(crate) type Records = Box<dyn Iterator<Item = Vec<u8>>>;

pub(crate) trait Machine {
    fn apply(&self, command: &[u8], position: Position, done: Option<OutputDone>);
    fn snapshot(&self) -> Records;
    fn begin_restore(&self) -> Box<dyn Restoring>;
}

/// A new machine that is being filled from a snapshot.
pub(crate) trait Restoring {
    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError>;
    /// Puts the new machine in the place of the one in service.
    fn install(self: Box<Self>);
}

pub(crate) struct Hosted<M, F> {
    /// Shared with the server, whose callers read it between turns.
    pub state: Rc<RefCell<M>>,
    pub make_empty: F,
}

struct Successor<M> {
    new: M,
    state: Rc<RefCell<M>>,
}

impl<M: StateMachine, F: Fn() -> M> Machine for Hosted<M, F> {
    fn apply(&self, command: &[u8], position: Position, done: Option<OutputDone>) {
        let output = self.state.borrow_mut().apply(command, position);
        if let Some(done) = done {
            done(Ok(&mut Some(output)));
        }
    }

    fn snapshot(&self) -> Records {
        Box::new(self.state.borrow().snapshot().fuse())
    }

    fn begin_restore(&self) -> Box<dyn Restoring> {
        Box::new(Successor { new: (self.make_empty)(), state: self.state.clone() })
    }
}

impl<M: StateMachine> Restoring for Successor<M> {
    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.new.restore(record)
    }

    fn install(self: Box<Self>) {
        self.state.replace(self.new);
    }
}
