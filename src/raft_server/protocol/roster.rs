//! A group's metadata: the immutable record of its creation, and its requested membership (the *roster*).
//!
//! Log entries change the roster. Each Raft log's configuration then follows it step by step (`group::membership`).

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Incarnation, NodeId};
use sunstar_raft::Configuration;

use super::codec::{Malformed, PutFields, Reader, length_u32};
use crate::api::config::InitialConfig;
use crate::api::error::ConfigError;
use crate::api::machine::MemberChange;
use crate::api::members::{Address, Members};
use crate::api::validation::check_member;

/// The disk ID (incarnation) listed for every member. A learner with an empty disk normally needs a response from every
/// voter, so it could never replace a dead one. Raft waives that if the configuration lists the learner's disk ID, and
/// one ID for all disks is safe for this purpose.
pub(super) const PLACEHOLDER_INCARNATION: Incarnation = Incarnation(1);

/// The lowest membership version of an imported group. It is so high that it marks the group as imported.
pub(super) const IMPORTED_ROSTER_VERSION: u64 = 1 << 48;
/// An imported group starts at a multiple of this version, which tells its first roster from later ones.
const IMPORT_VERSION_STEP: u64 = 1 << 32;

/// The immutable settings that were fixed when the group was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundingRecord {
    /// A random id, so that members of two groups with the same group ID never mix their logs.
    pub unique_id: u64,
    pub config: InitialConfig,
}

/// A group's target membership and preferred lane leaders, as most recently requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Roster {
    /// The membership version, which increases with each change of the members or preferred leaders.
    pub version: u64,
    pub members: Members,
    /// The addresses of removed members that were still in some lane's Raft configuration at the last change.
    pub leaving_members: BTreeMap<NodeId, Address>,
    /// The leaders that the application prefers, by the number of the group's Raft log (lane) that each should lead.
    pub preferred: BTreeMap<u16, NodeId>,
}

/// A membership or leader change. Evaluated when it is applied, so concurrent callers do not undo each other's changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    SetMembers(Members),
    AddVoter(NodeId, Address),
    AddLearner(NodeId, Address),
    /// Adds a learner, unless the node is a member.
    AdmitJoiner(NodeId, Address),
    Remove(NodeId),
    SetLeader(u16, NodeId),
}

impl FoundingRecord {
    pub(super) fn first_roster(&self) -> Roster {
        let members = self.config.members.clone();
        Roster { version: 0, members, leaving_members: BTreeMap::new(), preferred: BTreeMap::new() }
    }

    pub(super) fn first_configuration(&self) -> Configuration {
        let members = &self.config.members;
        let voters: Vec<NodeId> = members.voters.keys().copied().collect();
        raft_config(&voters, &members.all().map(|(node, _)| node).collect())
    }

    pub(crate) fn raft_log_ids(&self, group: GroupId) -> impl Iterator<Item = GroupId> + use<> {
        (0..self.config.lanes).map(move |lane| group.with_lane(lane))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.unique_id);
        encode_initial_config(&self.config, out);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { unique_id: reader.u64()?, config: decode_initial_config(reader)? })
    }
}

pub(super) fn encode_initial_config(founding: &InitialConfig, out: &mut Vec<u8>) {
    out.put_u16(founding.lanes);
    out.put_members(&founding.members);
}

pub(super) fn decode_initial_config(reader: &mut Reader<'_>) -> Result<InitialConfig, Malformed> {
    let founding = InitialConfig { lanes: reader.u16()?, members: reader.read_members()? };
    founding.check().map_err(|_| Malformed::Invalid("number of lanes"))?;
    Ok(founding)
}

/// Builds the Raft configuration with the sorted `voters`, and all other `members` as learners.
pub(super) fn raft_config(voters: &[NodeId], members: &BTreeSet<NodeId>) -> Configuration {
    Configuration {
        voters: voters.to_vec(),
        learners: members.iter().copied().filter(|node| !voters.contains(node)).collect(),
        incarnations: members.iter().map(|&node| (node, PLACEHOLDER_INCARNATION)).collect(),
        ..Configuration::default()
    }
}

/// Returns the first membership version of a group that imports a state. The state machine may remember `exported`.
pub(super) fn version_after_import(exported: u64) -> u64 {
    let step = exported / IMPORT_VERSION_STEP + 1;
    step.saturating_mul(IMPORT_VERSION_STEP).max(IMPORTED_ROSTER_VERSION)
}

