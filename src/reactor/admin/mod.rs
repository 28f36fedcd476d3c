//! Admin requests that query or change a group's membership.
//!
//! Owns the requests that await another node ([`AdminRequests`]). `requests` forwards and answers them. `members` and
//! `master` decide them.
//!
//! ```text
//!  any node: home core of the group ──AdminRequest──▶ the leader's node: home core of the group
//!            answers its administrator ◀──AdminReply──┘  decides, by what the group is now
//! ```
//!
//! A request is a single step ("add n4") and not a whole configuration, and the leader applies it to the configuration
//! in force, so concurrent administrators do not undo each other's changes. An answer says that the change has begun;
//! the member list shows its progress.

mod requests;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId};

use crate::effects::{AdminAnswer, AdminOutcome, Effects};

/// The sender of an administrator's request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AdminCaller {
    /// An administrator connected to this node, with the ID that the answer must carry.
    Local(u64),
    /// Another node, with its number for the request.
    OtherNode(NodeId, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Group,
    ShardMaster,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct AdminRequestToLeader {
    pub(crate) ticket: u64,
    pub(crate) group: GroupId,
    pub(crate) kind: RequestKind,
    /// Whether the request is read-only, so that it can safely be failed even after it was forwarded.
    pub(crate) is_read_only: bool,
}

/// The admin requests that await another node's reply, and the answers that are ready to emit.
#[derive(Debug, Default)]
pub(crate) struct AdminRequests {
    /// Requests sent to leaders, by number, each with the node that it went to.
    sent_to_leaders: VecMap<u64, (NodeId, AdminRequestToLeader)>,
    /// The last request ID. It starts at a random value, because a reply may arrive for a request made before a restart.
    last_ticket: u64,
    /// The answers to hand out at the end of the event-loop turn.
    answers: Vec<AdminAnswer>,
    /// The IDs of the admin requests to report as unanswered at the end of the event-loop turn.
    unanswered_tickets: Vec<u64>,
}

impl AdminRequests {
    /// Creates an empty state. `seed` must differ at each start of the process.
    pub(crate) fn new(seed: u64) -> Self {
        let last_ticket = u64::from(fastrand::Rng::with_seed(seed).u32(..)) << 31;
        Self { last_ticket, ..Self::default() }
    }

    /// Removes an answer to a request that the reactor has made itself.
    pub(crate) fn take_answer(&mut self, ticket: u64) -> Option<AdminOutcome> {
        self.unanswered_tickets.retain(|it| *it != ticket);
        let at = self.answers.iter().position(|it| it.ticket == ticket)?;
        Some(self.answers.remove(at).answer)
    }

    pub(crate) fn drain_into_effects(&mut self, effects: &mut Effects) {
        effects.admin_answers.append(&mut self.answers);
        effects.unanswered_admin_tickets.append(&mut self.unanswered_tickets);
    }
}
