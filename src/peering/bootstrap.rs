//! How a node with an empty data directory finds its cluster, or founds one.
//!
//! # The problem
//! An empty directory is a first start or a lost disk, and the node cannot tell which. A node that mistakes a lost disk
//! for a first start founds a second cluster, and acknowledges writes that the first one never sees.
//!
//! # The model
//! Before it formats anything, the node sends an *inquiry* to each of its cluster's first nodes, and to each node that
//! connects to (*calls*) it. Former peers do call, because their failure detectors keep retrying.
//!
//! | A node of a cluster with the same founding settings … | This node … |
//! |---|---|
//! | has it in its map and has met it, or this node is the only founder | returns as a member that has lost its disk |
//! | no longer has it in its map | waits: it was removed |
//! | has been one of the first nodes since the first start, and has not met it | takes part in that first start, if it may |
//! | connects, but gives none of these answers, or lacks a proof (`proof.rs`) | waits |
//! | is not heard of | founds the cluster if it is the first in the list and may; otherwise waits |
//!
//! Nodes that are left over from an earlier cluster call too. If two clusters claim the node, it returns to the one that
//! runs at more of the first nodes' addresses, and otherwise waits.
//!
//! Silence does not distinguish a first start from a partition. So a setting forbids founding, the new identity is
//! random, and a founder stops when a former peer reaches it later (`machine/rivals.rs`).

mod starting_cluster;

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{ClusterId, Micros, NodeId, Time};
use sunstar_wire::frame::PROTOCOL_VERSION;
use sunstar_wire::handshake::{PeerHello, PeerHelloReply, PeerPurpose};

pub use self::starting_cluster::{NewCluster, StartupClusterInfo};
use crate::detector::silence_max;
use crate::dialer::RECONNECT_DELAY_MAX;
use crate::identity::FoundingConfigHash;
use crate::lane_counts::PossibleLaneCounts;
use crate::proof::UNPROVEN_CODE;

/// The backoff between bootstrap inquiries to a node whose answer was inconclusive.
const INQUIRY_BACKOFF: Backoff =
    Backoff { first: Micros::from_millis(200), longest: RECONNECT_DELAY_MAX };
/// The most time that one timer tick deducts from the startup wait for former peers to connect. A longer gap means that
/// the process was paused, and could not accept their connections.
const TICK_DURATION_MAX: Micros = Micros::from_millis(100);

/// The operator's declaration of whether the cluster already exists, for a node with an empty data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum InitialState {
    /// The operator has not said whether the cluster exists. The node waits for former peers before it founds one.
    #[default]
    Auto,
    /// The cluster is new, so the node does not wait for former peers to connect.
    New,
    /// The cluster exists, so the node never founds one, and does not stop when it meets another cluster.
    Existing,
}

/// A node's settings for founding its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundingConfig {
    /// The hash of the cluster's name and initial nodes.
    pub config_hash: FoundingConfigHash,
    /// The number of groups that the operator has asked for, if any.
    pub group_count: Option<u32>,
    /// Whether the cluster is known to be new, or to exist.
    pub state: InitialState,
}

/// The decision on how a node with an empty data directory starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// The node founds a new cluster.
    Founder,
    /// The node takes part in the first start of this cluster.
    FirstStart(ClusterId),
    /// The node has lost its disk. It rejoins this cluster, and bootstraps no group. It has the encoded shard map.
    Rejoin(ClusterId, Vec<u8>),
}

/// The running cluster was founded with a different number of groups or lanes than this node's settings ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} runs with {flag} {theirs}, which is fixed at a cluster's first start, and this node is to have \
     {ours}: leave {flag} out, or set it to {theirs}"
)]
pub struct SettingMismatch {
    node: NodeId,
    flag: &'static str,
    theirs: u32,
    ours: u32,
}

