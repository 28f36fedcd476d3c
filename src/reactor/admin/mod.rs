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

/// Who asked.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asker {
    /// This node's administrator, with a ticket.
    Here(u64),
    /// Another node, with its number.
    Node(NodeId, u64),
}

/// What kind of thing is asked.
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
    /// It changes nothing, so it can be refused even after it was sent.
    pub(crate) only_reads: bool,
}

/// Requests on their way, and answers on their way out.
#[derive(Debug, Default)]
pub(crate) struct Administration {
    /// Requests sent to leaders, by number, each with the node that has it.
    waiting: VecMap<u64, (NodeId, Question)>,
    /// Numbers requests. An answer may come for one of an earlier life: that has another number.
    numbered: u64,
    /// To be handed out at the end of the turn.
    answers: Vec<AdminAnswer>,
    /// The same for tickets that are given up.
    unanswered: Vec<u64>,
}

impl Administration {
    /// `seed`: another one in each life of the process.
    pub(crate) fn new(seed: u64) -> Self {
        let numbered = u64::from(fastrand::Rng::with_seed(seed).u32(..)) << 31;
        Self { numbered, ..Self::default() }
    }

    /// Hands the turn's answers out.
    pub(crate) fn take(&mut self, effects: &mut Effects) {
        effects.admin_answers.append(&mut self.answers);
        effects.admin_unanswered.append(&mut self.unanswered);
    }
}
