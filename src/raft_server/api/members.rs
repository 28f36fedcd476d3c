//! Who belongs to a group, and where each member listens.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use sunstar_base::NodeId;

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
    /// The non-voting members, which hold a copy and accept requests but count in no majority.
    pub learners: BTreeMap<NodeId, Address>,
}

impl Members {
    /// A group of these voters, without learners.
    pub fn new<A: Into<Address>>(voters: impl IntoIterator<Item = (NodeId, A)>) -> Self {
        let voters = voters.into_iter().map(|(node, address)| (node, address.into())).collect();
        Self { voters, learners: BTreeMap::new() }
    }

    /// Adds a voter, or promotes a learner.
    #[must_use]
    pub fn with_voter(self, node: NodeId, address: impl Into<Address>) -> Self {
        let mut members = self.without(node);
        members.voters.insert(node, address.into());
        members
    }

    /// Adds a learner, or demotes a voter.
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
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (count, (node, address)) in self.all().enumerate() {
            let comma = if count == 0 { "" } else { "," };
            let role = if self.voters.contains_key(&node) { "" } else { LEARNER_PREFIX };
            write!(f, "{comma}{role}{}={address}", node.0)?;
        }
        Ok(())
    }
}

pub(super) const LEARNER_PREFIX: &str = "learner:";
