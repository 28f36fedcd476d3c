//! Keeps closed-loop clients, the *regulars*, under one lock.
//!
//! A lock costs each of its groups two rounds, however few commands it covers. A regular that is answered comes back just
//! after the next lock has left, so the regulars of a core would drift into several locks that take turns, and each would wait
//! a round for its turn. Instead the next lock waits for the regulars of the last one.
//!
//! A client that sends a command for each reply would split its pipeline in the same way. So a regular gets the replies of
//! a round together, and what it has sent meanwhile waits for what it sends next.
//!
//! Only timing depends on this. Every wait has a deadline, and a client that pauses between its pipelines never waits.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, Time};

use crate::connection::{Connection, Whereabouts};
use crate::context::Context;
use crate::planted::{PlantedBug, is_planted};

#[derive(Debug, Default)]
pub(super) struct Regulars {
    /// The connections whose `Habit::awaited` is set, or that were closed since, each with its deadline.
    awaited: BTreeMap<ConnectionId, Time>,
}

impl Regulars {
    pub(super) fn are_all_back(&self) -> bool {
        self.awaited.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.awaited
            .values()
            .copied()
            .min()
            .filter(|_| !is_planted(PlantedBug::RegularAwaitedForEver))
    }

    /// A connection's commands have left under a lock, and should be answered by `until`.
    pub(super) fn begin_round(&mut self, state: &mut Connection, until: Time) {
        if state.burst.habit.is_closed_loop() {
            state.burst.habit.awaited = Some(Whereabouts::Running);
            self.awaited.insert(state.id, until);
        }
    }

    /// A connection's round has ended. `back_by`: when its client should be back, if the batch has ended too. Returns whether the
    /// round was awaited.
    pub(super) fn end_round(&mut self, state: &mut Connection, back_by: Option<Time>) -> bool {
        let was_awaited = state.burst.habit.awaited.take().is_some();
        // A client whose socket is not read cannot come back.
        match back_by.filter(|_| was_awaited && !state.input.is_paused && !state.is_gone) {
            Some(back_by) => {
                state.burst.habit.awaited = Some(Whereabouts::Away);
                self.awaited.insert(state.id, back_by);
            }
            None => self.forget(state.id),
        }
        was_awaited
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.awaited.remove(&connection);
    }

    /// Stops waiting for the connections that are late, and lets their replies and commands go on.
    pub(super) fn give_up_late(&mut self, cx: &mut Context) {
        for (connection, _) in self.awaited.extract_if(.., |_, until| *until <= cx.now) {
            if let Some(state) = cx.connections.get_mut(connection) {
                state.burst.habit.awaited = None;
                cx.outbox.ready.push_back(connection);
            }
        }
    }
}
