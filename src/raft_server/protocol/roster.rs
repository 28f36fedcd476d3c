//! What a group says of itself: its charter, which never changes, and its roster, which its log changes.
//!
//! The roster is what was asked for. The Raft configurations of the lanes follow it, step by step (`group::steering`).

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Incarnation, NodeId};
use sunstar_raft::Configuration;

use super::codec::{Malformed, Put, Reader, length};
use crate::api::config::Founding;
use crate::api::error::ConfigError;
use crate::api::machine::MemberChange;
use crate::api::members::{Address, Members};
use crate::api::validation::check_member;

/// The incarnation of every member. Raft lets an empty learner whose incarnation is named become certain without
/// hearing from every voter, which it must if it is to replace a dead one. That is safe with one name for all disks.
pub(super) const INCARNATION: Incarnation = Incarnation(1);

/// The first generation of a group that began with an import. No founded group comes near it.
pub(super) const IMPORTED: u64 = 1 << 48;

/// What was settled when the group was founded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Charter {
    /// Drawn at random, so that members of two groups with one ID never mix their logs.
    pub identity: u64,
    pub founding: Founding,
}

/// The members and leaders that were last asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Roster {
    /// How often the roster has changed.
    pub generation: u64,
    pub members: Members,
    /// The addresses of former members that some lane still had when the roster last changed.
    pub leavers: BTreeMap<NodeId, Address>,
    /// The lanes whose leader was chosen by a caller.
    pub leaders: BTreeMap<u16, NodeId>,
}

/// A change of the roster. It is decided where it is applied, so two callers cannot undo each other's by mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Members(Members),
    Voter(NodeId, Address),
    Learner(NodeId, Address),
    /// Adds a learner, unless the node is a member.
    Admit(NodeId, Address),
    Remove(NodeId),
    Leader(u16, NodeId),
}

impl Charter {
    pub(super) fn first_roster(&self) -> Roster {
        let members = self.founding.members.clone();
        Roster { generation: 0, members, leavers: BTreeMap::new(), leaders: BTreeMap::new() }
    }

    pub(super) fn first_configuration(&self) -> Configuration {
        let members = &self.founding.members;
        let voters: Vec<NodeId> = members.voters.keys().copied().collect();
        configuration(&voters, &members.all().map(|(node, _)| node).collect())
    }

    /// The IDs of the group's logs.
    pub(crate) fn logs(&self, group: GroupId) -> impl Iterator<Item = GroupId> + use<> {
        (0..self.founding.lanes).map(move |lane| group.with_lane(lane))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.identity);
        encode_founding(&self.founding, out);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { identity: reader.u64()?, founding: decode_founding(reader)? })
    }
}

pub(super) fn encode_founding(founding: &Founding, out: &mut Vec<u8>) {
    out.put_u16(founding.lanes);
    out.put_members(&founding.members);
}

pub(super) fn decode_founding(reader: &mut Reader<'_>) -> Result<Founding, Malformed> {
    let founding = Founding { lanes: reader.u16()?, members: reader.members()? };
    founding.check().map_err(|_| Malformed::Invalid("number of lanes"))?;
    Ok(founding)
}

/// The configuration in which `voters`, which are sorted, vote and the other `members` learn.
pub(super) fn configuration(voters: &[NodeId], members: &BTreeSet<NodeId>) -> Configuration {
    Configuration {
        voters: voters.to_vec(),
        learners: members.iter().copied().filter(|node| !voters.contains(node)).collect(),
        incarnations: members.iter().map(|&node| (node, INCARNATION)).collect(),
        ..Configuration::default()
    }
}

