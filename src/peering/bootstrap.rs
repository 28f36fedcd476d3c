//! How a node with an empty data directory finds its cluster, or founds one.
//!
//! # The problem
//! An empty directory is a first start or a lost disk, and nothing on the node tells which. A node that takes a lost
//! disk for a first start founds a second cluster, and acknowledges writes that the first one never sees.
//!
//! # The model
//! Before it formats anything, the node sends an *inquiry* to each of its cluster's first nodes, and to each node that
//! calls it. Former peers do call: their failure detectors try again and again.
//!
//! | A node of a cluster with the same founding settings … | This node … |
//! |---|---|
//! | has it in its map and has met it, or this node is the only founder | returns as a member that has lost its disk |
//! | no longer has it in its map | waits: it was removed |
//! | has been one of the first nodes since the first start, and has not met it | takes part in that first start, if it may |
//! | calls, and tells none of these | waits |
//! | is not heard of | founds the cluster if it is the first in the list and may; otherwise waits |
//!
//! Nodes that are left over from an earlier cluster call too. If two clusters claim the node, it returns to the one that
//! runs at more of the first nodes' addresses, and otherwise waits.
//!
//! Silence does not tell a first start from a partition. So a setting forbids founding, the new identity is random, and
//! a founder stops when a former peer reaches it later (`machine/rivals.rs`).

mod home;

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{ClusterId, Micros, NodeId, Time};
use sunstar_wire::frame::PROTOCOL_VERSION;
use sunstar_wire::handshake::{PeerHello, PeerHelloReply, PeerPurpose};

pub use self::home::{Blueprint, Home};
use crate::call::PAUSE_MAX;
use crate::detector::silence_max;
use crate::first_lanes::FirstLanes;
use crate::identity::Founders;
use crate::planted::{PlantedBug, is_planted};

/// The pauses after an inquiry that has decided nothing.
const INQUIRIES: Backoff = Backoff { first: Micros::from_millis(200), longest: PAUSE_MAX };
/// The most that one tick counts as listening. A node that stood still for longer has heard nobody meanwhile.
const TICK_MAX: Micros = Micros::from_millis(100);

/// What the operator says of the cluster, for a node with an empty data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum InitialState {
    /// Nothing: the node listens for former peers before it founds a cluster.
    #[default]
    Auto,
    /// The cluster is new, so the node does not wait for former peers to call.
    New,
    /// The cluster exists, so the node takes part in no founding, and yields to no other cluster.
    Existing,
}

/// What a node's settings say of its cluster's founding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Founding {
    /// The cluster's name and first nodes.
    pub founders: Founders,
    /// The number of groups that the operator has asked for, if any.
    pub groups: Option<u32>,
    /// Whether the cluster is known to be new, or to exist.
    pub state: InitialState,
}

/// How a node with an empty data directory goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It founds a cluster.
    Founder,
    /// It takes part in the first start of this cluster.
    FirstStart(ClusterId),
    /// It has lost its disk. It returns to this cluster, and begins no group. The encoded map is absent if the answer
    /// came from a release before 0.1.4.
    Member(ClusterId, Option<Vec<u8>>),
}

/// The cluster that runs began with another number of groups or lanes than this node is to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} runs with {flag} {theirs}, which is fixed at a cluster's first start, and this node is to have \
     {ours}: leave {flag} out, or set it to {theirs}"
)]
pub struct OtherSetting {
    node: NodeId,
    flag: &'static str,
    theirs: u32,
    ours: u32,
}

/// What a cluster's identity says of its first start.
#[derive(Clone, Copy, Debug)]
struct Beginning {
    founders: Founders,
    groups: u32,
    lanes: u16,
}

/// A node that does not know its cluster yet.
///
/// Call [`tick`](Self::tick) every few milliseconds, and [`origin`](Self::origin) after each input.
#[derive(Debug)]
pub struct Bootstrap {
    node: NodeId,
    founding: Founding,
    lanes: FirstLanes,
    /// The first node of the list, which alone founds the cluster.
    founder: NodeId,
    /// The other first nodes, and the nodes that have called. Nodes of different clusters may have the same ID.
    contacts: Vec<Contact>,
    /// The last caller from a cluster with the same founding settings. There is no founding after one.
    caller: Option<(NodeId, ClusterId)>,
    /// The last node that has answered that this one was removed. There is no founding and no first start after that,
    /// even if that node goes down.
    removed_by: Option<(NodeId, ClusterId)>,
    /// How long former peers are still given to call.
    listens_for: Micros,
    ticked_at: Time,
    /// The last tick that counted as listening. Inquiries back off only after it, so a founder decides by fresh answers.
    listened_at: Time,
}

