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
//! | has met it, or answers at all while this node is the only founder | returns as a member that has lost its disk |
//! | is one of the first nodes, and has not met it | takes part in that cluster's first start |
//! | calls, and tells neither | waits |
//! | is not heard of | founds the cluster if it is the first in the list and may; otherwise waits |
//!
//! Silence does not tell a first start from a partition. So a setting forbids founding, the new identity is random, and
//! a founder stops when a former peer reaches it later (`machine/greetings.rs`).

use sunstar_base::collections::VecMap;
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{ClusterId, Micros, NodeId, Time};
use sunstar_wire::frame::PROTOCOL_VERSION;
use sunstar_wire::handshake::{PeerHello, PeerHelloReply, PeerPurpose};

use crate::call::PAUSE_MAX;
use crate::detector::silence_max;
use crate::identity::Founders;

/// The pause after an inquiry that has decided nothing.
const INQUIRY_PAUSE: Micros = Micros::from_millis(200);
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
    /// The cluster exists, so the node takes part in no founding.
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
    /// It takes part in the first start of this cluster, with this number of groups.
    FirstStart(ClusterId, u32),
    /// It has lost its disk. It returns to this cluster, with this encoded map, and begins no group.
    Member(ClusterId, Vec<u8>),
}

/// The cluster that runs has another number of groups than this node is to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} runs with --groups {theirs}, which is fixed at a cluster's first start, and this node is to have \
     {ours}: leave --groups out, or set it to {theirs}"
)]
pub struct OtherGroups {
    node: NodeId,
    theirs: u32,
    ours: u32,
}

/// A node that does not know its cluster yet.
///
/// Call [`tick`](Self::tick) every few milliseconds, and [`origin`](Self::origin) after each input.
#[derive(Debug)]
pub struct Bootstrap {
    node: NodeId,
    founding: Founding,
    /// The first node of the list, which alone founds the cluster.
    founder: NodeId,
    /// The other first nodes, and the nodes that have called.
    contacts: VecMap<NodeId, Contact>,
    /// The last caller from a cluster with the same founding settings. There is no founding after one.
    caller: Option<(NodeId, ClusterId)>,
    /// How long former peers are still given to call.
    listens_for: Micros,
    ticked_at: Time,
}

#[derive(Debug)]
struct Contact {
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
    /// The node runs in a cluster with the same founding settings. Releases before 0.1.4 send no map.
    Runs { cluster: ClusterId, groups: u32, map: Option<Vec<u8>>, has_met: bool },
}

impl Bootstrap {
    /// `listed`: the cluster's first nodes with their peer addresses, `node` among them.
    pub fn new(
        now: Time,
        node: NodeId,
        listed: impl IntoIterator<Item = (NodeId, String)>,
        founding: Founding,
        election_timeout: Micros,
    ) -> Self {
        let contact = |address| Contact { address, is_listed: true, due: Some(now), answer: None };
        let others = listed.into_iter().filter(|(id, _)| *id != node);
        let contacts: VecMap<_, _> = others.map(|(id, address)| (id, contact(address))).collect();
        let founder = contacts.keys().copied().fold(node, NodeId::min);
        // A failure detector gives up a call that gets no answer, pauses, and calls again.
        let between_calls = silence_max(election_timeout).0 + PAUSE_MAX.0 + TICK_MAX.0;
        let listens_for =
            Micros(if founding.state == InitialState::New { 0 } else { between_calls });
        Self { node, founding, founder, contacts, caller: None, listens_for, ticked_at: now }
    }

    /// Time has passed. Returns the inquiries to send, each with its address; [`answered`](Self::answered) must follow.
    pub fn tick(&mut self, now: Time) -> Vec<(String, PeerHello)> {
        let listened = now.since(std::mem::replace(&mut self.ticked_at, now)).min(TICK_MAX);
        self.listens_for = Micros(self.listens_for.0.saturating_sub(listened.0));
        let mut inquiries = Vec::new();
        for (&wanted_node, contact) in &mut self.contacts {
            if contact.due.take_if(|due| *due <= now).is_some() {
                let inquiry = PeerHello {
                    protocol: PROTOCOL_VERSION,
                    node: self.node,
                    wanted_node,
                    purpose: PeerPurpose::Detector,
                    ..PeerHello::default()
                };
                inquiries.push((contact.address.clone(), inquiry));
            }
        }
        inquiries
    }

