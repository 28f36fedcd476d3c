//! A user's state machine without its type, so that one host can hold several kinds.
//!
//! The protocol only passes sources and sinks on to its jobs, which wait for them.

use std::pin::Pin;

use super::output::OutputDone;
use crate::api::disk_machine::SnapshotId;
use crate::api::error::Reason;
use crate::api::machine::{BoxError, MemberChange, Position};

pub(crate) trait Machine {
    /// The commands in a machine that stores its own state, which skips them when they are applied again. `None` for a
    /// machine in memory.
    fn stored(&self) -> Option<u64>;
    fn apply(
        &self,
        command: &[u8],
        position: Position,
        done: Option<OutputDone>,
    ) -> Result<(), Reason>;
    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError>;
    /// Shows a change that follows so many commands.
    fn members_changed(&self, change: &MemberChange, commands: u64) -> Result<(), Reason>;
    /// Ends a run of commands and changes. Queries and snapshots come only after it.
    fn commit(&self) -> Result<(), Reason>;
    /// The records that the host must store before it frees the log.
    fn checkpoint(&self) -> Box<dyn Source>;
    /// The records of the whole state.
    fn snapshot(&self, id: SnapshotId) -> Box<dyn Source>;
    fn begin_restore(&self, id: SnapshotId) -> Box<dyn Sink>;
}

/// Gives the records of a snapshot.
pub(crate) trait Source {
    /// Not called again after `None` or an error.
    fn read(&mut self) -> Step<'_, Option<Vec<u8>>>;
    /// Frees the snapshot, however far it was read.
    fn close(&mut self) -> Step<'_, ()>;
}

/// Makes a new state from the records of a snapshot.
pub(crate) trait Sink {
    fn write<'a>(&'a mut self, record: &'a [u8]) -> Step<'a, ()>;
    /// The records are complete, and hold so many commands. A state on disk is replaced now.
    fn finish(&mut self, commands: u64) -> Step<'_, ()>;
    /// Frees the snapshot, whether or not it was finished.
    fn close(&mut self) -> Step<'_, ()>;
    /// The snapshot is durable. A state in memory is replaced now.
    fn install(self: Box<Self>);
}

/// A result that may have to be waited for. A machine in memory is spared a future for each record.
pub(crate) enum Step<'a, T> {
    Done(Result<T, Reason>),
    Pending(Pin<Box<dyn Future<Output = Result<T, Reason>> + 'a>>),
}

impl<I: Iterator<Item = Vec<u8>>> Source for I {
    fn read(&mut self) -> Step<'_, Option<Vec<u8>>> {
        Step::Done(Ok(self.next()))
    }

    fn close(&mut self) -> Step<'_, ()> {
        Step::Done(Ok(()))
    }
}
