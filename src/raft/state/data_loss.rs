//! The progress of recovery from data loss. `recovery/data_loss.rs` has the protocol.

use sunstar_base::{Index, NodeId, Term, Time};

use crate::types::{Doubt, Standing};

/// The progress of a replica's recovery from possible data loss.
#[derive(Clone, Debug)]
pub(crate) struct Recovery {
    pub(crate) possible_data_loss: Doubt,
    /// Whether the replica detected the loss itself, and the host has yet to call `take_noticed_loss`.
    pub(crate) must_report_loss_to_host: bool,
    /// The request ID of the current query for peers' terms and logs (`Survey`).
    pub(crate) request_id: u64,
    /// Whether the recovery query's `request_id` may repeat one from before the restart, and so must be replaced once a
    /// leader is known. Until then, recovery can end only by bootstrapping a new group.
    pub(crate) needs_new_request_id: bool,
    /// The voters of the group's initial configuration; empty if the replica did not start from that configuration.
    pub(crate) initial_voters: Vec<NodeId>,
    /// The voters that responded that their stored term is intact.
    pub(crate) voters_with_intact_term: Vec<NodeId>,
    /// The voters that responded that their disk is blank.
    pub(crate) blank_disk_voters: Vec<NodeId>,
    /// The voters that replied that they too may have lost data, including their stored Raft term.
    pub(crate) voters_unsure_of_term: Vec<NodeId>,
    /// The voters whose terms this replica no longer waits for, as they reported earlier that they lost theirs too.
    pub(crate) voters_no_longer_awaited: Vec<NodeId>,
    /// The leader's entry that the local log must reach. Valid only during that leader's term.
    pub(crate) catch_up_target: Option<CatchUpTarget>,
    /// The latest term in which the recovering replica asked a new leader for that leader's last log position.
    pub(crate) last_queried_leader_term: Term,
    /// When to resend the recovery query (`Survey`) to peers that have not responded.
    pub(crate) retry_at: Time,
    /// The voters whose recovery query made this replica send them its own. It does so only once per connection,
    /// because two recovering replicas with slow disks would otherwise query each other for ever.
    pub(crate) voters_queried_in_return: Vec<NodeId>,
}

/// The leader's last entry when it answered a recovery query. The recovering replica must catch up to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUpTarget {
    pub(crate) leader_term: Term,
    pub(crate) term: Term,
    pub(crate) index: Index,
}

impl Recovery {
    pub(crate) fn new(now: Time, possible_data_loss: Doubt, request_id: u64) -> Self {
        Self {
            possible_data_loss,
            request_id,
            must_report_loss_to_host: false,
            needs_new_request_id: false,
            initial_voters: Vec::new(),
            voters_with_intact_term: Vec::new(),
            blank_disk_voters: Vec::new(),
            voters_unsure_of_term: Vec::new(),
            voters_no_longer_awaited: Vec::new(),
            catch_up_target: None,
            last_queried_leader_term: Term::default(),
            retry_at: now,
            voters_queried_in_return: Vec::new(),
        }
    }

    pub(crate) fn record_response(&mut self, from: NodeId, standing: Standing) {
        let Standing { certain, blank, .. } = standing;
        let lists = [
            (&mut self.voters_with_intact_term, certain),
            (&mut self.voters_unsure_of_term, !certain),
            (&mut self.blank_disk_voters, blank),
        ];
        for (voters, belongs) in lists {
            if belongs && !voters.contains(&from) {
                voters.push(from);
            }
        }
    }

    /// Whether recovery needs no further response from `voter`.
    pub(crate) fn needs_no_response_from(&self, voter: NodeId) -> bool {
        match self.possible_data_loss {
            Doubt::Entries => true,
            Doubt::Votes | Doubt::Blank => self.voters_with_intact_term.contains(&voter),
        }
    }
}
