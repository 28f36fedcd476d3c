//! Issues vouchers for the reads that this node's gateways forward, and checks those of other nodes.
//!
//! `raft/reads/vouching.rs` has the rule. This module adds the check of the follower's incarnation.

use sunstar_base::Index;
use sunstar_wire::client::{Outcome, Voucher};
use sunstar_wire::frame::Frame;

use crate::core::CoreState;
use crate::messages::requests::Waiter;
use crate::replica::Replica;

impl Replica {
    /// Answers a gateway's request for a voucher.
    pub(super) fn issue_voucher(&self, core: &mut CoreState, waiting: Waiter) {
        let Some(term) = self.raft.vouch() else {
            return self.refuse_waiters(core, &[waiting], Outcome::NotLeader);
        };
        let (node, incarnation) = (core.config.node, core.config.incarnation);
        core.outbox.replies.send_voucher(waiting, self.group, Voucher { node, incarnation, term });
    }

    /// Returns the read index for a frame of reads, if its voucher confirms that this replica leads.
    pub(super) fn vouched_read_index(&self, core: &CoreState, frame: &Frame<'_>) -> Option<Index> {
        let Voucher { node, incarnation, term } = Voucher::of_frame(frame)?;
        let (known, _) = core.peers.last_incarnation(node)?;
        let is_trusted = core.peers.trusts_incarnation(self.raft.configuration(), node);
        self.raft.vouched_read_index(node, term).filter(|_| is_trusted && known == incarnation)
    }
}
