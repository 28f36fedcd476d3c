//! Decides whether a node can serve Redis clients: one pure function, [`Facts::outage`], whose table is in its test.
//!
//! `PING`, `ROLE`, `INFO` and Sentinel show that verdict. `/readyz` includes it, and also demands that any other node may
//! stop (`sunstar_metrics::NodeReport::unready_findings`). `service.rs` gathers the facts, and keeps the time.

use sunstar_base::Time;

use crate::node::RedisMode;
use crate::protocol::NO_MAJORITY;

pub(super) const STARTING_ERROR: &str = "LOADING the cluster is starting: try again later";

/// A node that has started and has not applied its log yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoadingProgress {
    /// The share of the log that is applied, in percent.
    pub percent: u8,
    /// Whether commands must wait for the log replay. If false, other nodes lead the affected groups, and serve them.
    pub blocks_commands: bool,
}

impl LoadingProgress {
    /// Creates the status of a starting node that has loaded `percent` of its data.
    pub const fn new(percent: u8, blocks_commands: bool) -> Self {
        Self { percent, blocks_commands }
    }

    /// The error for clients. Some libraries compare its beginning with that of Redis.
    pub fn error(self) -> String {
        format!("LOADING Redis is loading the dataset in memory ({}% done)", self.percent)
    }
}

/// All that bears on whether a node can serve.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) loading: Option<LoadingProgress>,
    /// Whether the node has not served yet, and waits for the cluster's version.
    pub(super) is_starting: bool,
    /// Whether no majority has lately confirmed the node's table of users.
    pub(super) is_unconfirmed: bool,
    pub(super) reach: Reach,
}

/// How much of the cluster a node reaches, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    #[default]
    Enough,
    /// Half of the nodes, and no leader for some slots. The other half is no better off.
    HalfOfNodes,
    /// A minority of the nodes, and no leader for some slots.
    MinorityOfNodes,
    /// The majority of a group with slots, but for longer than an election not its leader.
    NoLeader,
    /// No majority of any group with slots.
    NoQuorum,
    Removed,
}

/// Why a node fails health checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    Loading(LoadingProgress),
    Starting,
    OutOfReach(Reach),
}

impl Facts {
    /// Returns why the node cannot serve the clients of a listener in this `mode`.
    pub(super) fn outage(self, mode: RedisMode) -> Option<Outage> {
        // Cluster clients come for the node's own slots. Others need every slot.
        let lacks_slots = mode.proxies() && self.reach > Reach::Enough;
        match self.loading {
            Some(progress) => Some(Outage::Loading(progress)),
            // No other node has a leader either before the first election.
            None if self.is_starting && matches!(self.reach, Reach::Enough | Reach::NoLeader) => {
                Some(Outage::Starting)
            }
            None => (self.is_starting || self.is_unconfirmed || lacks_slots)
                .then_some(Outage::OutOfReach(self.reach)),
        }
    }
}

impl Reach {
    /// Whether another node may serve slots that this one cannot.
    pub(super) fn is_cut_off(self) -> bool {
        self >= Self::MinorityOfNodes
    }

    pub(super) fn serves_no_slot(self) -> bool {
        self >= Self::NoQuorum
    }

    /// Returns the error for commands that need a majority or a leader.
    pub(super) const fn error(self) -> &'static str {
        match self {
            Self::Removed => {
                "LOADING this node was removed from the cluster: connect to another node"
            }
            Self::NoLeader => {
                "LOADING this node reaches no leader for some keys: connect to another node, or try again later"
            }
            _ => NO_MAJORITY,
        }
    }
}

impl Outage {
    pub(super) fn error(self) -> String {
        match self {
            Self::Loading(progress) => progress.error(),
            Self::Starting => STARTING_ERROR.to_owned(),
            Self::OutOfReach(reach) => reach.error().to_owned(),
        }
    }
}

/// Whether the node can serve clients, and since when it cannot.
#[derive(Debug, Default)]
pub(crate) struct NodeAvailability {
    /// The facts as of the last `update_availability`. The driver reports `loading`.
    pub(crate) facts: Facts,
    /// Whether the cluster is about to take up a later version, or this core does not know its version yet.
    pub(crate) awaits_version: bool,
    /// When the outage began, for each [`RedisMode`].
    pub(super) outage_since: [Option<Time>; 2],
    /// When commands began to wait for the node to replay its log after starting.
    pub(super) waiting_for_replay_since: Option<Time>,
    /// Since when this node has reached the majority of some group, but no leader.
    pub(super) leaderless_since: Option<Time>,
    /// Since when this node cannot reach some slots, which a non-cluster client might still reach through another node.
    pub(super) partitioned_since: Option<Time>,
    /// Whether the node has been available since an outage last made it disconnect its non-cluster clients. If so, new
    /// Sentinel clients may have connected.
    pub(super) was_available_since_cut_off: bool,
    /// Whether data commands are rejected, because the node has been partitioned from all slots for a while.
    pub(super) refuses_data_commands: bool,
}

impl NodeAvailability {
    /// Whether every command has to pass `Context::check_availability`.
    #[inline]
    pub(crate) const fn needs_command_check(&self) -> bool {
        self.waiting_for_replay_since.is_some() || self.refuses_data_commands || self.awaits_version
    }
}

#[cfg(test)]
mod tests;
