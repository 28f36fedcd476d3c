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
        let active = &mut self.postponed_clients.active_client_pause;
        let present = active.filter(|pause| now < pause.until);
        *active = pause.map(|pause| present.map_or(pause, |present| present.merge(pause)));
        let until = active.map_or(now, |pause| pause.until);
        self.outbox.emit(Output::PauseKeyRemoval { until });
        self.retry_postponed_commands();
    }

    /// Resumes the postponed commands if the pause has ended or their retry is due.
    pub(crate) fn resume_postponed_if_due(&mut self) {
        let postponed = &mut self.postponed_clients;
        let is_over = postponed.active_client_pause.take_if(|it| self.now >= it.until).is_some();
        if postponed.retry_at.take_if(|at| *at <= self.now).is_some() || is_over {
            self.retry_postponed_commands();
        }
    }

    /// Schedules all postponed commands to be retried.
    pub(crate) fn retry_postponed_commands(&mut self) {
        for connection in std::mem::take(&mut self.postponed_clients.connections) {
            if let Some(state) = self.connections.get_mut(connection) {
                state.is_next_command_postponed = false;
                self.outbox.runnable.push_back(connection);
            }
        }
    }

    /// Holds the current command back until `retry_postponed_commands`.
    pub(crate) fn postpone_current_command(&mut self, state: &mut Connection) -> Verdict {
        if !state.is_next_command_postponed {
            state.is_next_command_postponed = true;
            self.postponed_clients.connections.push(state.id);
        }
        Verdict::Wait
    }

    /// Holds the current command back for at most [`POSTPONE_INTERVAL`].
    pub(crate) fn postpone_command_briefly(&mut self, state: &mut Connection) -> Verdict {
        self.postponed_clients.retry_at.get_or_insert(self.now + POSTPONE_INTERVAL);
        self.postpone_current_command(state)
    }
}
