//! The commands of a simulated group, as its members apply them.

use std::cell::RefCell;
use std::rc::Rc;

use crate::api::machine::Position;
use crate::protocol::calls::OutputDone;
use crate::protocol::machine::{Machine, Records, Restoring};

#[derive(Default)]
pub(super) struct Ledger {
    /// Every command that some member has applied, in order. No snapshot shortens it.
    pub commands: Vec<(Vec<u8>, Position)>,
    /// The first thing that went wrong, and that no fault excuses.
    pub defect: Option<String>,
}

/// Passes everything on to a member's machine, and notes its commands.
pub(super) struct Observed {
    pub machine: Rc<dyn Machine>,
    pub ledger: Rc<RefCell<Ledger>>,
}

impl Ledger {
    fn note(&mut self, command: &[u8], position: Position) {
        let at = usize::try_from(position.index - 1).expect("the commands are in memory");
        let is_in_order = self.commands.last().is_none_or(|last| last.1.time <= position.time);
        if at == self.commands.len() && is_in_order {
            self.commands.push((command.to_vec(), position));
        } else if self.commands.get(at).is_none_or(|it| it.0 != command || it.1 != position) {
            let index = position.index;
            self.defect.get_or_insert_with(|| format!("the members disagree on command {index}"));
        }
    }
}

impl Machine for Observed {
    fn apply(&self, command: &[u8], position: Position, done: Option<OutputDone>) {
        self.ledger.borrow_mut().note(command, position);
        self.machine.apply(command, position, done);
    }

    fn snapshot(&self) -> Records {
        self.machine.snapshot()
    }

    fn begin_restore(&self) -> Box<dyn Restoring> {
        self.machine.begin_restore()
    }
}