/// The founding parameters that are encoded in a cluster's ID.
#[derive(Clone, Copy, Debug)]
struct FoundingParameters {
    config_hash: FoundingConfigHash,
    group_count: u32,
    lane_count: u16,
}

/// A node that does not know its cluster yet.
///
/// Call [`tick`](Self::tick) every few milliseconds, and [`decision`](Self::decision) after each input.
#[derive(Debug)]
pub struct Bootstrap {
    node: NodeId,
    founding_config: FoundingConfig,
    lane_counts: PossibleLaneCounts,
    /// The first of the initial nodes, which is the only one that may create the cluster.
    founder: NodeId,
    /// The other initial nodes, and the nodes that have connected. Nodes of different clusters may have the same ID.
    contacts: Vec<ContactedPeer>,
    /// The last node that connected from a cluster with the same founding settings. Once set, this node founds no cluster.
    last_inbound_peer: Option<(NodeId, ClusterId)>,
    /// The last peer that reported this node as removed from its cluster. Once set, this node never creates a new
    /// cluster or helps to start one, even if that peer goes down.
    removed_by: Option<(NodeId, ClusterId)>,
    /// The remaining time to wait for former peers to connect.
    peer_wait_remaining: Micros,
    ticked_at: Time,
    /// When this node was last still waiting for members of an existing cluster to connect. Until that wait ends, it
    /// queries its peers without backoff, so that it decides on fresh answers whether to create a new cluster.
    last_waited_for_peers_at: Time,
}

#[derive(Debug)]
struct ContactedPeer {
    node: NodeId,
    address: String,
    is_initial_node: bool,
    /// When the next inquiry is due; `None` while one is in flight.
    next_inquiry_at: Option<Time>,
    answer: Option<InquiryResult>,
}

impl ContactedPeer {
    const fn new(now: Time, node: NodeId, address: String, is_initial_node: bool) -> Self {
        Self { node, address, is_initial_node, next_inquiry_at: Some(now), answer: None }
    }
}

#[derive(Debug)]
enum InquiryResult {
    /// The inquiry failed or its answer is unusable, for this reason.
    FailedOrInvalid(String),
    /// The peer's cluster knows this node under another data directory. Carries the cluster's encoded shard map.
    ThisNodeWasMember(ClusterId, Vec<u8>),
    /// The peer's cluster, which has this ID, has removed this node.
    ThisNodeRemoved(ClusterId),
    /// The peer's cluster lists this node as an initial node, and is still waiting for it to start for the first time.
    AwaitsFirstStart(ClusterId),
    /// The cluster is running, but the peer cannot tell whether this node was a member before.
    MembershipUnknown,
    /// The cluster is running, but the peer and this node have proved no secret to each other, for this reason.
    Unproven(String),
}

impl Bootstrap {
    /// Starts the search for a cluster. `listed` has the initial nodes, including `node`, with their peer addresses.
    pub fn new(
        now: Time,
        node: NodeId,
        listed: impl IntoIterator<Item = (NodeId, String)>,
        founding_config: FoundingConfig,
        lane_counts: PossibleLaneCounts,
        election_timeout: Micros,
    ) -> Self {
        let contact = |(node, address)| ContactedPeer::new(now, node, address, true);
        let others = listed.into_iter().filter(|(id, _)| *id != node);
        let contacts: Vec<_> = others.map(contact).collect();
        let founder = contacts.iter().map(|contact| contact.node).fold(node, NodeId::min);
        // Wait for one full retry cycle of a peer's failure detector: its connection timeout plus its longest backoff.
        let between_calls =
            silence_max(election_timeout).0 + RECONNECT_DELAY_MAX.0 + TICK_DURATION_MAX.0;
        let peer_wait_remaining =
            Micros(if founding_config.state == InitialState::New { 0 } else { between_calls });
        Self {
            node,
            founding_config,
            lane_counts,
            founder,
            contacts,
            last_inbound_peer: None,
            removed_by: None,
            peer_wait_remaining,
            ticked_at: now,
            last_waited_for_peers_at: now,
        }
    }

