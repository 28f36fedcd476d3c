//! The traits to implement for a state machine that stores its state on disk.

use std::fmt;
use std::ops::Deref;

use super::machine::{BoxError, MemberChange, Position, Replicated, Sealed};

/// A state machine that stores its own state, as in an embedded database. The host then stores only the log.
///
/// The rules of [`StateMachine`](crate::StateMachine) hold: `apply` is deterministic, and all methods run on the host's
/// thread. The futures are polled there too, while further commands are applied. So they own what they need, and leave
/// long work to another thread, as by [`unblock`](crate::unblock). They have no tokio context.
///
/// Snapshots only carry the state to another member or into an export. None has to survive a restart, so remove what is
/// left of them when you open the machine.
///
/// The server syncs after each `log_bytes` of log, or three election timeouts without a command. It takes a snapshot only
/// for an export, or for a member that the trailing log cannot serve.
///
/// A machine with more commands than its group stops once it reaches a majority. Until then, only `read_stale` and a
/// salvage export see its data.
pub trait DiskStateMachine: Sized + 'static {
    /// What a command returns to the caller that submitted it.
    type Output: 'static;
    /// The reader for a snapshot of this state machine.
    type Reader: RecordReader;
    /// Stores a snapshot that is received from another member.
    type Writer: RecordWriter;

    /// The number that was last given to [`commit`](Self::commit) or [`load_snapshot`](Self::load_snapshot) and has
    /// survived, or 0 for a new machine. The server asks at its start, and applies only the commands after it.
    ///
    /// # Errors
    /// If the state cannot be read. The server then does not start.
    fn applied(&self) -> Result<u64, BoxError>;

    /// Executes a command. It sees the commands before it, whether or not they are committed.
    ///
    /// # Errors
    /// Only for a failure of this member, which stops its server without a commit. Answer a bad command in the output.
    fn apply(&mut self, command: &[u8], position: Position) -> Result<Self::Output, BoxError>;

    /// Makes the commands since the last commit visible to queries, and stores `applied` atomically with them. It is
    /// the [`Position::index`] of the last one. A crash may undo commits, back to the last [`sync`](Self::sync).
    ///
    /// # Errors
    /// Any error stops the server.
    fn commit(&mut self, applied: u64) -> Result<(), BoxError>;

    /// Makes the commits so far durable, so that the server can trim its log. An error stops the server.
    fn sync(&mut self) -> impl Future<Output = Result<(), BoxError>> + 'static;

    /// Takes a snapshot of the last commit. Freeze its contents before you return, because commands keep being applied.
    /// After an error the server retries later.
    fn take_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<Self::Reader, BoxError>> + 'static;

    /// Prepares to store another member's snapshot beside the current state. After an error the server retries later.
    fn receive_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<Self::Writer, BoxError>> + 'static;

    /// Atomically and durably replaces the stored state by a received snapshot, which includes `applied` commands.
    /// Returns the new state machine. Until then, `self` gets queries but no commands. An error stops the server.
    fn load_snapshot(
        &mut self,
        id: SnapshotId,
        writer: Self::Writer,
        applied: u64,
    ) -> impl Future<Output = Result<Self, BoxError>> + 'static;

    /// Frees what is left of a snapshot, after its reader or writer is gone. The server calls this once for each ID,
    /// however the snapshot ended, unless the host fails first. An error is logged.
    ///
    /// A server that stops waits an election timeout for the futures of its snapshots, except that of `load_snapshot`.
    /// Then it drops them, and may leave out this call.
    fn drop_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<(), BoxError>> + 'static;

    /// Returns about how large a snapshot would be, if that is cheap to tell: the server asks at every heartbeat.
    /// A member that has missed more than this then gets a snapshot instead of the commands.
    fn snapshot_bytes(&self) -> Option<u64> {
        None
    }

    /// As [`StateMachine::check_members`](crate::StateMachine::check_members).
    ///
    /// # Errors
    /// Why the change must not happen.
    fn check_members(&self, _change: &MemberChange) -> Result<(), BoxError> {
        Ok(())
    }

    /// As [`StateMachine::members_changed`](crate::StateMachine::members_changed). After a restart or a snapshot, the
    /// changes that follow the last applied command may come again: compare [`MemberChange::version`].
    ///
    /// # Errors
    /// As for [`apply`](Self::apply).
    fn members_changed(&mut self, _change: &MemberChange) -> Result<(), BoxError> {
        Ok(())
    }

    /// The number of rows in the session table, if there is one. Only `Sessions` implements it.
    #[doc(hidden)]
    fn session_table_rows(&self) -> Option<u64> {
        None
    }

    /// Adds a row from an in-memory machine's snapshot to the next commit. Only `Sessions` implements it.
    #[doc(hidden)]
    fn restore_session_table_row(&mut self, _key: &[u8], _value: &[u8]) -> Result<(), BoxError> {
        Err("it has no session table: wrap it by Sessions::open".into())
    }
}

/// Reads the records of a snapshot.
pub trait RecordReader: 'static {
    /// Returns the next record, of any size, or `None` after the last.
    fn read(&mut self) -> impl Future<Output = Result<Option<Vec<u8>>, BoxError>>;
}

/// Takes the records of a snapshot, whole and in the order in which they were read.
pub trait RecordWriter: 'static {
    /// Stores the next record. It need not be durable yet.
    fn write(&mut self, record: &[u8]) -> impl Future<Output = Result<(), BoxError>>;
}

/// Names one snapshot of a [`DiskStateMachine`]. It is random, and prints as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId(u64);

impl From<u64> for SnapshotId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The wrapper in which a server holds a [`DiskStateMachine`]. Dereferences to the state machine, for queries.
#[derive(Debug)]
pub struct OnDisk<D>(pub(crate) D);

impl<D> Deref for OnDisk<D> {
    type Target = D;

    fn deref(&self) -> &D {
        &self.0
    }
}

impl<D: DiskStateMachine> Sealed for OnDisk<D> {}

impl<D: DiskStateMachine> Replicated for OnDisk<D> {
    type Output = D::Output;
}
