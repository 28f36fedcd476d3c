//! Who belongs to a group, and where each member listens.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use sunstar_base::NodeId;
use sunstar_base::limits::NODES_MAX;

use super::error::ConfigError;

/// Where other hosts reach a host. Only the transport reads it; TCP takes `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(String);

impl Address {
    /// The longest address, in bytes.
    pub const BYTES_MAX: usize = 512;

    /// The address as it was given.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let fits = (1..=Self::BYTES_MAX).contains(&self.0.len());
        if fits { Ok(()) } else { Err(ConfigError::AddressLength { bytes: self.0.len() }) }
    }
}

impl From<String> for Address {
    fn from(address: String) -> Self {
        Self(address)
    }
}

impl From<&String> for Address {
    fn from(address: &String) -> Self {
        Self(address.clone())
    }
}

impl From<&str> for Address {
    fn from(address: &str) -> Self {
        Self(address.to_owned())
    }
}

impl From<&Self> for Address {
    fn from(address: &Self) -> Self {
        address.clone()
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(address.to_string())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.escape_debug())
    }
}

/// The members of a group.
///
/// As text they are `ID=ADDRESS`, separated by commas, with `learner:` before each learner:
///
/// ```
/// use sunstar_raft_server::{Members, NodeId};
///
/// let members: Members = "1=10.0.0.1:7000, 2=10.0.0.2:7000, learner:3=10.0.0.3:7000".parse()?;
/// let voters = Members::new([(NodeId(1), "10.0.0.1:7000"), (NodeId(2), "10.0.0.2:7000")]);
/// assert_eq!(members, voters.with_learner(NodeId(3), "10.0.0.3:7000"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Members {
    /// The members that elect leaders. A command is committed once a majority of them has stored it.
    pub voters: BTreeMap<NodeId, Address>,
    /// The members that have a copy and take calls, but count in no majority.
    pub learners: BTreeMap<NodeId, Address>,
}

impl Members {
    /// A group of these voters, without learners.
    pub fn new<A: Into<Address>>(voters: impl IntoIterator<Item = (NodeId, A)>) -> Self {
        let voters = voters.into_iter().map(|(node, address)| (node, address.into())).collect();
        Self { voters, learners: BTreeMap::new() }
    }

    /// Adds a voter, or makes a learner one.
    #[must_use]
    pub fn with_voter(self, node: NodeId, address: impl Into<Address>) -> Self {
        let mut members = self.without(node);
        members.voters.insert(node, address.into());
        members
    }

    /// Adds a learner, or makes a voter one.
    #[must_use]
    pub fn with_learner(self, node: NodeId, address: impl Into<Address>) -> Self {
        let mut members = self.without(node);
        members.learners.insert(node, address.into());
        members
    }

    /// Removes a voter or a learner.
    #[must_use]
    pub fn without(mut self, node: NodeId) -> Self {
        self.voters.remove(&node);
        self.learners.remove(&node);
        self
    }

    /// The address of a voter or a learner.
    pub fn address(&self, node: NodeId) -> Option<&Address> {
        self.voters.get(&node).or_else(|| self.learners.get(&node))
    }

    /// The voters, then the learners.
    pub fn all(&self) -> impl Iterator<Item = (NodeId, &Address)> {
        self.voters.iter().chain(&self.learners).map(|(&node, address)| (node, address))
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.voters.is_empty() {
            return Err(ConfigError::NoVoters);
        }
        let count = self.voters.len() + self.learners.len();
        if count > MEMBERS_MAX {
            return Err(ConfigError::TooManyMembers { count, max: MEMBERS_MAX });
        }
        if let Some(&node) = self.learners.keys().find(|node| self.voters.contains_key(node)) {
            return Err(ConfigError::ListedTwice(node));
        }
        let mut owners = BTreeMap::new();
        for (node, address) in self.all() {
            check_member(node, address)?;
            if let Some(other) = owners.insert(address, node) {
                let (nodes, address) = ([other, node], address.clone());
                return Err(ConfigError::SharedAddress { nodes, address });
            }
        }
        Ok(())
    }
}

pub(crate) fn check_member(node: NodeId, address: &Address) -> Result<(), ConfigError> {
    if node == NodeId(0) { Err(ConfigError::NodeZero) } else { address.check() }
}

impl FromStr for Members {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let mut members = Self::default();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let malformed = || ConfigError::MemberSyntax(item.to_owned());
            let learner = item.strip_prefix(LEARNER);
            let (id, address) = learner.unwrap_or(item).split_once('=').ok_or_else(malformed)?;
            // Logs and errors print node 1 as `n1`.
            let digits = id.trim().strip_prefix('n').unwrap_or(id.trim());
            let node = NodeId(digits.parse().map_err(|_| malformed())?);
            if members.address(node).is_some() {
                return Err(ConfigError::ListedTwice(node));
            }
            let list = if learner.is_some() { &mut members.learners } else { &mut members.voters };
            list.insert(node, address.trim().into());
        }
        members.check()?;
        Ok(members)
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (count, (node, address)) in self.all().enumerate() {
            let comma = if count == 0 { "" } else { "," };
            let role = if self.voters.contains_key(&node) { "" } else { LEARNER };
            write!(f, "{comma}{role}{}={address}", node.0)?;
        }
        Ok(())
    }
}

const LEARNER: &str = "learner:";

/// During a change, a Raft configuration lists the old members and the new ones together.
const MEMBERS_MAX: usize = NODES_MAX / 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_read_as_they_are_printed() {
        let members: Members = " n1 = a:1 ,2=[::1]:2,learner:7=c:3,".parse().unwrap();
        assert_eq!(members.to_string(), "1=a:1,2=[::1]:2,learner:7=c:3");
        assert_eq!(members.to_string().parse(), Ok(members));
    }

    #[test]
    fn a_list_that_makes_no_group_is_refused_by_name() {
        let error = |text: &str| text.parse::<Members>().unwrap_err();
        assert_eq!(error(""), ConfigError::NoVoters);
        assert_eq!(error("learner:1=a:1"), ConfigError::NoVoters);
        assert_eq!(error("0=a:1"), ConfigError::NodeZero);
        assert_eq!(error("1="), ConfigError::AddressLength { bytes: 0 });
        assert_eq!(error("1=a:1,learner:1=b:1"), ConfigError::ListedTwice(NodeId(1)));
        assert_eq!(error("a:1"), ConfigError::MemberSyntax("a:1".to_owned()));
        assert!(matches!(error("1=a:1,2=a:1"), ConfigError::SharedAddress { .. }));
    }
}
