//! Checks addresses and lists of members, and reads a list from text.

use std::collections::BTreeMap;
use std::str::FromStr;

use sunstar_base::NodeId;
use sunstar_base::limits::NODES_MAX;

use super::error::ConfigError;
use super::members::{Address, LEARNER_PREFIX, Members};

impl Address {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let fits = (1..=Self::BYTES_MAX).contains(&self.as_str().len());
        if fits { Ok(()) } else { Err(ConfigError::AddressLength { bytes: self.as_str().len() }) }
    }
}

impl Members {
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
            let learner = item.strip_prefix(LEARNER_PREFIX);
            let (id, address) = learner.unwrap_or(item).split_once('=').ok_or_else(malformed)?;
            // Accept an `n` prefix, because logs and errors print node 1 as `n1`.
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

/// The limit on a group's members. Below Raft's limit, because a joint configuration lists old and new members.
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
    fn an_invalid_member_list_gives_a_specific_error() {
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