#[derive(Debug)]
struct Contact {
    node: NodeId,
    address: String,
    is_listed: bool,
    /// When the next inquiry is due; nothing while one is in flight.
    due: Option<Time>,
    /// What came of the last inquiry.
    answer: Option<Answer>,
}

#[derive(Debug)]
enum Answer {
    /// Nothing that this node can use, and why.
    Useless(String),
    /// This cluster knows the inquirer by another data directory, and has this encoded map.
    Member(ClusterId, Option<Vec<u8>>),
    /// This cluster has removed the inquirer.
    Removed(ClusterId),
    /// This cluster still waits for the inquirer's first start.
    Awaited(ClusterId),
    /// The cluster runs, but the node cannot tell whether the inquirer was in it before.
    Runs,
}

impl Bootstrap {
    /// `listed`: the cluster's first nodes with their peer addresses, `node` among them.
    pub fn new(
        now: Time,
        node: NodeId,
        listed: impl IntoIterator<Item = (NodeId, String)>,
        founding: Founding,
        lanes: FirstLanes,
        election_timeout: Micros,
    ) -> Self {
        let contact = |(node, address)| Contact {
            node,
            address,
            is_listed: true,
            due: Some(now),
            answer: None,
        };
        let others = listed.into_iter().filter(|(id, _)| *id != node);
        let contacts: Vec<_> = others.map(contact).collect();
        let founder = contacts.iter().map(|contact| contact.node).fold(node, NodeId::min);
        // A failure detector gives up a call that gets no answer, pauses, and calls again.
        let between_calls = silence_max(election_timeout).0 + PAUSE_MAX.0 + TICK_MAX.0;
        let listens_for =
            Micros(if founding.state == InitialState::New { 0 } else { between_calls });
        Self {
            node,
            founding,
            lanes,
            founder,
            contacts,
            caller: None,
            removed_by: None,
            listens_for,
            ticked_at: now,
            listened_at: now,
        }
    }

    /// Time has passed. Returns the inquiries to send, each with its address; [`answered`](Self::answered) must follow.
    pub fn tick(&mut self, now: Time) -> Vec<(String, PeerHello)> {
        let listened = now.since(std::mem::replace(&mut self.ticked_at, now)).min(TICK_MAX);
        if self.listens_for.0 > 0 {
            self.listened_at = now;
        }
        self.listens_for = Micros(self.listens_for.0.saturating_sub(listened.0));
        let mut inquiries = Vec::new();
        for contact in &mut self.contacts {
            if contact.due.take_if(|due| *due <= now).is_some() {
                let inquiry = PeerHello {
                    protocol: PROTOCOL_VERSION,
                    node: self.node,
                    wanted_node: contact.node,
                    purpose: PeerPurpose::Detector,
                    ..PeerHello::default()
                };
                inquiries.push((contact.address.clone(), inquiry));
            }
        }
        inquiries
    }

    /// The inquiry for `node` at `address` has ended, with a reply or the reason why there is none.
    pub fn answered(
        &mut self,
        now: Time,
        node: NodeId,
        address: &str,
        reply: Result<PeerHelloReply, String>,
    ) {
        let at = self.position(node, address).expect("contacts are never removed");
        let answer =
            reply.map_or_else(Answer::Useless, |reply| self.read(&self.contacts[at], reply));
        if let Answer::Removed(cluster) = answer {
            self.removed_by = Some((node, cluster));
        }
        let pause = INQUIRIES.after_failing(now.since(self.listened_at));
        let contact = &mut self.contacts[at];
        (contact.due, contact.answer) = (Some(now + pause), Some(answer));
    }

