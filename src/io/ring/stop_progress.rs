//! How far a core is with stopping; `stopping.rs` takes the steps.

use sunstar_base::Time;

use super::role::Role;

/// How far a core is with stopping.
#[derive(Debug, Default)]
pub(super) struct StopProgress {
    /// When a client was last heard or answered, or the core last could not have heard one.
    pub(super) heard: Time,
    /// When the last turn began.
    pub(super) turned: Time,
    /// When the core began to hand over the groups that it leads.
    pub(super) handover_began_at: Option<Time>,
    /// When the core stopped accepting connections.
    pub(super) stopped_accepting_at: Option<Time>,
    /// When the core stopped reading clients' requests.
    pub(super) stopped_reading_at: Option<Time>,
    /// This core counts itself in `Node::quiescent_cores`, because it owes no answer.
    pub(super) reported_drained: bool,
    /// No core of the node owes an answer.
    pub(super) is_over: bool,
}

impl StopProgress {
    /// Whether the input of a socket with `role` is still consumed. At the end not even other nodes
    /// are heard: the core would have to wait for their entries to be written.
    pub(super) const fn hears(&self, role: Role) -> bool {
        match role {
            Role::Client | Role::Resp => self.stopped_reading_at.is_none(),
            Role::LinkIn(_) => !self.is_over,
            _ => true,
        }
    }

    /// Notes that a socket with `role` has sent something, or was sent a reply.
    pub(super) const fn heard(&mut self, role: Role, now: Time) {
        if matches!(role, Role::Client | Role::Resp) {
            self.heard = now;
        }
    }
}
