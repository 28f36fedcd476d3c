//! How a server with empty storage finds its group, or founds it.
//!
//! Empty storage may be lost storage, so the server asks before it does anything else. If any host describes the
//! group, the server enrols in that one. Only the founder with the lowest ID founds, and only when
//!
//! - every other founding voter has answered that it is empty too, and was given the same members;
//! - it has listened for an election timeout, in which members that joined later would have called. An idle group calls
//!   nobody, so the server tells every host that it hears from that it is empty;
//! - every host that did call has since said that it knows no such group;
//! - no founder's tombstone says that the group went on without that founder. If it went on with it, the members that the
//!   tombstone names count as callers.
//!
//! A single founder that is cut off from the others cannot tell that from a first start. It founds a group with another
//! identity, so no log is harmed, and stops when it hears of the older one.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_merge::Cut;
use sunstar_raft::Doubt;

use crate::api::config::{Founding, Origin};
use crate::api::error::{ConfigError, Reason};
use crate::api::members::{Address, Members};
use crate::parts::StoredLog;
use crate::protocol::context::Context;
use crate::protocol::frame::{Description, Note, Sender};
use crate::protocol::image::{Contents, Header};
use crate::protocol::roster::Charter;

#[derive(Clone)]
pub(super) struct Seeker {
    origin: Origin,
    /// The hosts that took this one for a member or were named as members, and have not said since that they know no such group.
    callers: BTreeSet<Address>,
    /// The founders that have answered that they are empty.
    blank: BTreeSet<NodeId>,
    /// Before then the group is not founded.
    listens_until: Time,
    ask_at: Time,
    /// A description that lists this host.
    found: Option<Description>,
    /// The members with which the group went on, if a tombstone says so.
    successors: Option<Members>,
}

/// What a server stores before it takes part in a group.
pub(super) struct Enrolment {
    /// The state before the group's first entry.
    pub header: Header,
    pub doubt: Doubt,
    /// What a member said of the group, unless this server founds it.
    pub description: Option<Description>,
}

impl Seeker {
    pub(super) fn new(origin: Origin, rumour: Option<Address>) -> Self {
        let (callers, blank) = (rumour.into_iter().collect(), BTreeSet::new());
        Self {
            origin,
            callers,
            blank,
            listens_until: Time(0),
            ask_at: Time(0),
            found: None,
            successors: None,
        }
    }

    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The storage has turned out to be empty, but for a tombstone perhaps.
    pub(super) fn begin(
        &mut self,
        context: &Context,
        tombstone: Option<Header>,
    ) -> Result<(), ConfigError> {
        self.listens_until = context.after_timeouts(1);
        let founding = match &self.origin {
            Origin::Found(founding) => founding,
            Origin::Join(contacts) => {
                return contacts.iter().try_for_each(|it| context.check_address(it));
            }
        };
        if let Some(Header { charter, roster, .. }) = tombstone
            && (charter.founding == *founding || roster.is_imported())
            && roster.beyond(&founding.members).next().is_some()
        {
            self.callers.extend(roster.beyond(&founding.members).cloned());
            self.callers.remove(&context.config.address);
            self.successors = Some(roster.members);
        }
        check_founder(context, &founding.members)
    }

    /// The members for whose sake this host takes no part in a founding.
    pub(super) fn moved_to(&self, context: &Context) -> Option<&Members> {
        let has_left =
            |members: &Members| members.address(context.node()) != Some(&context.config.address);
        self.successors.as_ref().filter(|members| has_left(members) || !self.callers.is_empty())
    }

