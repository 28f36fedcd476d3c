//! The gateway's record of its node's loading progress and outages.

use sunstar_base::Time;

/// A node that has started and has not applied its log yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loading {
    /// The share of the log that is applied, in percent.
    pub percent: u8,
    /// Whether commands must wait for the log replay. If false, other nodes lead the affected groups, and serve them.
    pub blocks_commands: bool,
}

impl Loading {
    /// Creates a loading state.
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
pub(crate) struct Availability {
    /// The progress of loading that the driver has reported last.
    pub(crate) loading: Option<Loading>,
    /// The start of the current period in which the node is loading or partitioned.
    pub(super) unavailable_since: Option<Time>,
    /// When the node became unable to serve non-cluster clients, which need every slot.
    pub(super) standalone_down_since: Option<Time>,
    /// When commands began to wait for the node to replay its log after starting.
    pub(super) loading_wait_since: Option<Time>,
    /// When this node was partitioned from slots that other nodes may still serve to non-cluster clients.
    pub(super) partitioned_since: Option<Time>,
    /// Whether the node was available since it last closed its non-cluster connections, and so may have new Sentinel
    /// clients.
    pub(super) was_available: bool,
    /// Whether data commands are rejected, because the node has been partitioned from all slots for a while.
    pub(super) refuses_data_commands: bool,
}

impl Availability {
    /// Whether commands other than `PING` may be refused.
    #[inline]
    pub(crate) const fn blocks_commands(&self) -> bool {
        self.loading_wait_since.is_some()
    }

    /// Whether every command has to pass `Context::check_availability`.
    #[inline]
    pub(crate) const fn needs_command_check(&self) -> bool {
        self.blocks_commands() || self.refuses_data_commands
    }
}
