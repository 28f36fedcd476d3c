//! The sessions of a group, and their outputs.
//!
//! The table is replicated state: its constants are part of the format, and it knows only the log's time.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use sunstar_base::Micros;

use super::command::{
    Command, PENDING_MAX, PREFIX, RequestId, Session, SessionError, SessionReply,
};
use super::output::SessionOutput;
use crate::api::machine::Position;
use crate::protocol::codec::{Malformed, Reader};

/// The cost of all rows, past which the sessions that were idle longest expire early.
const BYTES_MAX: usize = 64 << 20;
/// The cost of a row besides its output.
const ROW_BYTES: usize = 128;

/// Names a stored row: a session, or one of its outputs.
pub(super) type Key = (Session, Option<u64>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Table {
    sessions: BTreeMap<Session, State>,
    outputs: BTreeMap<(Session, u64), Rc<[u8]>>,
    by_expiry: BTreeSet<(u64, Session)>,
    by_use: BTreeSet<(u64, Session)>,
    bytes: usize,
    /// For a machine on disk: the rows that have changed since its last commit.
    pub changed: Option<BTreeSet<Key>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    timeout: Micros,
    /// The log's time of the last request.
    used_at: u64,
    /// No request before this sequence number runs, and none has its output here.
    oldest: u64,
}

impl Table {
    /// Executes a command. `run` passes one on to the wrapped machine.
    pub(super) fn apply<O: SessionOutput, E>(
        &mut self,
        command: &[u8],
        Position { index, time }: Position,
        run: impl FnOnce(&[u8]) -> Result<O, E>,
    ) -> Result<SessionReply<O>, E> {
        while let Some(&(_, session)) = self.by_expiry.first().filter(|(at, _)| *at < time.0) {
            self.close(session);
        }
        let Some(body) = command.strip_prefix(PREFIX) else {
            return run(command).map(SessionReply::Output);
        };
        let reply = match Command::decode(body) {
            Ok(Command::Open(timeout)) => {
                // A group that was salvaged gives the indices of its lost commands again, but at later times.
                let session = Session::from(u128::from(time.0) | u128::from(index) << 64);
                self.set_state(session, Some(State { timeout, used_at: time.0, oldest: 0 }));
                SessionReply::Opened(session)
            }
            Ok(Command::Run(request, command)) => match self.look_up(request, time.0) {
                Ok(Some(output)) => SessionReply::Output(output),
                Ok(None) => {
                    let output = run(command)?;
                    self.set_output(
                        (request.session, request.sequence),
                        Some(output.encode().into()),
                    );
                    self.close_if_greedy(request.session);
                    SessionReply::Output(output)
                }
                Err(error) => SessionReply::Refused(error),
            },
            Ok(Command::Close(session)) => {
                self.close(session);
                SessionReply::Closed
            }
            Err(_) => SessionReply::Refused(SessionError::Unreadable),
        };
        while let Some(&(_, session)) = self.by_use.first().filter(|_| self.bytes > BYTES_MAX) {
            self.close(session);
        }
        Ok(reply)
    }

    /// Renews a request's session. Returns its output if it has run.
    fn look_up<O: SessionOutput>(
        &mut self,
        request: RequestId,
        used_at: u64,
    ) -> Result<Option<O>, SessionError> {
        let RequestId { session, sequence, oldest } = request;
        let state = *self.sessions.get(&session).ok_or(SessionError::Expired)?;
        let oldest = oldest.max(state.oldest);
        self.set_state(session, Some(State { used_at, oldest, ..state }));
        self.forget_outputs(session, |it| it < oldest);
        if sequence.checked_sub(oldest).ok_or(SessionError::Forgotten)? >= PENDING_MAX {
            return Err(SessionError::TooFarAhead);
        }
        self.outputs
            .get(&(session, sequence))
            .map(|bytes| O::decode(bytes).ok_or(SessionError::Unreadable))
            .transpose()
    }

    /// A session that holds half of a full table expires before the others do.
    fn close_if_greedy(&mut self, session: Session) {
        let outputs = || self.outputs.range((session, 0)..=(session, u64::MAX));
        if self.bytes > BYTES_MAX
            && outputs().map(|(_, output)| output.len()).sum::<usize>() > BYTES_MAX / 2
        {
            self.close(session);
        }
    }

    fn close(&mut self, session: Session) {
        self.forget_outputs(session, |_| true);
        self.set_state(session, None);
    }

    /// Forgets a session's first outputs, as long as their sequence numbers are `is_old`.
    fn forget_outputs(&mut self, session: Session, is_old: impl Fn(u64) -> bool) {
        while let Some((&key, _)) = self.outputs.range((session, 0)..=(session, u64::MAX)).next()
            && is_old(key.1)
        {
            self.set_output(key, None);
        }
    }

    fn set_state(&mut self, session: Session, state: Option<State>) {
        let expiry = |state: State| (state.used_at.saturating_add(state.timeout.0), session);
        if let Some(old) = self.sessions.remove(&session) {
            self.by_expiry.remove(&expiry(old));
            self.by_use.remove(&(old.used_at, session));
            self.bytes -= ROW_BYTES;
        }
        if let Some(new) = state {
            self.sessions.insert(session, new);
            self.by_expiry.insert(expiry(new));
            self.by_use.insert((new.used_at, session));
            self.bytes += ROW_BYTES;
        }
        self.note_changed((session, None));
    }

    fn set_output(&mut self, key: (Session, u64), output: Option<Rc<[u8]>>) {
        self.bytes -= self.outputs.remove(&key).map_or(0, |old| ROW_BYTES + old.len());
        if let Some(new) = output {
            self.bytes += ROW_BYTES + new.len();
            self.outputs.insert(key, new);
        }
        self.note_changed((key.0, Some(key.1)));
    }

    fn note_changed(&mut self, key: Key) {
        if let Some(changed) = &mut self.changed {
            changed.insert(key);
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let outputs = self.outputs.keys().map(|&(session, sequence)| (session, Some(sequence)));
        self.sessions.keys().map(|&session| (session, None)).chain(outputs)
    }

    /// A row's key and value as bytes. A row that is gone has no value.
    pub(super) fn row(&self, (session, sequence): Key) -> (Vec<u8>, Option<Vec<u8>>) {
        let mut key = session.to_bytes().to_vec();
        let value = if let Some(sequence) = sequence {
            key.extend(sequence.to_le_bytes());
            self.outputs.get(&(session, sequence)).map(|output| output.to_vec())
        } else {
            self.sessions
                .get(&session)
                .map(|it| [it.timeout.0, it.used_at, it.oldest].map(u64::to_le_bytes).concat())
        };
        (key, value)
    }

    /// Adds a row, in any order.
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), Malformed> {
        let (mut key, mut value) = (Reader(key), Reader(value));
        let session = Session::decode(&mut key)?;
        if key.is_empty() {
            let state = State {
                timeout: Micros(value.u64()?),
                used_at: value.u64()?,
                oldest: value.u64()?,
            };
            self.set_state(session, Some(state));
        } else {
            self.set_output((session, key.u64()?), Some(value.0.into()));
        }
        Ok(())
    }
}
