//! A type-erased state machine, so that one host can hold several kinds.
//!
//! The protocol never awaits snapshot record sources and sinks; it passes them to background jobs.

use std::pin::Pin;

use super::output::OutputSender;
use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::api::machine::{BoxError, MemberChange, Position};

pub(crate) trait Machine {
    /// Returns how many commands an on-disk machine has applied, and so skips on replay. `None` for an in-memory machine.
    fn stored(&self) -> Option<u64>;
    /// Returns the number of rows in the session table, if this is an on-disk machine with sessions.
    fn disk_session_rows(&self) -> Option<u64>;
    /// Returns the size of a snapshot, if this is an on-disk machine that knows it.
    fn disk_snapshot_bytes(&self) -> Option<u64> {
        None
    }
    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputSender>,
    ) -> Result<(), Reason>;
    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError>;
    /// Notifies the machine of a membership change that follows the first `commands` commands.
    fn members_changed(&self, change: &MemberChange, commands: u64) -> Result<(), Reason>;
    /// Ends a batch of commands and membership changes. Queries and snapshots run only between batches.
    fn commit(&self) -> Result<(), Reason>;
    /// Returns the snapshot records that the host must store before it trims the log.
    fn checkpoint(&self) -> Box<dyn RecordSource>;
    /// Returns a source of snapshot records for the whole state.
    fn snapshot(&self, id: SnapshotId) -> Box<dyn RecordSource>;
    /// Begins to restore a snapshot, whose header has `disk_session_rows`.
    fn begin_restore(&self, id: SnapshotId, disk_session_rows: Option<u64>) -> Box<dyn RecordSink>;
}

pub(crate) trait RecordSource {
    /// Returns the next record. Not called again after `None` or an error.
    fn read(&mut self) -> MaybeAsync<'_, Option<Vec<u8>>>;
    /// Releases the snapshot, even if it was only partly read.
    fn close(&mut self) -> MaybeAsync<'_, ()> {
        MaybeAsync::Done(Ok(()))
    }
}

/// Rebuilds a state machine's state from the records of a snapshot.
pub(crate) trait RecordSink {
    fn write<'a>(&'a mut self, record: &'a [u8]) -> MaybeAsync<'a, ()>;
    /// Finishes restoring a snapshot that covers `commands` commands. An on-disk state machine switches to it now.
    fn finish(&mut self, commands: u64) -> MaybeAsync<'_, ()>;
    /// Frees the snapshot, whether or not it was finished.
    fn close(&mut self) -> MaybeAsync<'_, ()> {
        MaybeAsync::Done(Ok(()))
    }
    /// Replaces an in-memory state with the restored one. Called once the snapshot is durable.
    fn install(self: Box<Self>);
}

/// A result that is either ready or a future, so that in-memory machines allocate no future per record.
pub(crate) enum MaybeAsync<'a, T> {
    Done(Result<T, Reason>),
    Pending(Pin<Box<dyn Future<Output = Result<T, Reason>> + 'a>>),
}

impl<I: Iterator<Item = Vec<u8>>> RecordSource for I {
    fn read(&mut self) -> MaybeAsync<'_, Option<Vec<u8>>> {
        MaybeAsync::Done(Ok(self.next()))
    }
}