    pub(super) fn receive(
        &mut self,
        context: &mut Context,
        group: GroupId,
        sender: &Sender<'_>,
        note: Note<'_>,
    ) -> Result<(), Reason> {
        let founding = if let Origin::Found(it) = &self.origin { Some(it) } else { None };
        if matches!(note, Note::Blank(_) | Note::Absent) {
            self.callers.remove(&sender.address.into());
        }
        match (note, founding) {
            (Note::Ask { .. }, _) => {
                let answer =
                    Note::Blank(founding.filter(|_| self.moved_to(context).is_none()).cloned());
                context.outbox.reply(sender, group, &answer);
            }
            (Note::Member { .. }, _) if self.callers.insert(sender.address.into()) => {
                self.ask_at = context.now;
            }
            (Note::Blank(Some(theirs)), Some(ours)) if theirs == *ours => {
                self.blank.insert(sender.node);
            }
            (Note::Blank(Some(Founding { members, lanes })), Some(_)) => {
                let error = ConfigError::FoundersDiffer { node: sender.node, members, lanes };
                return Err(Reason::Config(error));
            }
            (Note::Description(description), _) => {
                let members = &description.roster.members;
                let is_founder = founding.is_some_and(|it| *it == description.charter.founding);
                match lists_host(context, members) {
                    Ok(true) => self.found = Some(*description),
                    Ok(false) if description.is_complete && is_founder => {
                        return Err(Reason::NotAMember);
                    }
                    Err(error) if description.is_complete => return Err(Reason::Config(error)),
                    // The sender may lag, or be a former member. The group exists, and those it names may know more.
                    _ => {
                        let others = members
                            .all()
                            .map(|it| it.1)
                            .filter(|it| **it != context.config.address);
                        self.callers.extend(others.cloned().chain([sender.address.into()]));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Asks around if that is due. Returns the enrolment once the group is found or founded.
    pub(super) fn advance(&mut self, context: &mut Context, group: GroupId) -> Option<Enrolment> {
        let own = context.node();
        if let Some(description) = self.found.take() {
            let charter = description.charter.clone();
            // A blank founder trusts the first configuration. In a group that has begun, that may long be outdated.
            let has_voted =
                description.has_begun && charter.founding.members.voters.contains_key(&own);
            let doubt = if has_voted { Doubt::Votes } else { Doubt::Blank };
            return Some(Enrolment::new(group, charter, doubt, Some(description)));
        }
        if let Origin::Found(founding) = &self.origin
            && self.may_found(context, &founding.members)
        {
            tracing::info!(node = %own, %group, members = %founding.members, "founding the group");
            let charter = Charter { identity: context.random.u64(..), founding: founding.clone() };
            return Some(Enrolment::new(group, charter, Doubt::Blank, None));
        }
        if context.now >= self.ask_at {
            self.ask_at = context.now + Micros(2 * context.heartbeat_interval.0);
            let (contacts, joins): (BTreeSet<&Address>, bool) = match &self.origin {
                Origin::Found(founding) => (founding.members.all().map(|it| it.1).collect(), false),
                Origin::Join(contacts) => (contacts.iter().collect(), !contacts.is_empty()),
            };
            let callers = self.callers.iter().filter(|caller| !contacts.contains(caller));
            for address in contacts.iter().copied().chain(callers) {
                if *address != context.config.address {
                    context.outbox.send_to_address(address, group, &Note::Ask { joins });
                }
            }
            for address in context.peers.addresses().filter(|it| !contacts.contains(it)) {
                context.outbox.send_to_address(address, group, &Note::Blank(None));
            }
        }
        None
    }

    /// The founders, and those of their voters that have not answered; none for a joiner.
    pub(super) fn founders(&self, own: NodeId) -> (Members, Vec<NodeId>) {
        let Origin::Found(Founding { members, .. }) = &self.origin else {
            return (Members::default(), Vec::new());
        };
        let is_missing = |node: &NodeId| *node != own && !self.blank.contains(node);
        (members.clone(), members.voters.keys().copied().filter(is_missing).collect())
    }

    pub(super) fn deadline(&self) -> Time {
        self.ask_at
    }

    fn may_found(&self, context: &Context, members: &Members) -> bool {
        let mut voters = members.voters.keys();
        voters.next() == Some(&context.node())
            && voters.all(|voter| self.blank.contains(voter))
            && self.callers.is_empty()
            && self.moved_to(context).is_none()
            && context.now >= self.listens_until
    }
}

/// Checks the members of a new group.
pub(super) fn check_founder(context: &Context, members: &Members) -> Result<(), ConfigError> {
    if !lists_host(context, members)? {
        return Err(ConfigError::NotAFounder { node: context.node(), members: members.clone() });
    }
    members.all().try_for_each(|(_, address)| context.check_address(address))
}

/// Whether the members include this host.
fn lists_host(context: &Context, members: &Members) -> Result<bool, ConfigError> {
    let (node, own) = (context.node(), &context.config.address);
    match members.address(node) {
        Some(listed) if listed != own => {
            Err(ConfigError::OtherAddress { node, listed: listed.clone(), own: own.clone() })
        }
        listed => Ok(listed.is_some()),
    }
}

impl Enrolment {
    fn new(
        group: GroupId,
        charter: Charter,
        doubt: Doubt,
        description: Option<Description>,
    ) -> Self {
        let (roster, cut) = (charter.first_roster(), Cut::first(charter.logs(group)));
        Self {
            header: Header { charter, roster, commands: 0, cut, contents: Contents::PLAIN },
            doubt,
            description,
        }
    }

    pub(super) fn logs(&self) -> Vec<StoredLog> {
        let log = StoredLog { doubt: Some(self.doubt), ..StoredLog::default() };
        vec![log; self.header.cut.lanes.len()]
    }
}
