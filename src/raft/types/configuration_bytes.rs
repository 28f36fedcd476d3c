//! The encoding and validation of a configuration entry's payload.
//!
//! | offset | bytes | what |
//! |---|---|---|
//! | 0 | 2 | number of voters V |
//! | 2 | 2 | number of outgoing voters O |
//! | 4 | 2 | number of learners L |
//! | 6 | 2 | number of future voters N; zero unless a change is staged |
//! | 8 | 8 × (V + O + L + N) | node ids: voters, outgoing voters, learners, future voters, each list ascending |
//! | | 16 each | to the end: a member's node id and the incarnation that counts, ascending |
//!
//! All integers little-endian. At least one voter; at most `NODES_MAX` in a list; no id is 0.
//! A joiner's empty first configuration is eight zeros, which no entry may hold.

use sunstar_base::limits::NODES_MAX;
use sunstar_base::{AlignedBuf, Bytes, Incarnation, NodeId};

use super::Configuration;

const HEADER_BYTES: usize = 8;
const ID_BYTES: usize = 8;
const INCARNATION_BYTES: usize = 16;

/// Why a configuration is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    /// The encoding is truncated, or has trailing bytes.
    #[error("a configuration of a wrong length")]
    Length,
    /// The configuration has no voters.
    #[error("a configuration without voters")]
    NoVoters,
    /// A list has more than `NODES_MAX` nodes.
    #[error("a configuration of too many nodes")]
    TooMany,
    /// A list is not ascending, or names node 0.
    #[error("a configuration whose nodes are not in order, or include node 0")]
    Order,
    /// A node that remains a voter is also listed as a learner.
    #[error("a configuration in which a voter is a learner")]
    VoterAndLearner,
    /// The requested configuration is itself in the middle of a change: it has `outgoing` or `voters_next` set.
    #[error("a configuration on its way to another cannot be asked for")]
    Joint,
    /// A node in `voters_next` is neither a voter nor a learner.
    #[error("a configuration whose staged change is none")]
    Staging,
    /// The list of incarnations is unsorted, repeats a node, names a non-member, or contains incarnation 0.
    #[error("a configuration whose incarnations are not its members'")]
    Incarnations,
    /// A member would vote with a different incarnation (disk), without `Raft::replace_member`.
    #[error("a configuration in which {0} is another incarnation without having been replaced")]
    OtherIncarnation(NodeId),
}

impl Configuration {
    /// Encodes the configuration as an entry's payload. A joining replica's empty configuration can be encoded too,
    /// but no entry may hold it, so only [`SnapshotMeta::decode`](super::super::SnapshotMeta::decode) accepts it.
    ///
    /// # Panics
    /// If it is neither valid (`check`) nor empty.
    pub fn encode(&self) -> Bytes {
        assert!(self.check().is_ok() || *self == Self::default(), "{:?}: {self:?}", self.check());
        let lists = self.node_lists();
        let mut buffer = AlignedBuf::with_capacity(HEADER_BYTES);
        for list in lists {
            let count = u16::try_from(list.len()).expect("at most NODES_MAX");
            buffer.extend_from_slice(&count.to_le_bytes());
        }
        for node in lists.into_iter().flatten() {
            buffer.extend_from_slice(&node.0.to_le_bytes());
        }
        for (node, incarnation) in &self.incarnations {
            buffer.extend_from_slice(&node.0.to_le_bytes());
            buffer.extend_from_slice(&incarnation.0.to_le_bytes());
        }
        debug_assert_eq!(Self::decode_or_empty(&buffer).as_ref(), Ok(self), "does not read back");
        buffer.into()
    }

    /// Decodes the payload of a configuration entry.
    ///
    /// # Errors
    /// If the bytes are not a valid configuration.
    pub fn decode(bytes: &[u8]) -> Result<Self, ConfigurationError> {
        let (header, ids) =
            bytes.split_at_checked(HEADER_BYTES).ok_or(ConfigurationError::Length)?;
        let number = |at: usize| usize::from(u16::from_le_bytes([header[at], header[at + 1]]));
        let counts = [number(0), number(2), number(4), number(6)];
        let listed = ids.split_at_checked(counts.iter().sum::<usize>() * ID_BYTES);
        let (ids, incarnations) = listed.ok_or(ConfigurationError::Length)?;
        if !incarnations.len().is_multiple_of(INCARNATION_BYTES) {
            return Err(ConfigurationError::Length);
        }
        let mut ids = read_u64s(ids).map(NodeId);
        let mut list = |count| ids.by_ref().take(count).collect();
        let [voters, outgoing, learners, voters_next] = counts.map(&mut list);
        let nodes = read_u64s(incarnations).step_by(2).map(NodeId);
        let theirs = read_u64s(incarnations).skip(1).step_by(2).map(Incarnation);
        let incarnations = nodes.zip(theirs).collect();
        let configuration = Self { voters, outgoing, learners, voters_next, incarnations };
        configuration.check()?;
        Ok(configuration)
    }

    /// Decodes a snapshot's configuration, which is empty on a joining replica that has received nothing yet.
    pub(crate) fn decode_or_empty(bytes: &[u8]) -> Result<Self, ConfigurationError> {
        if bytes == [0; HEADER_BYTES] { Ok(Self::default()) } else { Self::decode(bytes) }
    }

