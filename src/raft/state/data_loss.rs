//! The progress of recovery from data loss. `recovery/data_loss.rs` has the protocol.

use sunstar_base::{Index, NodeId, Term, Time};

use crate::types::{Doubt, Standing};

/// The progress of a replica's recovery from possible data loss.
#[derive(Debug)]
pub(crate) struct Recovery {
    pub(crate) possible_loss: Doubt,
    /// Whether the replica detected the loss itself, and the host has yet to call `take_noticed_loss`.
    pub(crate) is_loss_unreported: bool,
    /// The request ID of the current query for peers' terms and logs (`Survey`).
    pub(crate) request_id: u64,
    /// Whether `request_id` may have been used before the restart, and must be replaced once a leader is known. Until
    /// then, only bootstrapping a new group can end the recovery.
    pub(crate) needs_new_request_id: bool,
    /// The voters of the group's initial configuration; empty if the replica did not start from that configuration.
    pub(crate) initial_voters: Vec<NodeId>,
    /// The voters that responded that their stored term is intact.
    pub(crate) intact_term_voters: Vec<NodeId>,
    /// The voters that responded that their disk is blank.
    pub(crate) blank_disk_voters: Vec<NodeId>,
    /// The voters that responded that they may have lost their own term.
    pub(crate) lost_term_voters: Vec<NodeId>,
    /// The voters that recovery does not wait for, as they reported losing their own term before the current query.
    pub(crate) skipped_voters: Vec<NodeId>,
    /// The leader's entry that the local log must reach. Valid only during that leader's term.
    pub(crate) catch_up_target: Option<CatchUpTarget>,
    /// The latest term in which the recovering replica asked a new leader for that leader's last log position.
    pub(crate) leader_query_term: Term,
    /// When to resend the recovery query (`Survey`) to peers that have not responded.
    pub(crate) retry_at: Time,
    /// The voters that were sent a recovery query in return for their own. This happens once per connection, or two
    /// replicas with slow disks would keep triggering each other.
    pub(crate) peers_queried_back: Vec<NodeId>,
}

/// The leader's last entry when it answered a recovery query. The recovering replica must catch up to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUpTarget {
    pub(crate) leader_term: Term,
    pub(crate) term: Term,
    pub(crate) index: Index,
}

impl Recovery {
    pub(crate) fn new(now: Time, possible_loss: Doubt, request_id: u64) -> Self {
        Self {
            possible_loss,
            request_id,
            is_loss_unreported: false,
            needs_new_request_id: false,
            initial_voters: Vec::new(),
            intact_term_voters: Vec::new(),
            blank_disk_voters: Vec::new(),
            lost_term_voters: Vec::new(),
            skipped_voters: Vec::new(),
            catch_up_target: None,
            leader_query_term: Term::default(),
            retry_at: now,
            peers_queried_back: Vec::new(),
        }
    }

    pub(crate) fn record_response(&mut self, from: NodeId, standing: Standing) {
        let Standing { certain, blank, .. } = standing;
        let lists = [
            (&mut self.intact_term_voters, certain),
            (&mut self.lost_term_voters, !certain),
            (&mut self.blank_disk_voters, blank),
        ];
        for (voters, belongs) in lists {
            if belongs && !voters.contains(&from) {
                voters.push(from);
            }
        }
    }

    /// Whether recovery needs no further response from `voter`.
    pub(crate) fn is_done_with_voter(&self, voter: NodeId) -> bool {
        match self.possible_loss {
            Doubt::Entries => true,
            Doubt::Votes | Doubt::Blank => self.intact_term_voters.contains(&voter),
        }
    }
}
