//! A group's client sessions, and the command outputs that they cache for retries.
//!
//! The table is replicated state: its constants are part of the format, and its only clock is the entries' timestamps.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use sunstar_base::Micros;

use super::command::{
    Command, PENDING_REQUESTS_MAX, RequestId, Session, SessionError, SessionReply,
};
use super::output::SessionOutput;
use crate::api::machine::Position;
use crate::protocol::codec::{Malformed, Reader};
use crate::protocol::session_record::SESSION_PREFIX;

/// The table's size limit, beyond which the least recently used sessions are evicted.
const TABLE_BYTES_MAX: usize = 64 << 20;
/// The bytes that each row counts towards the session table's size limit, beyond its cached output.
const ROW_OVERHEAD: usize = 128;

/// Names a stored row: a session, or one of its outputs.
pub(super) type RowKey = (Session, Option<u64>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionTable {
    sessions: BTreeMap<Session, SessionState>,
    cached_outputs: BTreeMap<(Session, u64), Rc<[u8]>>,
    by_expiry: BTreeSet<(u64, Session)>,
    by_last_use: BTreeSet<(u64, Session)>,
    bytes: usize,
    /// For a machine on disk: the rows that have changed since its last commit.
    pub dirty_rows: Option<BTreeSet<RowKey>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SessionState {
    timeout: Micros,
    /// The log time of the session's last request.
    used_at: u64,
    /// The lowest sequence number still accepted. Outputs of earlier requests are discarded.
    oldest_pending: u64,
}

impl SessionTable {
    /// Executes a command, calling `run` for commands that the wrapped state machine must execute.
    pub(super) fn apply<O: SessionOutput, E>(
        &mut self,
        command: &[u8],
        Position { index, time }: Position,
        run: impl FnOnce(&[u8]) -> Result<O, E>,
    ) -> Result<SessionReply<O>, E> {
        while let Some(&(_, session)) = self.by_expiry.first().filter(|(at, _)| *at < time.0) {
            self.close(session);
        }
        let Some(body) = command.strip_prefix(SESSION_PREFIX) else {
            return run(command).map(SessionReply::Output);
        };
        let reply = match Command::decode(body) {
            Ok(Command::Open(timeout)) => {
                // Include the time in the session ID: a group rebuilt after losing its majority reuses lost commands'
                // indices.
                let session = Session::from(u128::from(time.0) | u128::from(index) << 64);
                let state = SessionState { timeout, used_at: time.0, oldest_pending: 0 };
                self.set_state(session, Some(state));
                SessionReply::Opened(session)
            }
            Ok(Command::Run(request, command)) => {
                match self.renew_and_get_output(request, time.0) {
                    Ok(Some(output)) => SessionReply::Output(output),
                    Ok(None) => {
                        let output = run(command)?;
                        let key = (request.session, request.sequence);
                        self.set_output(key, Some(output.encode().into()));
                        self.evict_if_oversized(request.session);
                        SessionReply::Output(output)
                    }
                    Err(error) => SessionReply::Refused(error),
                }
            }
            Ok(Command::Close(session)) => {
                self.close(session);
                SessionReply::Closed
            }
            Err(_) => SessionReply::Refused(SessionError::Unreadable),
        };
        while let Some(&(_, session)) =
            self.by_last_use.first().filter(|_| self.bytes > TABLE_BYTES_MAX)
        {
            self.close(session);
        }
        Ok(reply)
    }

    /// Renews a request's session. Returns the cached output if the request was already executed.
    fn renew_and_get_output<O: SessionOutput>(
        &mut self,
        request: RequestId,
        used_at: u64,
    ) -> Result<Option<O>, SessionError> {
        let RequestId { session, sequence, oldest_pending } = request;
        let state = *self.sessions.get(&session).ok_or(SessionError::Expired)?;
        let oldest_pending = oldest_pending.max(state.oldest_pending);
        self.set_state(session, Some(SessionState { used_at, oldest_pending, ..state }));
        self.forget_outputs(session, |it| it < oldest_pending);
        let ahead = sequence.checked_sub(oldest_pending).ok_or(SessionError::Forgotten)?;
        if ahead >= PENDING_REQUESTS_MAX {
            return Err(SessionError::TooFarAhead);
        }
        let output = self.cached_outputs.get(&(session, sequence));
        output.map(|bytes| O::decode(bytes).ok_or(SessionError::Unreadable)).transpose()
    }

    /// Evicts `session` if the table is full and the session alone uses more than half of it.
    fn evict_if_oversized(&mut self, session: Session) {
        let outputs = || self.cached_outputs.range((session, 0)..=(session, u64::MAX));
        let output_bytes = || outputs().map(|(_, output)| output.len()).sum::<usize>();
        if self.bytes > TABLE_BYTES_MAX && output_bytes() > TABLE_BYTES_MAX / 2 {
            self.close(session);
        }
    }

    fn close(&mut self, session: Session) {
        self.forget_outputs(session, |_| true);
        self.set_state(session, None);
    }

    /// Discards a session's oldest cached outputs while `is_old` accepts their sequence numbers.
    fn forget_outputs(&mut self, session: Session, is_old: impl Fn(u64) -> bool) {
        while let Some((&key, _)) =
            self.cached_outputs.range((session, 0)..=(session, u64::MAX)).next()
            && is_old(key.1)
        {
            self.set_output(key, None);
        }
    }

    fn set_state(&mut self, session: Session, state: Option<SessionState>) {
        let expiry = |state: SessionState| (state.used_at.saturating_add(state.timeout.0), session);
        if let Some(old) = self.sessions.remove(&session) {
            self.by_expiry.remove(&expiry(old));
            self.by_last_use.remove(&(old.used_at, session));
            self.bytes -= ROW_OVERHEAD;
        }
        if let Some(new) = state {
            self.sessions.insert(session, new);
            self.by_expiry.insert(expiry(new));
            self.by_last_use.insert((new.used_at, session));
            self.bytes += ROW_OVERHEAD;
        }
        self.mark_changed((session, None));
    }

    fn set_output(&mut self, key: (Session, u64), output: Option<Rc<[u8]>>) {
        self.bytes -= self.cached_outputs.remove(&key).map_or(0, |old| ROW_OVERHEAD + old.len());
        if let Some(new) = output {
            self.bytes += ROW_OVERHEAD + new.len();
            self.cached_outputs.insert(key, new);
        }
        self.mark_changed((key.0, Some(key.1)));
    }

    fn mark_changed(&mut self, key: RowKey) {
        if let Some(changed) = &mut self.dirty_rows {
            changed.insert(key);
        }
    }

    pub(super) fn row_count(&self) -> u64 {
        (self.sessions.len() + self.cached_outputs.len()) as u64
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = RowKey> {
        let outputs =
            self.cached_outputs.keys().map(|&(session, sequence)| (session, Some(sequence)));
        self.sessions.keys().map(|&session| (session, None)).chain(outputs)
    }

    /// Encodes the key and value of a session table row. A deleted row has no value.
    pub(super) fn encode_row(&self, (session, sequence): RowKey) -> (Vec<u8>, Option<Vec<u8>>) {
        let mut key = session.to_bytes().to_vec();
        let value = if let Some(sequence) = sequence {
            key.extend(sequence.to_le_bytes());
            self.cached_outputs.get(&(session, sequence)).map(|output| output.to_vec())
        } else {
            self.sessions.get(&session).map(|it| {
                [it.timeout.0, it.used_at, it.oldest_pending].map(u64::to_le_bytes).concat()
            })
        };
        (key, value)
    }

    /// Restores a stored row of the session table. Rows may be restored in any order.
    pub(super) fn restore_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Malformed> {
        let (mut key, mut value) = (Reader(key), Reader(value));
        let session = Session::decode(&mut key)?;
        if key.is_empty() {
            let (timeout, used_at) = (Micros(value.u64()?), value.u64()?);
            let state = SessionState { timeout, used_at, oldest_pending: value.u64()? };
            self.set_state(session, Some(state));
        } else {
            self.set_output((session, key.u64()?), Some(value.0.into()));
        }
        Ok(())
    }
}
