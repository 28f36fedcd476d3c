//! The settings of the node's Sentinel, and the channels on which it announces changes.

/// The setting with the names that `SENTINEL MASTERS` lists.
pub(crate) const MASTER_NAMES: &str = "sentinel-master-names";

/// The setting that has all nodes but the master call themselves replicas.
pub(crate) const REPLICA_ROLE: &str = "sentinel-replica-role";

/// The setting that lets clients use the Sentinels before they log in.
pub(crate) const WITHOUT_PASSWORD: &str = "sentinel-without-password";

/// What a Sentinel says of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SentinelEvent {
    /// The node's clients are to go to the master.
    Switch,
    /// The node has become one of the replicas.
    Replica,
    Down,
    Back,
}

impl SentinelEvent {
    pub(crate) const ALL: [Self; 4] = [Self::Switch, Self::Replica, Self::Down, Self::Back];

    pub(crate) const fn channel(self) -> &'static [u8] {
        match self {
            Self::Switch => b"+switch-master",
            Self::Replica => b"+slave",
            Self::Down => b"+sdown",
            Self::Back => b"-sdown",
        }
    }
}
