//! A replica's state for membership changes, and the callers that wait for them.

use std::cell::RefCell;
use std::rc::Rc;

use sunstar_base::{Index, NodeId, Time};

use crate::api::error::{Error, Reason};
use crate::protocol::calls::Callback;
use crate::protocol::context::Context;
use crate::protocol::frame::GroupInfo;
use crate::protocol::roster::MembershipChange;

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they change independently")]
pub(crate) struct MembershipState {
    /// Whether every lane has exactly the requested members, so that no reconfiguration check is needed.
    pub has_converged: bool,
    /// Another member's description of the group, kept while it is at least as new as the local membership.
    pub group_info_from_peer: Option<GroupInfo>,
    /// Whether the local membership has ever listed this host. A joiner replays memberships from before it joined.
    pub was_ever_member: bool,
    pub is_removed: bool,
    /// Whether a request has failed in a way that suggests this server was removed from the group without being notified.
    pub suspects_removal: bool,
    /// The earliest time to ask other members for the membership again.
    pub next_query_at: Time,
    /// The earliest time to send the membership to a non-member again.
    pub notify_ex_member_at: Time,
    /// The vetoes of joining hosts, oldest first. Each answers that host's next request.
    pub join_vetoes: Rc<RefCell<Vec<(NodeId, String)>>>,
    /// The last configuration entry whose commit this server has asked to be told of.
    pub awaited_configuration_index: Index,
    pub waiters: Vec<MembershipChangeWaiter>,
}

/// A caller that waits for its applied membership or leader change to take effect in each of the group's Raft logs.
pub(crate) struct MembershipChangeWaiter {
    pub change: MembershipChange,
    /// The first membership version that includes the change that the caller waits for.
    pub awaited_roster_version: u64,
    /// The timeout of a leader change. Membership changes have none, because new members may take hours to catch up.
    pub deadline: Time,
    pub on_done: Callback<()>,
}

impl MembershipState {
    pub(crate) fn new(context: &Context) -> Self {
        let next_query_at = context.after_election_timeouts(1);
        Self { next_query_at, notify_ex_member_at: context.now, ..Self::default() }
    }

    pub(crate) fn request_recheck(&mut self) {
        self.has_converged = false;
    }

    pub(crate) fn suspect_removal(&mut self) {
        self.suspects_removal = true;
    }

    /// Whether another member has reported that the latest membership change is complete.
    pub(crate) fn peer_reports_convergence(&self) -> bool {
        self.group_info_from_peer.as_ref().is_some_and(|info| info.has_converged)
    }

    pub(crate) fn fail_waiters(self, reason: &Reason) {
        for waiter in self.waiters {
            (waiter.on_done)(Err(Error::Unknown(reason.clone())));
        }
    }
}