    /// A node has called. It gets no answer, and calls again.
    pub fn called(&mut self, now: Time, hello: PeerHello) {
        let is_for_us = hello.wanted_node == self.node && hello.node != self.node;
        if !is_for_us || self.beginning_of(hello.cluster).is_none() {
            return;
        }
        self.caller = Some((hello.node, hello.cluster));
        let Some(address) = hello.address else { return };
        if let Some(at) = self.position(hello.node, &address) {
            let due = &mut self.contacts[at].due;
            *due = due.map(|_| now);
        } else if self.contacts.len() < NODES_MAX {
            let contact = Contact {
                node: hello.node,
                address,
                is_listed: false,
                due: Some(now),
                answer: None,
            };
            self.contacts.push(contact);
        }
    }

    /// How the node goes on, once that is known.
    ///
    /// # Errors
    /// If its cluster runs with another number of groups or lanes than was asked for.
    pub fn origin(&self) -> Result<Option<Origin>, OtherSetting> {
        // A node that has not answered yet may know better.
        if self.contacts.iter().any(|contact| contact.answer.is_none()) {
            return Ok(None);
        }
        let has_listened = self.listens_for.0 == 0;
        match self.claimants()[..] {
            [] => {}
            // A stray node may have called before the former peers.
            [(node, cluster)] if has_listened || self.listed_claims(cluster) > 0 => {
                self.check_settings(node, cluster)?;
                let map = self.answers().find_map(|(_, answer)| match answer {
                    Answer::Member(of, map) if *of == cluster => map.clone(),
                    _ => None,
                });
                return Ok(Some(Origin::Member(cluster, map)));
            }
            _ => return Ok(None),
        }
        let is_forbidden = self.founding.state == InitialState::Existing
            && !is_planted(PlantedBug::RetiredFounderBegins);
        if is_forbidden || self.removed_by.is_some() {
            return Ok(None);
        }
        for (node, answer) in self.answers() {
            // Its replicas begin in doubt, so they form no group beside a founder that has data.
            if let Answer::Awaited(cluster) = *answer {
                self.check_settings(node, cluster)?;
                return Ok(Some(Origin::FirstStart(cluster)));
            }
        }
        let is_unheard = self.answers().all(|(_, answer)| matches!(answer, Answer::Useless(_)));
        let founds = self.founder == self.node && self.founding.state != InitialState::Existing;
        let founds = founds && self.caller.is_none() && is_unheard && has_listened;
        Ok(founds.then_some(Origin::Founder))
    }

    /// What the node waits for and what the operator can do, unless it only listens before it founds a cluster.
    pub fn obstacle(&self) -> Option<String> {
        let Self { node, founder, .. } = self;
        let join = "start this node with --join and the admin address of a member";
        if let [(one, ClusterId(first)), (other, ClusterId(second)), ..] = self.claimants()[..] {
            return Some(format!(
                "waiting, because two clusters know {node} as a member: {first:016x} through {one}, and {second:016x} \
                 through {other}. Stop the nodes of the wrong one, or {join}"
            ));
        }
        if let Some((by, ClusterId(cluster))) = self.removed_by {
            return Some(format!(
                "{node} was removed from cluster {cluster:016x}, says {by}, and serves nothing. To add it again, \
                 {join}; for a new cluster, choose another --cluster-name, or stop {by} and restart this node"
            ));
        }
        if let Some((caller, ClusterId(cluster))) = self.caller {
            return Some(format!(
                "waiting for the map of cluster {cluster:016x}, whose node {caller} knows {node} as a member. If \
                 this lasts, {join}; for a new cluster, stop {caller} or choose another --cluster-name"
            ));
        }
        if self.founding.state == InitialState::Existing {
            return Some(format!(
                "waiting for a node that knows {node}: the data directory is empty, and \
                 --initial-cluster-state is `existing`. Mount the data volume, start the other nodes, or {join}; \
                 for a new cluster, remove that setting"
            ));
        }
        if let Some((by, _)) = self.answers().find(|it| matches!(it.1, Answer::Runs)) {
            return Some(format!(
                "waiting for a node that knows {node}: the cluster exists, but {by} has a new data directory too. \
                 Start the other nodes, or {join}"
            ));
        }
        let why = match &self.contacts.iter().find(|it| it.is_listed && it.node == *founder)?.answer
        {
            Some(Answer::Useless(why)) => format!(" ({why})"),
            _ => String::new(),
        };
        Some(format!(
            "waiting for {founder} at the first start: it founds the cluster{why}. If the cluster exists, start \
             its other nodes"
        ))
    }