    /// An inquiry has ended, with a reply or the reason why there is none.
    pub fn answered(&mut self, now: Time, node: NodeId, reply: Result<PeerHelloReply, String>) {
        let answer = reply.map_or_else(Answer::Useless, |reply| self.read(node, reply));
        let contact = self.contacts.get_mut(&node).expect("contacts are never removed");
        (contact.due, contact.answer) = (Some(now + INQUIRY_PAUSE), Some(answer));
    }

    /// A node has called. It gets no answer, and calls again.
    pub fn called(&mut self, now: Time, hello: PeerHello) {
        let is_for_us = hello.wanted_node == self.node && hello.node != self.node;
        if !is_for_us || self.founding.founders.groups_of(hello.cluster).is_none() {
            return;
        }
        self.caller = Some((hello.node, hello.cluster));
        let Some(address) = hello.address else { return };
        if let Some(contact) = self.contacts.get_mut(&hello.node) {
            (contact.address, contact.due) = (address, contact.due.map(|_| now));
        } else if self.contacts.len() < NODES_MAX {
            let contact = Contact { address, is_listed: false, due: Some(now), answer: None };
            self.contacts.insert(hello.node, contact);
        }
    }

    /// How the node goes on, once that is known.
    ///
    /// # Errors
    /// If its cluster runs with another number of groups than was asked for.
    pub fn origin(&self) -> Result<Option<Origin>, OtherGroups> {
        let is_only_founder = self.contacts.values().all(|contact| !contact.is_listed);
        let is_existing = self.founding.state == InitialState::Existing;
        let (mut first_start, mut cluster_runs) = (None, self.caller.is_some());
        for (&node, contact) in &self.contacts {
            let Some(Answer::Runs { cluster, groups, map, has_met }) = &contact.answer else {
                continue;
            };
            if let Some(ours) = self.founding.groups.filter(|ours| ours != groups) {
                return Err(OtherGroups { node, theirs: *groups, ours });
            }
            cluster_runs = true;
            match map {
                Some(map) if *has_met || is_only_founder => {
                    return Ok(Some(Origin::Member(*cluster, map.clone())));
                }
                Some(_) if is_existing => {}
                // Its replicas begin in doubt, so they form no group beside a founder that has data.
                _ if contact.is_listed => first_start = Some(Origin::FirstStart(*cluster, *groups)),
                _ => {}
            }
        }
        // A node that has not answered yet may have met this one.
        if self.contacts.values().any(|contact| contact.answer.is_none()) {
            return Ok(None);
        }
        let may_found = self.founder == self.node && !is_existing && !cluster_runs;
        Ok(first_start.or((may_found && self.listens_for.0 == 0).then_some(Origin::Founder)))
    }

    /// What the node waits for and what the operator can do, unless it only listens before it founds a cluster.
    pub fn obstacle(&self) -> Option<String> {
        let Self { node, founder, .. } = self;
        let join = "start this node with --join and the admin address of a member";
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
        let why = match &self.contacts.get(founder).filter(|it| it.is_listed)?.answer {
            Some(Answer::Useless(why)) => format!(" ({why})"),
            _ => String::new(),
        };
        Some(format!(
            "waiting for {founder} at the first start: it founds the cluster{why}. If the cluster exists, start \
             its other nodes"
        ))
    }

    fn read(&self, node: NodeId, reply: PeerHelloReply) -> Answer {
        let PeerHelloReply { cluster, has_met, .. } = reply;
        match self.founding.founders.groups_of(cluster) {
            Some(groups) if reply.node == node => {
                Answer::Runs { cluster, groups, map: reply.map.map(|(_, map)| map), has_met }
            }
            Some(_) => Answer::Useless(format!("{} answers at its address", reply.node)),
            None if cluster == ClusterId(0) => Answer::Useless(reply.refusal.unwrap_or_default()),
            None => Answer::Useless(
                "another cluster runs there: --cluster-name and --initial-nodes must be the same on all nodes, \
                 and stay as they were at the first start"
                    .to_owned(),
            ),
        }
    }
}

#[cfg(test)]
mod tests;
