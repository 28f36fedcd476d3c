//! The gateway's record of its node's loading progress and outages.

use sunstar_base::Time;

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

/// Whether the node can serve clients, and since when it cannot.
#[derive(Debug, Default)]
pub(crate) struct NodeAvailability {
    /// The progress of loading that the driver has reported last.
    pub(crate) loading: Option<LoadingProgress>,
    /// Whether the cluster is about to take up a later version, or this core does not know its version yet.
    pub(crate) awaits_version: bool,
    /// Since when the node has been unavailable, because it is starting or is cut off from the cluster.
    pub(super) unavailable_since: Option<Time>,
    /// When the node became unable to serve non-cluster clients, which need every slot.
    pub(super) plain_listener_down_since: Option<Time>,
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
    /// Whether the node is still replaying its log, so that commands other than `PING` may be delayed or rejected too.
    #[inline]
    pub(crate) const fn blocks_commands(&self) -> bool {
        self.waiting_for_replay_since.is_some()
    }

    /// Whether every command has to pass `Context::check_availability`.
    #[inline]
    pub(crate) const fn needs_command_check(&self) -> bool {
        self.blocks_commands() || self.refuses_data_commands || self.awaits_version
    }
}