    fn position(&self, node: NodeId, address: &str) -> Option<usize> {
        self.contacts.iter().position(|contact| contact.node == node && contact.address == address)
    }

    fn answers(&self) -> impl Iterator<Item = (NodeId, &Answer)> {
        self.contacts.iter().filter_map(|contact| Some((contact.node, contact.answer.as_ref()?)))
    }

    /// The nodes that know this one as a member, each with its cluster.
    fn claims(&self) -> impl Iterator<Item = (NodeId, ClusterId)> {
        self.answers().filter_map(|(node, answer)| match answer {
            Answer::Member(cluster, _) => Some((node, *cluster)),
            _ => None,
        })
    }

    /// How many of the first nodes know this one as a member of `cluster`.
    fn listed_claims(&self, cluster: ClusterId) -> usize {
        let listed = self.contacts.iter().filter(|contact| contact.is_listed);
        listed
            .filter(|it| matches!(it.answer, Some(Answer::Member(of, _)) if of == cluster))
            .count()
    }

    /// One node of each cluster that has the strongest claim on this node.
    fn claimants(&self) -> Vec<(NodeId, ClusterId)> {
        let clusters: VecMap<_, _> = self.claims().map(|(node, cluster)| (cluster, node)).collect();
        let most = clusters.keys().map(|&cluster| self.listed_claims(cluster)).max();
        let strongest = clusters.iter().filter(|it| Some(self.listed_claims(*it.0)) == most);
        strongest.map(|(&cluster, &node)| (node, cluster)).collect()
    }

    /// How `cluster` began, if it has this node's cluster name and first nodes.
    fn beginning_of(&self, cluster: ClusterId) -> Option<Beginning> {
        let lanes = self.lanes.of(cluster)?;
        let founders = self.lanes.founders(lanes)?;
        Some(Beginning { founders, groups: founders.groups_of(cluster)?, lanes })
    }

    fn check_settings(&self, node: NodeId, cluster: ClusterId) -> Result<(), OtherSetting> {
        let began = self.beginning_of(cluster).expect("other answers are useless");
        let lanes = ("--lanes", self.lanes.asked.map(u32::from), began.lanes.into());
        for (flag, asked, theirs) in [lanes, ("--groups", self.founding.groups, began.groups)] {
            if let Some(ours) = asked.filter(|&ours| ours != theirs) {
                return Err(OtherSetting { node, flag, theirs, ours });
            }
        }
        Ok(())
    }

    fn read(&self, contact: &Contact, reply: PeerHelloReply) -> Answer {
        let PeerHelloReply { cluster, has_met, came_later, .. } = reply;
        if cluster == ClusterId(0) {
            return Answer::Useless(reply.refusal.unwrap_or_default());
        }
        let Some(began) = self.beginning_of(cluster) else {
            return Answer::Useless(
                "another cluster runs there: --cluster-name and --initial-nodes must be the same on all nodes, \
                 and stay as they were at the first start"
                    .to_owned(),
            );
        };
        if reply.node != contact.node {
            return Answer::Useless(format!("{} answers at its address", reply.node));
        }
        let is_only_founder = self.contacts.iter().all(|contact| !contact.is_listed);
        // Releases before 0.1.4 send no map to anybody. They draw no identity, and set neither flag.
        let sends_maps = has_met || came_later || began.founders.have_drawn(cluster);
        match reply.map {
            Some((_, map)) if has_met || is_only_founder => Answer::Member(cluster, Some(map)),
            None if is_planted(PlantedBug::RetiredFounderBegins) => Answer::Awaited(cluster),
            None if sends_maps => Answer::Removed(cluster),
            _ if came_later || !contact.is_listed => Answer::Runs,
            None if self.founding.state == InitialState::Existing => Answer::Member(cluster, None),
            _ => Answer::Awaited(cluster),
        }
    }
}

#[cfg(test)]
mod tests;