impl Roster {
    pub(super) fn has_member(&self, node: NodeId) -> bool {
        self.members.address(node).is_some()
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = (NodeId, &Address)> {
        let leaving = self.leaving_members.iter().map(|(&node, address)| (node, address));
        leaving.chain(self.members.all())
    }

    pub(super) fn is_from_imported_state(&self) -> bool {
        self.version >= IMPORTED_ROSTER_VERSION
    }

    pub(super) fn is_first_after_import(&self) -> bool {
        self.is_from_imported_state() && self.version.is_multiple_of(IMPORT_VERSION_STEP)
    }

    /// Returns the addresses of the voters that `founders` does not list as voters at the same address.
    pub(super) fn voters_not_in<'a>(
        &'a self,
        founders: &'a Members,
    ) -> impl Iterator<Item = &'a Address> {
        let is_beyond =
            |(node, address): &(&NodeId, &Address)| founders.voters.get(node) != Some(address);
        self.members.voters.iter().filter(is_beyond).map(|(_, address)| address)
    }

    /// Returns who should lead one of the group's logs (`lane`): the user's choice, or else the voters in rotation.
    pub(super) fn preferred_leader(&self, group: GroupId, lane: u16) -> NodeId {
        self.preferred.get(&lane).copied().unwrap_or_else(|| {
            let turn = (group.0 as usize + usize::from(lane)) % self.members.voters.len();
            *self.members.voters.keys().nth(turn).expect("below their number")
        })
    }

    /// Applies a membership change. A former member's address is kept while one of the group's Raft logs still has that
    /// member (`is_in_a_lane`). Returns the state machine's notification, or `None` if the members are unchanged.
    pub(super) fn apply(
        &mut self,
        change: &MembershipChange,
        lanes: u16,
        is_in_a_lane: impl Fn(NodeId) -> bool,
    ) -> Result<Option<MemberChange>, ConfigError> {
        if self.already_includes_change(change) {
            return Ok(None);
        }
        let old = self.members.clone();
        let members = match change.clone() {
            MembershipChange::SetMembers(members) => members,
            MembershipChange::AddVoter(node, address) => old.with_voter(node, address),
            MembershipChange::AddLearner(node, address)
            | MembershipChange::AdmitJoiner(node, address) => old.with_learner(node, address),
            MembershipChange::Remove(node) => old.without(node),
            MembershipChange::SetLeader(lane, _) if lane >= lanes => {
                return Err(ConfigError::NoSuchLane { lane, lanes });
            }
            MembershipChange::SetLeader(_, node) if !old.voters.contains_key(&node) => {
                return Err(ConfigError::NotAVoter(node));
            }
            MembershipChange::SetLeader(lane, node) => {
                self.preferred.insert(lane, node);
                old
            }
        };
        members.check()?;
        let leaves =
            |&(node, _): &(NodeId, &Address)| members.address(node).is_none() && is_in_a_lane(node);
        self.leaving_members =
            self.addresses().filter(leaves).map(|(n, at)| (n, at.clone())).collect();
        self.preferred.retain(|_, node| members.voters.contains_key(node));
        let old = std::mem::replace(&mut self.members, members.clone());
        self.version += 1;
        Ok((old != members).then_some(MemberChange { old, new: members, version: self.version }))
    }

    pub(super) fn already_includes_change(&self, change: &MembershipChange) -> bool {
        match change {
            MembershipChange::SetMembers(members) => self.members == *members,
            MembershipChange::AddVoter(node, address) => {
                self.members.voters.get(node) == Some(address)
            }
            MembershipChange::AddLearner(node, address) => {
                self.members.learners.get(node) == Some(address)
            }
            MembershipChange::AdmitJoiner(node, _) => self.has_member(*node),
            MembershipChange::Remove(node) => !self.has_member(*node),
            MembershipChange::SetLeader(lane, node) => self.preferred.get(lane) == Some(node),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.version);
        out.put_members(&self.members);
        out.put_addresses(&self.leaving_members);
        out.put_u32(length_u32(self.preferred.len()));
        for (&lane, node) in &self.preferred {
            out.put_u16(lane);
            out.put_u64(node.0);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (version, members, leaving_members) =
            (reader.u64()?, reader.read_members()?, reader.read_addresses()?);
        let chosen = (0..reader.u32()?).map(|_| Ok((reader.u16()?, reader.read_node()?)));
        Ok(Self { version, members, leaving_members, preferred: chosen.collect::<Result<_, _>>()? })
    }
}

impl MembershipChange {
    /// Validates the change on its own, without the current members. Only a valid change can be decoded again.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        match self {
            Self::SetMembers(members) => members.check(),
            Self::AddVoter(node, address)
            | Self::AddLearner(node, address)
            | Self::AdmitJoiner(node, address) => check_member(*node, address),
            Self::Remove(NodeId(0)) | Self::SetLeader(_, NodeId(0)) => Err(ConfigError::NodeZero),
            Self::Remove(_) | Self::SetLeader(..) => Ok(()),
        }
    }

    pub(super) fn addresses(&self) -> Vec<(NodeId, &Address)> {
        match self {
            Self::SetMembers(members) => members.all().collect(),
            Self::AddVoter(node, address)
            | Self::AddLearner(node, address)
            | Self::AdmitJoiner(node, address) => {
                vec![(*node, address)]
            }
            Self::Remove(_) | Self::SetLeader(..) => Vec::new(),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Self::SetMembers(_) => 1,
            Self::AddVoter(..) => 2,
            Self::AddLearner(..) => 3,
            Self::AdmitJoiner(..) => 4,
            Self::Remove(_) => 5,
            Self::SetLeader(..) => 6,
        });
        match self {
            Self::SetMembers(members) => out.put_members(members),
            Self::AddVoter(node, address)
            | Self::AddLearner(node, address)
            | Self::AdmitJoiner(node, address) => {
                out.put_member(*node, address);
            }
            Self::Remove(node) => out.put_u64(node.0),
            Self::SetLeader(lane, node) => {
                out.put_u16(*lane);
                out.put_u64(node.0);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.u8()? {
            1 => reader.read_members().map(Self::SetMembers),
            2 => reader.read_member().map(|(node, address)| Self::AddVoter(node, address)),
            3 => reader.read_member().map(|(node, address)| Self::AddLearner(node, address)),
            4 => reader.read_member().map(|(node, address)| Self::AdmitJoiner(node, address)),
            5 => reader.read_node().map(Self::Remove),
            6 => Ok(Self::SetLeader(reader.u16()?, reader.read_node()?)),
            _ => Err(Malformed::Invalid("kind of change")),
        }
    }
}
