//! How a server with empty storage finds its group, or founds it.
//!
//! Empty storage may be lost storage, so the server asks before it does anything else. If any host describes the
//! group, the server enrols in that one. Only the founder with the lowest ID founds, and only when
//!
//! - every other founding voter has answered that it is empty too, and was given the same members;
//! - it has listened for an election timeout, in which members that joined later would have made contact. An idle group
//!   sends nothing, so the server reports that it is empty to every host that it receives a frame from;
//! - every host that made contact has since said that it knows no such group;
//! - no founder's tombstone says that the group went on without that founder. If it went on with it, the members that
//!   the tombstone names count as having made contact.
//!
//! A single founder that is cut off from the others cannot tell that from a first start. It founds a group with another
//! identity, so no log is harmed, and stops when it learns of the older one.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_merge::Cut;
use sunstar_raft::Doubt;

use crate::api::config::{Bootstrap, InitialConfig};
use crate::api::error::{ConfigError, Reason};
use crate::api::members::{Address, Members};
use crate::parts::StoredLog;
use crate::protocol::context::Context;
use crate::protocol::frame::{GroupInfo, HostMsg, SenderInfo};
use crate::protocol::roster::FoundingRecord;
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader};

#[derive(Clone)]
pub(super) struct GroupDiscovery {
    bootstrap: Bootstrap,
    /// The hosts that may be members, because they treated this host as one or appeared in a member list. A host is
    /// removed if it reports not knowing the group.
    possible_members: BTreeSet<Address>,
    /// The founding members that have reported having no stored state for the group.
    uninitialized_founders: BTreeSet<NodeId>,
    may_create_group_at: Time,
    next_query_at: Time,
    /// The group's settings and membership, once a member has sent a version that includes this host.
    group_info: Option<GroupInfo>,
    /// The group's remaining members, as this host recorded them when it deleted its replica.
    members_at_deletion: Option<Members>,
    /// Why the group's state machine last refused to admit this host.
    veto: Option<String>,
}

/// The initial state that a server stores before it participates in a group.
pub(super) struct InitialReplicaState {
    /// The header of the empty snapshot that precedes the group's first entry.
    pub header: SnapshotHeader,
    pub possible_data_loss: Doubt,
    /// The group's creation settings and membership, as reported by a member. `None` if this server creates it.
    pub group_info: Option<GroupInfo>,
}

impl GroupDiscovery {
    pub(super) fn new(bootstrap: Bootstrap, hint: Option<Address>) -> Self {
        Self {
            bootstrap,
            possible_members: hint.into_iter().collect(),
            uninitialized_founders: BTreeSet::new(),
            may_create_group_at: Time(0),
            next_query_at: Time(0),
            group_info: None,
            members_at_deletion: None,
            veto: None,
        }
    }

    pub(super) fn bootstrap(&self) -> &Bootstrap {
        &self.bootstrap
    }

    /// Starts looking for the group, once the storage is known to hold at most the tombstone of a deleted replica.
    pub(super) fn begin(
        &mut self,
        context: &Context,
        tombstone: Option<SnapshotHeader>,
    ) -> Result<(), ConfigError> {
        self.may_create_group_at = context.after_election_timeouts(1);
        let founding = match &self.bootstrap {
            Bootstrap::Create(founding) => founding,
            Bootstrap::Join(contacts) => {
                return contacts.iter().try_for_each(|it| context.check_address(it));
            }
        };
        if let Some(SnapshotHeader { founding_record, roster, .. }) = tombstone
            && (founding_record.config == *founding || roster.is_from_imported_state())
            && roster.voters_not_in(&founding.members).next().is_some()
        {
            self.possible_members.extend(roster.voters_not_in(&founding.members).cloned());
            self.possible_members.remove(&context.config.address);
            self.members_at_deletion = Some(roster.members);
        }
        check_founder(context, &founding.members)
    }

    /// Returns why a request has timed out during the search.
    pub(super) fn timeout_reason(&self, context: &Context) -> Reason {
        let moved = self.members_at_deletion(context).cloned().map(Reason::Moved);
        moved.or_else(|| self.veto.clone().map(Reason::Vetoed)).unwrap_or(Reason::NotFound)
    }

    /// If this host deleted its replica and must not create the group anew, returns the members at the deletion.
    fn members_at_deletion(&self, context: &Context) -> Option<&Members> {
        let has_left =
            |members: &Members| members.address(context.node()) != Some(&context.config.address);
        self.members_at_deletion
            .as_ref()
            .filter(|members| has_left(members) || !self.possible_members.is_empty())
    }

