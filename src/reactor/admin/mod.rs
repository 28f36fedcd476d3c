//! What an administrator asks of a group: who belongs to it, and to change that.
//!
//! Owns the requests that await another node ([`Administration`]). Offers to forward and answer them (`requests`).
//! `members` and `master` decide them.
//!
//! ```text
//!  any node: home core of the group ──AdminRequest──▶ the leader's node: home core of the group
//!            answers its administrator ◀──AdminReply──┘  decides, by what the group is now
//! ```
//!
//! What is asked for is a step ("add n4") and not a whole configuration, and the leader applies it to
//! the configuration in force: of two administrators neither undoes what the other has just done.
//! An answer says that the change has begun; how far it is shows in the members.

mod requests;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId};

use crate::effects::{AdminAnswer, Effects};

/// The sender of an administrator's request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asker {
    /// This node's administrator, with a ticket.
    Here(u64),
    /// Another node, with its number for the request.
    Node(NodeId, u64),
}

/// The kind of an administrator's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// A `GroupOperation`.
    Group,
    /// A `PlacementOperation`.
    Placement,
}

/// A request for a group's leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question {
    pub(crate) ticket: u64,
    pub(crate) group: GroupId,
    pub(crate) asked: Asked,
    /// The request changes nothing, so it can be refused even after it was sent.
    pub(crate) only_reads: bool,
}

/// Administrators' requests that wait for another node, and this turn's answers.
#[derive(Debug, Default)]
pub(crate) struct Administration {
    /// Requests sent to leaders, by number, each with the node that it went to.
    waiting: VecMap<u64, (NodeId, Question)>,
    /// Numbers requests. It starts at random, because an answer may arrive for a request made
    /// before a restart.
    numbered: u64,
    /// The answers to hand out at the end of the turn.
    answers: Vec<AdminAnswer>,
    /// The tickets to report as unanswered at the end of the turn.
    unanswered: Vec<u64>,
}

impl Administration {
    /// `seed` must differ at each start of the process.
    pub(crate) fn new(seed: u64) -> Self {
        let numbered = u64::from(fastrand::Rng::with_seed(seed).u32(..)) << 31;
        Self { numbered, ..Self::default() }
    }

    /// Moves the turn's answers to `effects`.
    pub(crate) fn take(&mut self, effects: &mut Effects) {
        effects.admin_answers.append(&mut self.answers);
        effects.admin_unanswered.append(&mut self.unanswered);
    }
}
