//! Logs which nodes a group waits for at its first start.
//!
//! A group forms when all its first members have met once, since a blank disk may have been wiped
//! (`raft::Doubt::Blank`). From then on any majority will do. An operator who starts fewer nodes
//! than the group has members must be told what it waits for, or would think that it hangs.

use sunstar_base::collections::VecSet;
use sunstar_base::{Index, Micros, NodeId, Term, Time};
use sunstar_raft::Doubt;

use crate::host::Host;
use crate::replica::Replica;

/// How long a new cluster's nodes may take to connect before the wait for them is logged.
const FIRST_LOG_DELAY: Micros = Micros::from_secs(1);

/// How often to log again which nodes a new group waits for.
const LOG_INTERVAL: Micros = Micros::from_secs(10);

/// The timer for logging the nodes that new groups wait for; `None` once no group waits.
#[derive(Debug)]
pub(crate) struct FirstStart {
    next_log_message_at: Option<Time>,
}

impl FirstStart {
    pub(crate) fn new(now: Time) -> Self {
        Self { next_log_message_at: Some(now + FIRST_LOG_DELAY) }
    }

    /// Logs the nodes that this core waits for. It needs no timer, since blank replicas tick once per election timeout.
    pub(crate) fn log_awaited_nodes(&mut self, host: &Host, now: Time) {
        if self.next_log_message_at.is_none_or(|at| now < at) {
            return;
        }
        let blank = || host.replicas.iter().filter(|replica| replica.is_blank());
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
    fn is_blank(&self) -> bool {
        self.is_hosted() && self.raft.doubt() == Some(Doubt::Blank)
    }

    /// Logs that a replica which may have lost data is repaired, unless this was the group's first start.
    pub(crate) fn log_repair(&self) {
        let (term, last) = (self.raft.term(), self.raft.last_index());
        let is_first_start = term == Term(0) && last == Index::ZERO;
        if self.output.doubt_ended && !is_first_start {
            tracing::info!(group = %self.group, "repaired: the replica counts again");
        }
    }
}
