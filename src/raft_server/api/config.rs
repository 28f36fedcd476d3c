//! The settings of a host and of a group.

use std::time::Duration;

use sunstar_base::{GroupId, NodeId};
use sunstar_raft::Lease;

use super::error::ConfigError;
use super::members::{Address, Members};
use super::validation::check_member;

/// The largest command, in bytes.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;

pub(crate) const LANES_MAX: u16 = 64;

/// The settings of a host. The defaults suit machines in one region.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HostConfig {
    /// The host's ID in all its groups: not 0, and unique among the hosts that share a group with it.
    pub node: NodeId,
    /// Where the other hosts reach this one.
    pub address: Address,
    /// How long a silent host is considered alive. Defaults to one second, and should be equal on all hosts.
    pub election_timeout: Duration,
    /// How often a busy leader sends heartbeats. Defaults to 100 ms; at most a fifth of the election timeout.
    pub heartbeat_interval: Duration,
    /// How long a request waits for a leader and a majority. Defaults to ten seconds.
    pub request_timeout: Duration,
    /// Lets leaders answer reads without asking a majority, which trusts the rates of the clocks. Off by default.
    pub lease: Option<Lease>,
    /// How long voters wait for a leader's [`lease`](Self::lease) to end before they elect another, at most an election
    /// timeout. The leader uses half of it. By default a lease lasts an election timeout.
    ///
    /// With a length, the margin for the clocks' rates is at least 50 %. If a leader falls silent without closing its
    /// connections, as after a power loss, the others wait an election timeout in any case.
    pub lease_length: Option<Duration>,
    /// The log size that triggers snapshots, divided evenly among the host's groups; 64 MiB by default. A group also
    /// waits until its log is as large as its last snapshot.
    pub log_bytes: u64,
    /// The size limit of the trailing log, which a host keeps on disk for members that are away or fetch a snapshot:
    /// 1 GiB. A member that has missed more needs a snapshot. The host's groups share the limit, but a group has all of
    /// it while one of its members fetches a snapshot.
    pub catch_up_bytes_max: u64,
    /// The size limit of one group's pending requests, beyond which new ones are rejected. Defaults to 64 MiB.
    pub pending_bytes_max: usize,
}

impl HostConfig {
    /// The default settings for a host with this ID and address.
    pub fn new(node: NodeId, address: impl Into<Address>) -> Self {
        Self {
            node,
            address: address.into(),
            election_timeout: Duration::from_secs(1),
            heartbeat_interval: Duration::from_millis(100),
            request_timeout: Duration::from_secs(10),
            lease: None,
            lease_length: None,
            log_bytes: 64 << 20,
            catch_up_bytes_max: 1 << 30,
            pending_bytes_max: 64 << 20,
        }
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        const HOUR: Duration = Duration::from_hours(1);
        const MILLISECOND: Duration = Duration::from_millis(1);
        let require = |holds: bool, setting, rule| {
            if holds { Ok(()) } else { Err(ConfigError::Setting { setting, rule }) }
        };
        check_member(self.node, &self.address)?;
        require(self.election_timeout <= HOUR, "election_timeout", "at most an hour")?;
        let is_valid = (MILLISECOND..=self.election_timeout / 5).contains(&self.heartbeat_interval);
        require(is_valid, "heartbeat_interval", "between 1 ms and a fifth of election_timeout")?;
        require(self.request_timeout >= MILLISECOND, "request_timeout", "at least 1 ms")?;
        if let Some(length) = self.lease_length {
            require(self.lease.is_some(), "lease_length", "set only together with lease")?;
            let is_valid = (MILLISECOND..=self.election_timeout).contains(&length);
            require(is_valid, "lease_length", "between 1 ms and election_timeout")?;
        }
        let drift = self.lease.map_or(0, |lease| lease.drift_percent);
        require(drift <= 100, "lease.drift_percent", "at most 100")
    }
}

/// Which group a server belongs to, and how it finds the group if its storage is empty.
///
/// A server that has stored the group reads the members from there. So a program may pass the same `GroupConfig` at
/// every start, also after the members have changed. While the server finds no leader, it also tries the addresses
/// that are given here.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    pub(crate) group: GroupId,
    pub(crate) bootstrap: Bootstrap,
}

/// How a server with empty storage becomes a member.
#[derive(Clone, Debug)]
pub(crate) enum Bootstrap {
    /// Creates the group with the other initial members, unless one of them reports that it already exists.
    Create(InitialConfig),
    /// Asks these hosts to add this server. Never creates the group.
    Join(Vec<Address>),
}

/// A new group's members and number of Raft logs (lanes). All servers that create the group must agree on them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InitialConfig {
    pub(crate) members: Members,
    pub(crate) lanes: u16,
}

impl GroupConfig {
    /// Configures a single-leader group with these initial members. Pass the same list on each member.
    ///
    /// The group is created only once all its voters are in contact, because empty storage could also mean lost data.
    /// If another member already has the group, this server gets its copy from there.
    pub fn new(group: GroupId, members: Members) -> Self {
        Self::with_lanes(group, members, 1)
    }

    /// As [`new`](Self::new), but with `lanes` logs, which have a leader each and are merged into one order. The number
    /// cannot be changed later.
    ///
    /// Members that lead no lane spread their commands by choosing different leaders. While two voters do not reach
    /// each other, their lanes move to the best-connected voter.
    pub fn with_lanes(group: GroupId, members: Members, lanes: u16) -> Self {
        Self { group, bootstrap: Bootstrap::Create(InitialConfig { members, lanes }) }
    }

    /// Configures a server that joins an existing group. One contact that is a member is enough.
    ///
    /// If the group does not list this host yet, the contact adds it as a learner. Without contacts, the server waits
    /// until a member contacts it. It never creates a group.
    pub fn join<A: Into<Address>>(group: GroupId, contacts: impl IntoIterator<Item = A>) -> Self {
        Self { group, bootstrap: Bootstrap::Join(contacts.into_iter().map(Into::into).collect()) }
    }

    /// The group's ID.
    pub fn group(&self) -> GroupId {
        self.group
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.group >= GroupId::END {
            return Err(ConfigError::GroupId { id: self.group.0, end: GroupId::END.0 });
        }
        match &self.bootstrap {
            Bootstrap::Create(founding) => founding.check(),
            Bootstrap::Join(contacts) => contacts.iter().try_for_each(Address::check),
        }
    }
}

impl Bootstrap {
    pub(crate) fn contact_addresses(&self) -> Vec<Address> {
        match self {
            Self::Create(founding) => {
                founding.members.all().map(|(_, address)| address.clone()).collect()
            }
            Self::Join(contacts) => contacts.clone(),
        }
    }
}

impl InitialConfig {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if !(1..=LANES_MAX).contains(&self.lanes) {
            return Err(ConfigError::Lanes { lanes: self.lanes, max: LANES_MAX });
        }
        self.members.check()
    }
}
