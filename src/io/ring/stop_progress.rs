//! A core's shutdown state. `stopping.rs` advances it.

use sunstar_base::Time;

use super::role::Role;

#[derive(Debug, Default)]
pub(super) struct StopProgress {
    /// The time of the last client request, reply or event-loop stall. Shutdown waits for a quiet period after it.
    pub(super) last_activity: Time,
    /// When the last event-loop turn began.
    pub(super) last_turn_at: Time,
    /// When the core began to hand over the groups that it leads.
    pub(super) handover_began_at: Option<Time>,
    pub(super) stopped_accepting_at: Option<Time>,
    pub(super) stopped_reading_at: Option<Time>,
    /// Whether this core is counted in `StateSharedByCores::drained_core_count` as having no pending replies.
    pub(super) reported_drained: bool,
    /// Whether no core of the node has pending replies.
    pub(super) all_drained: bool,
}

impl StopProgress {
    /// Whether input from a socket with `role` is still processed during shutdown. The final phase ignores peers too,
    /// because new log entries would delay the exit.
    pub(super) const fn accepts_input(&self, role: Role) -> bool {
        match role {
            Role::Client | Role::Resp => self.stopped_reading_at.is_none(),
            Role::LinkIn(_) => !self.all_drained,
            _ => true,
        }
    }

    /// Records a request or reply on a socket, if `role` is a client's.
    pub(super) const fn record_activity(&mut self, role: Role, now: Time) {
        if matches!(role, Role::Client | Role::Resp) {
            self.last_activity = now;
        }
    }
}
