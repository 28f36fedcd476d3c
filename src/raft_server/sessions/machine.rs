//! The session wrapper for in-memory and on-disk state machines.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::Deref;

use super::command::SessionReply;
use super::output::SessionOutput;
use super::table::SessionTable;
use crate::api::disk_machine::{DiskStateMachine, SnapshotId};
use crate::api::machine::{BoxError, MemberChange, Position, StateMachine};
use crate::protocol::session_record::{SESSION_PREFIX, SessionRecord, encode_row};

/// A state machine with sessions. Queries use it as the wrapped machine, and its servers have
/// [`submit_once`](crate::Server::submit_once).
///
/// The wrapped machine does not see a session's own commands or a retry, so its [`Position::index`] has gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sessions<M> {
    machine: M,
    table: SessionTable,
}

/// An on-disk state machine that also stores the session table as key-value rows. A crash must keep or undo the rows
/// together with the commands, and the machine's snapshots must include them.
pub trait SessionStore: DiskStateMachine {
    /// Sets a row, or removes it, as part of the next [`commit`](DiskStateMachine::commit).
    ///
    /// # Errors
    /// Any error stops the server.
    fn set_session_row(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), BoxError>;

    /// Passes the key and the value of each row to `visit`, in any order.
    ///
    /// # Errors
    /// If the rows cannot be read, or `visit` fails.
    fn visit_session_rows(
        &self,
        visit: impl FnMut(&[u8], &[u8]) -> Result<(), BoxError>,
    ) -> Result<(), BoxError>;
}

impl<M: StateMachine> Sessions<M> {
    /// Adds client sessions to an empty in-memory state machine.
    pub fn new(machine: M) -> Self {
        Self { machine, table: SessionTable::default() }
    }
}

impl<D: SessionStore> Sessions<D> {
    /// Wraps a machine on disk, and reads its sessions.
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn open(machine: D) -> Result<Self, BoxError> {
        let mut table = SessionTable::default();
        machine.visit_session_rows(|key, value| {
            table
                .restore_row(key, value)
                .map_err(|error| format!("a session's row is damaged: {error}").into())
        })?;
        table.dirty_rows = Some(BTreeSet::new());
        Ok(Self { machine, table })
    }
}

impl<M: StateMachine + Default> Default for Sessions<M> {
    fn default() -> Self {
        Self::new(M::default())
    }
}

impl<M> Deref for Sessions<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.machine
    }
}

impl<M: StateMachine<Output: SessionOutput>> StateMachine for Sessions<M> {
    type Output = SessionReply<M::Output>;

    fn apply(&mut self, command: &[u8], position: Position) -> Self::Output {
        let Ok(reply) = self
            .table
            .apply(command, position, |it| Ok::<_, Infallible>(self.machine.apply(it, position)));
        reply
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        let (keys, table): (Vec<_>, _) = (self.table.keys().collect(), self.table.clone());
        let rows = keys.into_iter().filter_map(move |key| {
            let (key, value) = table.encode_row(key);
            Some(encode_row(&key, &value?))
        });
        let escape = |record: Vec<u8>| {
            if record.starts_with(SESSION_PREFIX) { encode_row(&[], &record) } else { record }
        };
        rows.chain(self.machine.snapshot().map(escape))
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        match SessionRecord::decode(record) {
            SessionRecord::Row { key, value } => Ok(self.table.restore_row(key, value)?),
            SessionRecord::Own(record) => self.machine.restore(record),
        }
    }

    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError> {
        self.machine.check_members(change)
    }

    fn members_changed(&mut self, change: &MemberChange) {
        self.machine.members_changed(change);
    }

    fn session_table_rows(&self) -> u64 {
        self.table.row_count()
    }
}

impl<D: SessionStore<Output: SessionOutput>> DiskStateMachine for Sessions<D> {
    type Output = SessionReply<D::Output>;
    type Reader = D::Reader;
    type Writer = D::Writer;

    fn applied(&self) -> Result<u64, BoxError> {
        if self.table.dirty_rows.is_none() {
            return Err("wrap a machine on disk by Sessions::open, not Sessions::new".into());
        }
        self.machine.applied()
    }

    fn apply(&mut self, command: &[u8], position: Position) -> Result<Self::Output, BoxError> {
        self.table.apply(command, position, |it| self.machine.apply(it, position))
    }

    fn commit(&mut self, applied: u64) -> Result<(), BoxError> {
        for key in self.table.dirty_rows.as_mut().map_or_default(std::mem::take) {
            let (key, value) = self.table.encode_row(key);
            self.machine.set_session_row(&key, value.as_deref())?;
        }
        self.machine.commit(applied)
    }

    fn sync(&mut self) -> impl Future<Output = Result<(), BoxError>> + 'static {
        self.machine.sync()
    }

    fn take_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<D::Reader, BoxError>> + 'static {
        self.machine.take_snapshot(id)
    }

    fn receive_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<D::Writer, BoxError>> + 'static {
        self.machine.receive_snapshot(id)
    }

    fn load_snapshot(
        &mut self,
        id: SnapshotId,
        writer: D::Writer,
        applied: u64,
    ) -> impl Future<Output = Result<Self, BoxError>> + 'static {
        let loading = self.machine.load_snapshot(id, writer, applied);
        async { Self::open(loading.await?) }
    }

    fn drop_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<(), BoxError>> + 'static {
        self.machine.drop_snapshot(id)
    }

    fn snapshot_bytes(&self) -> Option<u64> {
        self.machine.snapshot_bytes()
    }

    fn check_members(&self, change: &MemberChange) -> Result<(), BoxError> {
        self.machine.check_members(change)
    }

    fn members_changed(&mut self, change: &MemberChange) -> Result<(), BoxError> {
        self.machine.members_changed(change)
    }

    fn session_table_rows(&self) -> Option<u64> {
        Some(self.table.row_count())
    }

    fn restore_session_table_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), BoxError> {
        Ok(self.table.restore_row(key, value)?)
    }
}