    pub(super) fn receive(
        &mut self,
        context: &mut Context,
        group: GroupId,
        sender: &SenderInfo<'_>,
        message: HostMsg<'_>,
    ) -> Result<(), Reason> {
        let founding = if let Bootstrap::Create(it) = &self.bootstrap { Some(it) } else { None };
        if matches!(message, HostMsg::Uninitialized(_) | HostMsg::NotRunning) {
            self.possible_members.remove(&sender.address.into());
        }
        match (message, founding) {
            (HostMsg::Discover { .. }, _) => {
                let config = founding.filter(|_| self.members_at_deletion(context).is_none());
                context.outbox.reply(sender, group, &HostMsg::Uninitialized(config.cloned()));
            }
            (HostMsg::Group { .. }, _) if self.possible_members.insert(sender.address.into()) => {
                self.next_query_at = context.now;
            }
            (HostMsg::Uninitialized(Some(theirs)), Some(ours)) if theirs == *ours => {
                self.uninitialized_founders.insert(sender.node);
            }
            (HostMsg::Uninitialized(Some(InitialConfig { members, lanes })), Some(_)) => {
                let error = ConfigError::FoundersDiffer { node: sender.node, members, lanes };
                return Err(Reason::Config(error));
            }
            (HostMsg::JoinVetoed(text), None) => {
                context.warn_throttled(format_args!(
                    "{group} has vetoed this host's admission: {text}"
                ));
                self.veto = Some(text);
            }
            (HostMsg::GroupInfo(description), _) => {
                let members = &description.roster.members;
                let is_founder =
                    founding.is_some_and(|it| *it == description.founding_record.config);
                match is_this_host_a_member(context, members) {
                    Ok(true) => self.group_info = Some(*description),
                    Ok(false) if description.has_converged && is_founder => {
                        return Err(Reason::NotAMember);
                    }
                    Err(error) if description.has_converged => return Err(Reason::Config(error)),
                    // The sender's member list may be outdated, but proves that the group exists. Ask those members.
                    _ => {
                        let addresses = members.all().map(|(_, address)| address);
                        let others = addresses.filter(|it| **it != context.config.address);
                        self.possible_members
                            .extend(others.cloned().chain([sender.address.into()]));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Sends discovery requests if due. Returns the initial state once the group is discovered or created.
    pub(super) fn poll_for_initial_state(
        &mut self,
        context: &mut Context,
        group: GroupId,
    ) -> Option<InitialReplicaState> {
        let own = context.node();
        if let Some(description) = self.group_info.take() {
            let record = description.founding_record.clone();
            // An initial voter with empty storage may have lost its disk. So if the group may have held elections, it
            // must assume that it has voted before, and that the membership may have changed since.
            let has_voted = description.may_have_held_election
                && record.config.members.voters.contains_key(&own);
            let doubt = if has_voted { Doubt::Votes } else { Doubt::Blank };
            return Some(InitialReplicaState::new(group, record, doubt, Some(description)));
        }
        if let Bootstrap::Create(founding) = &self.bootstrap
            && self.may_create_group(context, &founding.members)
        {
            tracing::info!(node = %own, %group, members = %founding.members, "founding the group");
            let record =
                FoundingRecord { unique_id: context.random.u64(..), config: founding.clone() };
            return Some(InitialReplicaState::new(group, record, Doubt::Blank, None));
        }
        if context.now >= self.next_query_at {
            self.next_query_at = context.now + Micros(2 * context.heartbeat_interval.0);
            let (contacts, wants_to_join): (BTreeSet<&Address>, bool) = match &self.bootstrap {
                Bootstrap::Create(founding) => {
                    (founding.members.all().map(|it| it.1).collect(), false)
                }
                Bootstrap::Join(contacts) => (contacts.iter().collect(), !contacts.is_empty()),
            };
            let callers = self.possible_members.iter().filter(|caller| !contacts.contains(caller));
            for address in contacts.iter().copied().chain(callers) {
                if *address != context.config.address {
                    let query = HostMsg::Discover { wants_to_join };
                    context.outbox.send_to_address(address, group, &query);
                }
            }
            for address in context.peers.addresses().filter(|it| !contacts.contains(it)) {
                context.outbox.send_to_address(address, group, &HostMsg::Uninitialized(None));
            }
        }
        None
    }

    /// Returns a new group's initial members, and the voters yet to respond. Both are empty if this host is joining.
    pub(super) fn founders_and_silent_voters(&self, own: NodeId) -> (Members, Vec<NodeId>) {
        let Bootstrap::Create(InitialConfig { members, .. }) = &self.bootstrap else {
            return (Members::default(), Vec::new());
        };
        let is_missing =
            |node: &NodeId| *node != own && !self.uninitialized_founders.contains(node);
        (members.clone(), members.voters.keys().copied().filter(is_missing).collect())
    }

    pub(super) fn deadline(&self) -> Time {
        self.next_query_at
    }

    fn may_create_group(&self, context: &Context, members: &Members) -> bool {
        let mut voters = members.voters.keys();
        voters.next() == Some(&context.node())
            && voters.all(|voter| self.uninitialized_founders.contains(voter))
            && self.possible_members.is_empty()
            && self.members_at_deletion(context).is_none()
            && context.now >= self.may_create_group_at
    }
}

/// Checks that a new group's initial members include this host, and that all their addresses are valid.
pub(super) fn check_founder(context: &Context, members: &Members) -> Result<(), ConfigError> {
    if !is_this_host_a_member(context, members)? {
        return Err(ConfigError::NotAFounder { node: context.node(), members: members.clone() });
    }
    members.all().try_for_each(|(_, address)| context.check_address(address))
}

fn is_this_host_a_member(context: &Context, members: &Members) -> Result<bool, ConfigError> {
    let (node, own) = (context.node(), &context.config.address);
    match members.address(node) {
        Some(listed) if listed != own => {
            Err(ConfigError::OtherAddress { node, listed: listed.clone(), own: own.clone() })
        }
        listed => Ok(listed.is_some()),
    }
}

impl InitialReplicaState {
    fn new(
        group: GroupId,
        founding_record: FoundingRecord,
        possible_data_loss: Doubt,
        group_info: Option<GroupInfo>,
    ) -> Self {
        let (roster, cut) =
            (founding_record.first_roster(), Cut::first(founding_record.raft_log_ids(group)));
        let body_kind = SnapshotBodyKind::PLAIN;
        let header = SnapshotHeader { founding_record, roster, command_count: 0, cut, body_kind };
        Self { header, possible_data_loss, group_info }
    }

    pub(super) fn new_empty_raft_logs(&self) -> Vec<StoredLog> {
        let log = StoredLog { doubt: Some(self.possible_data_loss), ..StoredLog::default() };
        vec![log; self.header.cut.lanes.len()]
    }
}
