//! The settings of the node's Sentinel, and the channels on which it announces changes.

/// The setting with the names that `SENTINEL MASTERS` lists.
pub(crate) const MASTER_NAMES_SETTING: &str = "sentinel-master-names";

/// The setting that makes all nodes except the master report the role of a replica.
pub(crate) const REPLICA_ROLE_SETTING: &str = "sentinel-replica-role";

/// The setting that lets clients use the Sentinels before they log in.
pub(crate) const WITHOUT_PASSWORD_SETTING: &str = "sentinel-without-password";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SentinelEvent {
    /// `+switch-master`: the clients of a node should reconnect to the node that is now reported as master.
    Failover,
    NewReplica,
    Down,
    Recovered,
}

impl SentinelEvent {
    pub(crate) const ALL: [Self; 4] =
        [Self::Failover, Self::NewReplica, Self::Down, Self::Recovered];

    pub(crate) const fn channel(self) -> &'static [u8] {
        match self {
            Self::Failover => b"+switch-master",
            Self::NewReplica => b"+slave",
            Self::Down => b"+sdown",
            Self::Recovered => b"-sdown",
        }
    }
}
