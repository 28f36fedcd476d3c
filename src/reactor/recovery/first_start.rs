//! Logs which nodes a group waits for at its first start.
//!
//! A node cannot tell a new disk from a wiped one (`raft::Doubt::Blank`), so a group forms only once all its initial
//! members have met. From then on any majority will do. Without this message, an operator who starts only some of them
//! would think that the group hangs.

use sunstar_base::collections::VecSet;
use sunstar_base::{Index, Micros, NodeId, Term, Time};
use sunstar_raft::Doubt;

use crate::host::Host;
use crate::replica::Replica;

/// How long a new cluster's nodes may take to connect before the wait for them is logged.
const LOG_WAIT_FOR_NODES_AFTER: Micros = Micros::from_secs(1);

/// How often to log again which nodes a new group waits for.
const LOG_INTERVAL: Micros = Micros::from_secs(10);

/// Periodically logs which nodes the new groups still wait for. The timer is `None` once no group waits.
#[derive(Debug)]
pub(crate) struct AwaitedNodesLogger {
    next_log_message_at: Option<Time>,
}

impl AwaitedNodesLogger {
    pub(crate) fn new(now: Time) -> Self {
        Self { next_log_message_at: Some(now + LOG_WAIT_FOR_NODES_AFTER) }
    }

    pub(crate) fn is_due(&self, now: Time) -> bool {
        self.next_log_message_at.is_some_and(|at| at <= now)
    }

    /// Logs the nodes that new groups still wait for. Raft wakes the core every election timeout, so no timer is needed.
    pub(crate) fn log_awaited_nodes(&mut self, host: &Host, now: Time) {
        if !self.is_due(now) {
            return;
        }
        let blank = || host.replicas.iter().filter(|replica| replica.has_blank_disk());
        let groups = blank().count();
        let awaited: VecSet<NodeId> = blank().flat_map(|replica| replica.raft.unheard()).collect();
        self.next_log_message_at = (groups > 0).then(|| now + LOG_INTERVAL);
        if !awaited.is_empty() {
            let names: Vec<String> = awaited.iter().map(NodeId::to_string).collect();
            tracing::info!(
                core = %host.core.config.core,
                groups,
                "waiting for {} at the first start: a group forms once all its first members have met. \
                 A node whose data directory is lost comes back by `sunstar ctl member replace`",
                names.join(", ")
            );
        }
    }
}

impl Replica {
    /// Whether the replica's disk is blank, so that this may be its group's first start.
    fn has_blank_disk(&self) -> bool {
        self.is_hosted() && self.raft.doubt() == Some(Doubt::Blank)
    }

    /// Logs that a replica has recovered from possible data loss, unless it was empty only because its group is new.
    pub(crate) fn log_repair_completed(&self) {
        let (term, last) = (self.raft.term(), self.raft.last_index());
        let is_first_start = term == Term(0) && last == Index::ZERO;
        if self.raft_output.doubt_ended && !is_first_start {
            tracing::info!(group = %self.group, "repaired: the replica counts again");
        }
    }
}