    /// Returns the hellos now due to peers, with their addresses. Report each result to [`Self::handle_reply`].
    pub fn tick(&mut self, now: Time) -> Vec<(String, PeerHello)> {
        let listened =
            now.since(std::mem::replace(&mut self.ticked_at, now)).min(TICK_DURATION_MAX);
        if self.peer_wait_remaining.0 > 0 {
            self.last_waited_for_peers_at = now;
        }
        self.peer_wait_remaining = Micros(self.peer_wait_remaining.0.saturating_sub(listened.0));
        let mut inquiries = Vec::new();
        for contact in &mut self.contacts {
            if contact.next_inquiry_at.take_if(|due| *due <= now).is_some() {
                let inquiry = PeerHello {
                    protocol: PROTOCOL_VERSION,
                    node: self.node,
                    wanted_node: contact.node,
                    purpose: PeerPurpose::FailureDetector,
                    ..PeerHello::default()
                };
                inquiries.push((contact.address.clone(), inquiry));
            }
        }
        inquiries
    }

    /// Records the result of the inquiry to `node` at `address`: its reply, or the reason why there is none.
    pub fn handle_reply(
        &mut self,
        now: Time,
        node: NodeId,
        address: &str,
        reply: Result<PeerHelloReply, String>,
    ) {
        let at = self.find_contacted_peer(node, address).expect("contacts are never removed");
        let answer = reply.map_or_else(InquiryResult::FailedOrInvalid, |reply| {
            self.classify_reply(&self.contacts[at], reply)
        });
        if let InquiryResult::ThisNodeRemoved(cluster) = answer {
            self.removed_by = Some((node, cluster));
        }
        let pause = INQUIRY_BACKOFF.after_failing(now.since(self.last_waited_for_peers_at));
        let contact = &mut self.contacts[at];
        (contact.next_inquiry_at, contact.answer) = (Some(now + pause), Some(answer));
    }

    /// Records the handshake of a node that has connected. That node gets no reply, and retries later.
    pub fn handle_hello(&mut self, now: Time, hello: PeerHello) {
        let is_for_us = hello.wanted_node == self.node && hello.node != self.node;
        if !is_for_us || self.parameters_of(hello.cluster).is_none() {
            return;
        }
        self.last_inbound_peer = Some((hello.node, hello.cluster));
        let Some(address) = hello.address else { return };
        if let Some(at) = self.find_contacted_peer(hello.node, &address) {
            let due = &mut self.contacts[at].next_inquiry_at;
            *due = due.map(|_| now);
        } else if self.contacts.len() < NODES_MAX {
            self.contacts.push(ContactedPeer::new(now, hello.node, address, false));
        }
    }

    /// Returns how the node is to start, once that is decided.
    ///
    /// # Errors
    /// If its cluster runs with another number of groups or lanes than was asked for.
    pub fn decision(&self) -> Result<Option<StartMode>, SettingMismatch> {
        // Wait for the result of every inquiry, because any node's answer may change the decision.
        if self.contacts.iter().any(|contact| contact.answer.is_none()) {
            return Ok(None);
        }
        let has_listened = self.peer_wait_remaining.0 == 0;
        match self.best_confirmed_clusters()[..] {
            [] => {}
            // Join the only cluster seen so far once the wait for peers is over, or an initial node confirms the
            // membership. Until then it may be an unrelated cluster that just happened to connect first.
            [(node, cluster)] if has_listened || self.membership_confirmations(cluster) > 0 => {
                self.check_settings(node, cluster)?;
                let map = self.answers().find_map(|(_, answer)| match answer {
                    InquiryResult::ThisNodeWasMember(id, map) if *id == cluster => {
                        Some(map.clone())
                    }
                    _ => None,
                });
                return Ok(map.map(|map| StartMode::Rejoin(cluster, map)));
            }
            _ => return Ok(None),
        }
        let is_forbidden = self.founding_config.state == InitialState::Existing;
        if is_forbidden || self.removed_by.is_some() {
            return Ok(None);
        }
        for (node, answer) in self.answers() {
            // Joining a first start is safe even if the cluster has run before: replicas with empty disks assume that
            // they may have lost data, so they cannot restart an existing group from scratch.
            if let InquiryResult::AwaitsFirstStart(cluster) = *answer {
                self.check_settings(node, cluster)?;
                return Ok(Some(StartMode::FirstStart(cluster)));
            }
        }
        let none_answered =
            self.answers().all(|(_, answer)| matches!(answer, InquiryResult::FailedOrInvalid(_)));
        let founds =
            self.founder == self.node && self.founding_config.state != InitialState::Existing;
        let founds = founds && self.last_inbound_peer.is_none() && none_answered && has_listened;
        Ok(founds.then_some(StartMode::Founder))
    }

