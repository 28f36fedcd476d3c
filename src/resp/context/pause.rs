//! Postpones commands, for `CLIENT PAUSE` or until a prerequisite is available.

use sunstar_base::Micros;

use super::messages::Pause;
use super::output::Output;
use super::state::Context;
use crate::connection::Connection;
use crate::protocol::Verdict;

/// The retry interval for commands that wait for current ACL users, the login throttle or a group.
const POSTPONE_INTERVAL: Micros = Micros::from_millis(50);

impl Context {
    /// Begins a `CLIENT PAUSE`, combined with any that is in force, or ends it with `None`.
    pub(crate) fn set_pause(&mut self, pause: Option<Pause>) {
        let now = self.now;
        let present = self.postponed.pause.filter(|pause| now < pause.until);
        self.postponed.pause =
            pause.map(|pause| present.map_or(pause, |present| present.merge(pause)));
        let until = self.postponed.pause.map_or(now, |pause| pause.until);
        self.outbox.emit(Output::PauseKeyRemoval { until });
        self.retry_postponed_commands();
    }

    /// Resumes the postponed commands if the pause has ended or their retry is due.
    pub(crate) fn maybe_resume(&mut self) {
        let is_over = self.postponed.pause.take_if(|pause| self.now >= pause.until).is_some();
        if self.postponed.retry_at.take_if(|at| *at <= self.now).is_some() || is_over {
            self.retry_postponed_commands();
        }
    }

    /// Schedules all postponed commands to be retried.
    pub(crate) fn retry_postponed_commands(&mut self) {
        for connection in std::mem::take(&mut self.postponed.connections) {
            if let Some(state) = self.connections.get_mut(connection) {
                state.is_postponed = false;
                self.outbox.runnable.push_back(connection);
            }
        }
    }

    /// Holds the current command back until `retry_postponed_commands`.
    pub(crate) fn postpone(&mut self, state: &mut Connection) -> Verdict {
        if !state.is_postponed {
            state.is_postponed = true;
            self.postponed.connections.push(state.id);
        }
        Verdict::Wait
    }

    /// Holds the current command back for at most [`POSTPONE_INTERVAL`].
    pub(crate) fn postpone_briefly(&mut self, state: &mut Connection) -> Verdict {
        self.postponed.retry_at.get_or_insert(self.now + POSTPONE_INTERVAL);
        self.postpone(state)
    }
}