impl Roster {
    pub(super) fn lists(&self, node: NodeId) -> bool {
        self.members.address(node).is_some()
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = (NodeId, &Address)> {
        self.leavers.iter().map(|(&node, address)| (node, address)).chain(self.members.all())
    }

    pub(super) fn is_imported(&self) -> bool {
        self.generation >= IMPORTED
    }

    /// The addresses of the voters that are not among those of `founders`.
    pub(super) fn beyond<'a>(&'a self, founders: &'a Members) -> impl Iterator<Item = &'a Address> {
        let is_beyond =
            |(node, address): &(&NodeId, &Address)| founders.voters.get(node) != Some(address);
        self.members.voters.iter().filter(is_beyond).map(|(_, address)| address)
    }

    /// Who ought to lead a lane. Unless a caller chose, the lanes of all groups are dealt out to the voters in turn.
    pub(super) fn preferred_leader(&self, group: GroupId, lane: u16) -> NodeId {
        self.leaders.get(&lane).copied().unwrap_or_else(|| {
            let turn = (group.0 as usize + usize::from(lane)) % self.members.voters.len();
            *self.members.voters.keys().nth(turn).expect("below their number")
        })
    }

    /// Carries a change out. `is_in_a_lane` says whose address is still needed. Returns what the state machine is to see,
    /// unless the members stay the same.
    pub(super) fn apply(
        &mut self,
        change: &Change,
        lanes: u16,
        is_in_a_lane: impl Fn(NodeId) -> bool,
    ) -> Result<Option<MemberChange>, ConfigError> {
        if self.fulfils(change) {
            return Ok(None);
        }
        let old = self.members.clone();
        let members = match change.clone() {
            Change::Members(members) => members,
            Change::Voter(node, address) => old.with_voter(node, address),
            Change::Learner(node, address) | Change::Admit(node, address) => {
                old.with_learner(node, address)
            }
            Change::Remove(node) => old.without(node),
            Change::Leader(lane, _) if lane >= lanes => {
                return Err(ConfigError::NoSuchLane { lane, lanes });
            }
            Change::Leader(_, node) if !old.voters.contains_key(&node) => {
                return Err(ConfigError::NotAVoter(node));
            }
            Change::Leader(lane, node) => {
                self.leaders.insert(lane, node);
                old
            }
        };
        members.check()?;
        let leaves =
            |&(node, _): &(NodeId, &Address)| members.address(node).is_none() && is_in_a_lane(node);
        self.leavers = self.addresses().filter(leaves).map(|(n, at)| (n, at.clone())).collect();
        self.leaders.retain(|_, node| members.voters.contains_key(node));
        let old = std::mem::replace(&mut self.members, members.clone());
        self.generation += 1;
        Ok((old != members).then_some(MemberChange { old, new: members, version: self.generation }))
    }

    /// Whether the roster says what the change asks for.
    pub(super) fn fulfils(&self, change: &Change) -> bool {
        match change {
            Change::Members(members) => self.members == *members,
            Change::Voter(node, address) => self.members.voters.get(node) == Some(address),
            Change::Learner(node, address) => self.members.learners.get(node) == Some(address),
            Change::Admit(node, _) => self.lists(*node),
            Change::Remove(node) => !self.lists(*node),
            Change::Leader(lane, node) => self.leaders.get(lane) == Some(node),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.generation);
        out.put_members(&self.members);
        out.put_addresses(&self.leavers);
        out.put_u32(length(self.leaders.len()));
        for (&lane, node) in &self.leaders {
            out.put_u16(lane);
            out.put_u64(node.0);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (generation, members, leavers) =
            (reader.u64()?, reader.members()?, reader.addresses()?);
        let chosen = (0..reader.u32()?).map(|_| Ok((reader.u16()?, reader.node()?)));
        Ok(Self { generation, members, leavers, leaders: chosen.collect::<Result<_, _>>()? })
    }
}

impl Change {
    /// Checks what does not depend on the roster. Only a change that passes can be decoded again.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        match self {
            Self::Members(members) => members.check(),
            Self::Voter(node, address)
            | Self::Learner(node, address)
            | Self::Admit(node, address) => check_member(*node, address),
            Self::Remove(NodeId(0)) | Self::Leader(_, NodeId(0)) => Err(ConfigError::NodeZero),
            Self::Remove(_) | Self::Leader(..) => Ok(()),
        }
    }

    /// The addresses that the change names.
    pub(super) fn addresses(&self) -> Vec<(NodeId, &Address)> {
        match self {
            Self::Members(members) => members.all().collect(),
            Self::Voter(node, address)
            | Self::Learner(node, address)
            | Self::Admit(node, address) => {
                vec![(*node, address)]
            }
            Self::Remove(_) | Self::Leader(..) => Vec::new(),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Members(_) => 1,
            Self::Voter(..) => 2,
            Self::Learner(..) => 3,
            Self::Admit(..) => 4,
            Self::Remove(_) => 5,
            Self::Leader(..) => 6,
        });
        match self {
            Self::Members(members) => out.put_members(members),
            Self::Voter(node, address)
            | Self::Learner(node, address)
            | Self::Admit(node, address) => {
                out.put_member(*node, address);
            }
            Self::Remove(node) => out.put_u64(node.0),
            Self::Leader(lane, node) => {
                out.put_u16(*lane);
                out.put_u64(node.0);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        match reader.u8()? {
            1 => reader.members().map(Self::Members),
            2 => reader.member().map(|(node, address)| Self::Voter(node, address)),
            3 => reader.member().map(|(node, address)| Self::Learner(node, address)),
            4 => reader.member().map(|(node, address)| Self::Admit(node, address)),
            5 => reader.node().map(Self::Remove),
            6 => Ok(Self::Leader(reader.u16()?, reader.node()?)),
            _ => Err(Malformed::Invalid("kind of change")),
        }
    }
}
