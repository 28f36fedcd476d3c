//! Records the commands that the members of a simulated group apply.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::api::machine::{BoxError, MemberChange, Position};
use crate::protocol::machine::{Machine, RecordSink, RecordSource};
use crate::protocol::output::OutputSender;

#[derive(Default)]
pub(super) struct AppliedCommandHistory {
    /// Every command that some member has applied, in order. No snapshot shortens it.
    pub commands: Vec<(Vec<u8>, Position)>,
    /// Every membership change, keyed by (the number of commands applied before it, the membership's version).
    pub membership_changes: BTreeMap<(u64, u64), MemberChange>,
    /// The first failure that no injected fault explains.
    pub first_failure: Option<String>,
}

/// Wraps a member's state machine, and records the commands that it applies.
pub(super) struct RecordingMachine {
    pub machine: Rc<dyn Machine>,
    pub history: Rc<RefCell<AppliedCommandHistory>>,
}

impl AppliedCommandHistory {
    fn record_command(&mut self, command: &[u8], position: Position) {
        let at = usize::try_from(position.index - 1).expect("the commands are in memory");
        let is_in_order = self.commands.last().is_none_or(|last| last.1.time <= position.time);
        if at == self.commands.len() && is_in_order {
            self.commands.push((command.to_vec(), position));
        } else if self.commands.get(at).is_none_or(|it| it.0 != command || it.1 != position) {
            let index = position.index;
            self.first_failure
                .get_or_insert_with(|| format!("the members disagree on command {index}"));
        }
    }
}

impl Machine for RecordingMachine {
    fn stored(&self) -> Option<u64> {
        self.machine.stored()
    }

    fn disk_snapshot_bytes(&self) -> Option<u64> {
        self.machine.disk_snapshot_bytes()
    }

    fn disk_session_rows(&self) -> Option<u64> {
        self.machine.disk_session_rows()
    }

    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputSender>,
    ) -> Result<(), Reason> {
        self.history.borrow_mut().record_command(command, position);
        self.machine.apply(command, position, done)
    }

    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError> {
        self.machine.check_members(change)
    }

    fn members_changed(&self, change: &MemberChange, commands: u64) -> Result<(), Reason> {
        let key = (commands, change.version);
        self.history.borrow_mut().membership_changes.insert(key, change.clone());
        self.machine.members_changed(change, commands)
    }

    fn commit(&self) -> Result<(), Reason> {
        self.machine.commit()
    }

    fn checkpoint(&self) -> Box<dyn RecordSource> {
        self.machine.checkpoint()
    }

    fn snapshot(&self, id: SnapshotId) -> Box<dyn RecordSource> {
        self.machine.snapshot(id)
    }

    fn begin_restore(&self, id: SnapshotId, disk_session_rows: Option<u64>) -> Box<dyn RecordSink> {
        self.machine.begin_restore(id, disk_session_rows)
    }
}
