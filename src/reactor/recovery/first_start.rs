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

/// How long nodes that are started together may take to meet, before the wait is logged.
const FIRST_LINE_AFTER: Micros = Micros::from_secs(1);

/// How often the wait is logged again.
const LINE_INTERVAL: Micros = Micros::from_secs(10);

/// When a first start's wait is logged next; `None` once no group waits.
#[derive(Debug)]
pub(crate) struct FirstStart {
    line_at: Option<Time>,
}

impl FirstStart {
    /// Schedules the first log line, for a core that starts at `now`.
    pub(crate) fn new(now: Time) -> Self {
        Self { line_at: Some(now + FIRST_LINE_AFTER) }
    }

    /// Logs the nodes that this core waits for. Replicas in doubt want a tick each election
    /// timeout, so this needs no timer of its own.
    pub(crate) fn tell_who_is_awaited(&mut self, host: &Host, now: Time) {
        if self.line_at.is_none_or(|at| now < at) {
            return;
        }
        let blank = || host.replicas.iter().filter(|replica| replica.is_blank());
        let groups = blank().count();
        let awaited: VecSet<NodeId> = blank().flat_map(|replica| replica.raft.unheard()).collect();
        self.line_at = (groups > 0).then(|| now + LINE_INTERVAL);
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
        self.is_here() && self.raft.doubt() == Some(Doubt::Blank)
    }

    /// Logs the end of a replica's doubt, unless it was a first start, which has nothing to repair.
    pub(crate) fn tell_certainty(&self) {
        let (term, last) = (self.raft.term(), self.raft.last_index());
        let begins = term == Term(0) && last == Index::ZERO;
        if self.output.doubt_ended && !begins {
            tracing::info!(group = %self.group, "repaired: the replica counts again");
        }
    }
}