    /// Returns a message on what the node waits for and what the operator can do; `None` during a founder's normal wait.
    pub fn wait_reason(&self) -> Option<String> {
        let Self { node, founder, .. } = self;
        let join = "start this node with --join and the admin address of a member";
        let clusters = self.best_confirmed_clusters();
        if let [(one, ClusterId(first)), (other, ClusterId(second)), ..] = clusters[..] {
            return Some(format!(
                "waiting, because two clusters know {node} as a member: {first:016x} through {one}, and {second:016x} \
                 through {other}. Stop the nodes of the wrong one, or {join}"
            ));
        }
        if let Some((reporter, ClusterId(cluster))) = self.removed_by {
            return Some(format!(
                "{node} was removed from cluster {cluster:016x}, says {reporter}, and serves nothing. To add it again, \
                 {join}; for a new cluster, choose another --cluster-name, or stop {reporter} and restart this node"
            ));
        }
        for (_, answer) in self.answers() {
            if let InquiryResult::Unproven(refusal) = answer {
                return Some(format!("waiting to be let in: {refusal}"));
            }
        }
        if let Some((caller, ClusterId(cluster))) = self.last_inbound_peer {
            return Some(format!(
                "waiting for the map of cluster {cluster:016x}, whose node {caller} knows {node} as a member. If \
                 this lasts, {join}; for a new cluster, stop {caller} or choose another --cluster-name"
            ));
        }
        if self.founding_config.state == InitialState::Existing {
            return Some(format!(
                "waiting for a node that knows {node}: the data directory is empty, and \
                 --initial-cluster-state is `existing`. Mount the data volume, start the other nodes, or {join}; \
                 for a new cluster, remove that setting"
            ));
        }
        let unsure = self.answers().find(|it| matches!(it.1, InquiryResult::MembershipUnknown));
        if let Some((reporter, _)) = unsure {
            return Some(format!(
                "waiting for a node that knows {node}: the cluster exists, but {reporter} has a new data directory too. \
                 Start the other nodes, or {join}"
            ));
        }
        let contact = self.contacts.iter().find(|it| it.is_initial_node && it.node == *founder)?;
        let why = match &contact.answer {
            Some(InquiryResult::FailedOrInvalid(why)) => format!(" ({why})"),
            _ => String::new(),
        };
        Some(format!(
            "waiting for {founder} at the first start: it founds the cluster{why}. If the cluster exists, start \
             its other nodes"
        ))
    }

    fn find_contacted_peer(&self, node: NodeId, address: &str) -> Option<usize> {
        self.contacts.iter().position(|contact| contact.node == node && contact.address == address)
    }

    fn answers(&self) -> impl Iterator<Item = (NodeId, &InquiryResult)> {
        self.contacts.iter().filter_map(|contact| Some((contact.node, contact.answer.as_ref()?)))
    }

