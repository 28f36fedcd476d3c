//! Keeps closed-loop clients, the *regulars*, under one lock.
//!
//! A lock costs each of its groups two rounds, however few commands it covers. A regular that is answered sends again
//! just after the next lock was requested, so the regulars of a core would drift into several locks that take turns,
//! and each would wait a round for its turn. Instead the next lock waits for the regulars of the last one.
//!
//! A client that sends a command for each reply would split its pipeline in the same way. So a regular gets the replies of
//! a round together, and what it has sent meanwhile waits for what it sends next.
//!
//! Only timing depends on this. Every wait has a deadline, and a client that pauses between its pipelines never waits.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, Time};

use crate::connection::{ClientPhase, Connection};
use crate::context::Context;

#[derive(Debug, Default)]
pub(super) struct ClosedLoopClients {
    /// The connections that are expected to send another pipeline soon, and until when the core waits for each, so that
    /// one key lock request can cover them all. Some may have closed since.
    next_pipeline_deadlines: BTreeMap<ConnectionId, Time>,
}

impl ClosedLoopClients {
    pub(super) fn is_empty(&self) -> bool {
        self.next_pipeline_deadlines.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.next_pipeline_deadlines.values().copied().min()
    }

    /// Records that a client's pipeline was sent under a shared lock. If the client usually sends again at once, the
    /// next lock is delayed to include its next pipeline, at most until `until`.
    pub(super) fn record_pipeline_sent(&mut self, state: &mut Connection, until: Time) {
        if state.batch.closed_loop.is_closed_loop() {
            state.batch.closed_loop.phase_while_awaited = Some(ClientPhase::Running);
            self.next_pipeline_deadlines.insert(state.id, until);
        }
    }

    /// Records that a connection's commands in flight are answered. If its pipeline has ended too, `deadline` says how
    /// long to wait for its next one. Returns whether the next lock request, which clients share, was waiting for it.
    pub(super) fn record_commands_answered(
        &mut self,
        state: &mut Connection,
        deadline: Option<Time>,
    ) -> bool {
        let was_awaited = state.batch.closed_loop.phase_while_awaited.take().is_some();
        // Do not wait for input from a client that is paused or disconnected.
        match deadline.filter(|_| was_awaited && !state.input.is_paused && !state.is_disconnected) {
            Some(deadline) => {
                state.batch.closed_loop.phase_while_awaited = Some(ClientPhase::AwaitingInput);
                self.next_pipeline_deadlines.insert(state.id, deadline);
            }
            None => self.remove(state.id),
        }
        was_awaited
    }

    pub(super) fn remove(&mut self, connection: ConnectionId) {
        self.next_pipeline_deadlines.remove(&connection);
    }

    /// Stops delaying the next shared lock for clients that missed their deadline, and resumes their connections.
    pub(super) fn stop_awaiting_late_clients(&mut self, cx: &mut Context) {
        let late = self.next_pipeline_deadlines.extract_if(.., |_, until| *until <= cx.now);
        for (connection, _) in late {
            if let Some(state) = cx.connections.get_mut(connection) {
                state.batch.closed_loop.phase_while_awaited = None;
                cx.outbox.runnable.push_back(connection);
            }
        }
    }
}
