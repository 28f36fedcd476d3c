//! What a gateway knows of its node's start, and of outages.

use sunstar_base::Time;

/// A node that has started and has not applied its log yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loading {
    /// The share of the log that is applied, in percent.
    pub percent: u8,
    /// Commands would have to wait for the loading. If false, other nodes lead the groups concerned, and serve them.
    pub holds_commands: bool,
}

impl Loading {
    /// A state of loading with these fields.
    pub const fn new(percent: u8, holds_commands: bool) -> Self {
        Self { percent, holds_commands }
    }

    /// The error for clients. Some libraries compare its beginning with that of Redis.
    pub fn error(self) -> String {
        format!("LOADING Redis is loading the dataset in memory ({}% done)", self.percent)
    }
}

/// Whether the node can serve clients, and since when it cannot.
#[derive(Debug, Default)]
pub(crate) struct Service {
    /// The progress of loading that the driver has reported last.
    pub(crate) loading: Option<Loading>,
    /// Since when the node loads or is cut off without a break.
    pub(super) out_since: Option<Time>,
    /// Since when the node cannot serve plain clients, who need every slot.
    pub(super) plain_out_since: Option<Time>,
    /// Since when commands have to wait for the loading.
    pub(super) held_since: Option<Time>,
    /// Since when other nodes may serve plain clients better, because this one is cut off from their keys.
    pub(super) cut_off_since: Option<Time>,
    /// The node has served since it last closed its plain connections, so Sentinels may have sent it clients.
    pub(super) has_served: bool,
    /// The node has been cut off for a while, and reaches no slot at all.
    pub(super) refuses_data: bool,
}

impl Service {
    /// Whether commands other than `PING` may be refused.
    #[inline]
    pub(crate) const fn holds_commands(&self) -> bool {
        self.held_since.is_some()
    }

    /// Whether every command has to pass `Context::check_service`.
    #[inline]
    pub(crate) const fn checks_commands(&self) -> bool {
        self.holds_commands() || self.refuses_data
    }
}