    /// Returns the peers that report this node as a member of their cluster, each with that cluster's ID.
    fn peers_listing_us_as_member(&self) -> impl Iterator<Item = (NodeId, ClusterId)> {
        self.answers().filter_map(|(node, answer)| match answer {
            InquiryResult::ThisNodeWasMember(cluster, _) => Some((node, *cluster)),
            _ => None,
        })
    }

    /// Returns how many of the initial nodes report this node as a member of `cluster`.
    fn membership_confirmations(&self, cluster: ClusterId) -> usize {
        let listed = self.contacts.iter().filter(|contact| contact.is_initial_node);
        let answers = listed.filter_map(|contact| contact.answer.as_ref());
        answers
            .filter(|it| matches!(it, InquiryResult::ThisNodeWasMember(of, _) if *of == cluster))
            .count()
    }

    /// Returns the cluster (several on a tie) that most initial nodes say this node is in, with one such node.
    fn best_confirmed_clusters(&self) -> Vec<(NodeId, ClusterId)> {
        let clusters: VecMap<_, _> =
            self.peers_listing_us_as_member().map(|(node, cluster)| (cluster, node)).collect();
        let most = clusters.keys().map(|&cluster| self.membership_confirmations(cluster)).max();
        let strongest =
            clusters.iter().filter(|it| Some(self.membership_confirmations(*it.0)) == most);
        strongest.map(|(&cluster, &node)| (node, cluster)).collect()
    }

    /// Returns the founding parameters of `cluster`, if it has this node's cluster name and initial nodes.
    fn parameters_of(&self, cluster: ClusterId) -> Option<FoundingParameters> {
        let lane_count = self.lane_counts.lanes_of(cluster)?;
        let config_hash = self.lane_counts.config_hash_for(lane_count)?;
        Some(FoundingParameters {
            config_hash,
            group_count: config_hash.initial_group_count(cluster)?,
            lane_count,
        })
    }

    fn check_settings(&self, node: NodeId, cluster: ClusterId) -> Result<(), SettingMismatch> {
        let began = self.parameters_of(cluster).expect("other answers are useless");
        let lanes =
            ("--lanes", self.lane_counts.requested_lanes.map(u32::from), began.lane_count.into());
        let groups = ("--groups", self.founding_config.group_count, began.group_count);
        for (flag, asked, theirs) in [lanes, groups] {
            if let Some(ours) = asked.filter(|&ours| ours != theirs) {
                return Err(SettingMismatch { node, flag, theirs, ours });
            }
        }
        Ok(())
    }

    fn classify_reply(&self, contact: &ContactedPeer, reply: PeerHelloReply) -> InquiryResult {
        let PeerHelloReply { cluster, has_met, came_later, .. } = reply;
        if cluster == ClusterId(0) {
            return InquiryResult::FailedOrInvalid(reply.refusal.unwrap_or_default());
        }
        if self.parameters_of(cluster).is_none() {
            return InquiryResult::FailedOrInvalid(
                "another cluster runs there: --cluster-name and --initial-nodes must be the same on all nodes, \
                 and stay as they were at the first start"
                    .to_owned(),
            );
        }
        if reply.node != contact.node {
            let reason = format!("{} answers at its address", reply.node);
            return InquiryResult::FailedOrInvalid(reason);
        }
        if let Some(refusal) = reply.refusal.filter(|it| it.starts_with(UNPROVEN_CODE)) {
            return InquiryResult::Unproven(refusal);
        }
        let is_only_founder = self.contacts.iter().all(|contact| !contact.is_initial_node);
        match reply.map {
            Some((_, map)) if has_met || is_only_founder => {
                InquiryResult::ThisNodeWasMember(cluster, map)
            }
            None => InquiryResult::ThisNodeRemoved(cluster),
            _ if came_later || !contact.is_initial_node => InquiryResult::MembershipUnknown,
            _ => InquiryResult::AwaitsFirstStart(cluster),
        }
    }
}

#[cfg(test)]
mod tests;