    /// Validates the configuration.
    ///
    /// # Errors
    /// The first rule that the configuration violates.
    pub fn check(&self) -> Result<(), ConfigurationError> {
        let lists = self.node_lists();
        if self.voters.is_empty() {
            return Err(ConfigurationError::NoVoters);
        }
        if lists.iter().any(|list| list.len() > NODES_MAX) {
            return Err(ConfigurationError::TooMany);
        }
        let ascending = |list: &[NodeId]| {
            list.first().is_none_or(|node| node.0 > 0) && list.is_sorted_by(|a, b| a < b)
        };
        if !lists.iter().all(|list| ascending(list)) {
            return Err(ConfigurationError::Order);
        }
        if !self.is_incarnation_list_valid() {
            return Err(ConfigurationError::Incarnations);
        }
        if self.is_staged() {
            return self.check_voters_next();
        }
        if self.learners.iter().any(|&node| self.is_incoming(node)) {
            return Err(ConfigurationError::VoterAndLearner);
        }
        Ok(())
    }

    /// Validates `voters_next`. A current voter may also be listed as a learner only if the change demotes it.
    fn check_voters_next(&self) -> Result<(), ConfigurationError> {
        let contains = |list: &[NodeId], node: &NodeId| list.binary_search(node).is_ok();
        let is_member =
            |node: &NodeId| contains(&self.voters, node) || contains(&self.learners, node);
        if !self.voters_next.iter().all(is_member) {
            return Err(ConfigurationError::Staging);
        }
        let stays_voter =
            |node: &NodeId| contains(&self.voters, node) && contains(&self.voters_next, node);
        if self.learners.iter().any(stays_voter) {
            return Err(ConfigurationError::VoterAndLearner);
        }
        Ok(())
    }

    fn is_incarnation_list_valid(&self) -> bool {
        let list = &self.incarnations;
        list.is_sorted_by(|a, b| a.0 < b.0)
            && list.iter().all(|&(node, incarnation)| self.is_member(node) && incarnation.0 > 0)
    }

    fn node_lists(&self) -> [&Vec<NodeId>; 4] {
        [&self.voters, &self.outgoing, &self.learners, &self.voters_next]
    }
}

fn read_u64s(bytes: &[u8]) -> impl Iterator<Item = u64> + '_ {
    bytes.as_chunks::<ID_BYTES>().0.iter().copied().map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn configuration(voters: &[u64], outgoing: &[u64], learners: &[u64]) -> Configuration {
        let [voters, outgoing, learners] = [voters, outgoing, learners].map(node_ids);
        Configuration { voters, outgoing, learners, ..Configuration::default() }
    }

    fn with_incarnations(mut configuration: Configuration, ids: &[(u64, u64)]) -> Configuration {
        let known = ids.iter().map(|&(node, incarnation)| (NodeId(node), Incarnation(incarnation)));
        configuration.incarnations = known.collect();
        configuration
    }

    fn staged_config(voters: &[u64], learners: &[u64], voters_next: &[u64]) -> Configuration {
        Configuration { voters_next: node_ids(voters_next), ..configuration(voters, &[], learners) }
    }

    #[test]
    fn the_encoding_matches_the_documented_layout() {
        let bytes = configuration(&[1, 0x0203], &[], &[9]).encode();
        let expected = [
            [2, 0, 0, 0, 1, 0, 0, 0],
            [1, 0, 0, 0, 0, 0, 0, 0],
            [3, 2, 0, 0, 0, 0, 0, 0],
            [9, 0, 0, 0, 0, 0, 0, 0],
        ];
        assert_eq!(&bytes[..], expected.as_flattened());
    }

    #[test]
    fn configurations_round_trip() {
        let joint = configuration(&[2, 3], &[1, 2], &[1, 7]);
        for configuration in [
            configuration(&[1], &[], &[]),
            joint.clone(),
            staged_config(&[1, 2, 3], &[1, 4, 9], &[2, 3, 4]),
            with_incarnations(joint, &[(1, 5), (3, u64::MAX), (7, 6)]),
            Configuration { outgoing: node_ids(&[1, 2]), ..staged_config(&[1], &[2], &[1, 2]) },
        ] {
            assert_eq!(Configuration::decode(&configuration.encode()), Ok(configuration));
        }
    }

    #[test]
    fn invalid_configurations_get_specific_errors() {
        use ConfigurationError::{
            Incarnations, Length, NoVoters, Order, Staging, TooMany, VoterAndLearner,
        };
        let many: Vec<u64> = (1..=NODES_MAX as u64 + 1).collect();
        for (bad, error) in [
            (configuration(&[], &[1], &[]), NoVoters),
            (configuration(&[2, 1], &[], &[]), Order),
            (configuration(&[1, 1], &[], &[]), Order),
            (configuration(&[0, 1], &[], &[]), Order),
            (configuration(&[1], &[], &[1]), VoterAndLearner),
            (configuration(&many, &[], &[]), TooMany),
            (staged_config(&[1, 2], &[3], &[4]), Staging),
            (staged_config(&[1, 2], &[2, 3], &[2, 3]), VoterAndLearner),
            (with_incarnations(configuration(&[1], &[], &[]), &[(2, 5)]), Incarnations),
            (with_incarnations(configuration(&[1, 2], &[], &[]), &[(2, 5), (1, 5)]), Incarnations),
            (with_incarnations(configuration(&[1, 2], &[], &[]), &[(2, 5), (2, 6)]), Incarnations),
            (with_incarnations(configuration(&[1], &[], &[]), &[(1, 0)]), Incarnations),
        ] {
            assert_eq!(bad.check(), Err(error), "{bad:?}");
        }
        assert_eq!(Configuration::decode(&[1, 0, 0, 0, 0, 0, 0]), Err(Length));
        assert_eq!(Configuration::decode(&[255; 64]), Err(Length));
        let mut long = configuration(&[1], &[], &[]).encode().to_vec();
        long.push(0);
        assert_eq!(Configuration::decode(&long), Err(Length));
    }
}
