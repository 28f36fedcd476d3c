//! How far a core is with stopping; `stopping.rs` takes the steps.

use sunstar_base::Time;

use super::role::Role;

/// How far a core is with stopping.
#[derive(Debug, Default)]
pub(super) struct Parting {
    /// When a client was last heard or answered, or could last not be heard.
    pub(super) heard: Time,
    /// When the last turn began.
    pub(super) turned: Time,
    /// What is led here is handed over. Since when.
    pub(super) hands_over: Option<Time>,
    /// Nobody new is accepted. Since when.
    pub(super) takes_leave: Option<Time>,
    /// Clients are not heard any more. Since when.
    pub(super) answers: Option<Time>,
    /// This core has said that it owes nothing.
    pub(super) gave_word: bool,
    /// No core owes anything.
    pub(super) is_over: bool,
}

impl Parting {
    /// Whether what comes from such a socket is read. At the end not even other nodes are heard: what they
    /// have written here would have to be waited for.
    pub(super) const fn hears(&self, role: Role) -> bool {
        match role {
            Role::Client | Role::Resp => self.answers.is_none(),
            Role::LinkIn(_) => !self.is_over,
            _ => true,
        }
    }

    /// Something came from such a socket, or was sent to it.
    pub(super) const fn heard(&mut self, role: Role, now: Time) {
        if matches!(role, Role::Client | Role::Resp) {
            self.heard = now;
        }
    }
}
