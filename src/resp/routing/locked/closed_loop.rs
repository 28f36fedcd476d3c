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
use crate::planted::{PlantedBug, is_planted};

#[derive(Debug, Default)]
pub(super) struct ClosedLoopClients {
    /// The connections whose next pipelines the core awaits before it requests key locks, each with its deadline. Some
    /// may have closed since.
    deadlines: BTreeMap<ConnectionId, Time>,
}

impl ClosedLoopClients {
    pub(super) fn is_empty(&self) -> bool {
        self.deadlines.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let earliest = self.deadlines.values().copied().min();
        earliest.filter(|_| !is_planted(PlantedBug::RegularAwaitedForEver))
    }

    /// Records that a pipeline was sent under key locks, so that the next lock can wait for its client until `until`.
    pub(super) fn begin_round(&mut self, state: &mut Connection, until: Time) {
        if state.batch.pacing.is_closed_loop() {
            state.batch.pacing.awaited_phase = Some(ClientPhase::Running);
            self.deadlines.insert(state.id, until);
        }
    }

    /// Records that a connection's sent commands are answered. `deadline`: when its next input is due, if its pipeline
    /// has ended too. Returns whether the core was delaying its next key lock request for these commands.
    pub(super) fn end_round(&mut self, state: &mut Connection, deadline: Option<Time>) -> bool {
        let was_awaited = state.batch.pacing.awaited_phase.take().is_some();
        // Do not wait for input from a client that is paused or disconnected.
        match deadline.filter(|_| was_awaited && !state.input.is_paused && !state.is_closed) {
            Some(deadline) => {
                state.batch.pacing.awaited_phase = Some(ClientPhase::AwaitingInput);
                self.deadlines.insert(state.id, deadline);
            }
            None => self.remove(state.id),
        }
        was_awaited
    }

    pub(super) fn remove(&mut self, connection: ConnectionId) {
        self.deadlines.remove(&connection);
    }

    /// Stops waiting for overdue connections, and resumes their replies and commands.
    pub(super) fn expire_overdue(&mut self, cx: &mut Context) {
        for (connection, _) in self.deadlines.extract_if(.., |_, until| *until <= cx.now) {
            if let Some(state) = cx.connections.get_mut(connection) {
                state.batch.pacing.awaited_phase = None;
                cx.outbox.runnable.push_back(connection);
            }
        }
    }
}
