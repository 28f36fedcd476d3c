//! Other nodes as this core sees them: which are up, how many cores they run, and one batch of
//! messages per peer core and turn.
//!
//! Owns [`Peers`]. Tracks each node's liveness, incarnation, version and clock, and sends to it. `partial_mesh` decides
//! which nodes are not monitored in a large cluster.

mod large_batches;
mod partial_mesh;

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{
    ClusterVersion, CoreId, GroupId, Incarnation, NodeId, PeerCore, Term, Time, WallTime,
};
use sunstar_placement::{META, ShardMap};
use sunstar_raft as raft;
use sunstar_wire::peer::{PeerBatchBuilder, PeerBody, PeerClock, PeerVersions};

pub(crate) use self::large_batches::SLOW_LINK_BYTES_PER_TIMEOUT;
use crate::effects::{Effects, PeerSend};

/// The size at which a batch is closed and the next one started. One more entry of maximum size still fits the frame.
/// The receiver handles only whole frames, so larger ones would cause long gaps on a slow link.
const BATCH_TARGET_BYTES: usize = 512 << 10;

/// A node that the failure detector reports as up.
#[derive(Clone, Copy, Debug)]
struct Peer {
    incarnation: Incarnation,
    core_count: u16,
    /// Since when the node has been up without restarting.
    up_since: Time,
    /// The newest cluster version that the node's program knows, once it has said so.
    newest_supported_version: Option<ClusterVersion>,
}

#[derive(Clone, Copy, Debug)]
struct NodeClock {
    /// The other node's monotonic time, as received at local time `received_at`. Of all its reports, the one furthest
    /// ahead of the local clock is kept, because the network delayed it the least.
    monotonic_time: Time,
    received_at: Time,
    /// The peer's wall clock minus its monotonic clock. Both are read on the peer, so message delays do not affect the
    /// difference: it changes only when the wall clock is set.
    wall_clock_offset_us: u64,
}

/// The other nodes, and this event-loop turn's messages for them.
#[derive(Default)]
pub(crate) struct Peers {
    /// Each node's incarnation (data directory ID) at the last contact, and whether it is the first one known.
    last_incarnations: VecMap<NodeId, (Incarnation, bool)>,
    up: VecMap<NodeId, Peer>,
    /// The newest cluster version that this node supports, and the newest that this core knows to be in force.
    pub cluster_versions: PeerVersions,
    /// The version of the user table that this core announces in each batch.
    pub users_version: u64,
    /// Whether the active cluster version is confirmed, not just read from snapshots at startup (`master/versions`).
    pub is_version_confirmed: bool,
    /// The nodes of the preferred leader zone, which may include this one; empty if any zone may lead.
    pub leader_zone_nodes: Vec<NodeId>,
    /// What is known of the clocks of nodes that are up.
    clocks: VecMap<NodeId, NodeClock>,
    outgoing_batches: VecMap<PeerCore, OutgoingBatch>,
    /// Tracks the large batches that may still be in transit.
    pub large_batches: large_batches::LargeBatchTransitTimer,
    monitoring_scope: PeerMonitoringScope,
    /// Whether this node, as a shard master replica in a large cluster, sent the shard map in this event-loop turn. If
    /// so, the per-peer send buffers are freed afterwards, or each would stay as large as the map.
    sent_map: bool,
}

/// The batch being built for one peer core. Its builder is reused from turn to turn.
#[derive(Default)]
struct OutgoingBatch {
    builder: PeerBatchBuilder,
    /// The frames already completed in this event-loop turn.
    frames: Vec<u8>,
}

impl OutgoingBatch {
    fn close_frame(&mut self, versions: PeerVersions, users_version: u64) {
        self.builder.set_cluster_versions(versions);
        self.builder.set_users_version(users_version);
        self.builder.finish(&mut self.frames);
    }
}

impl Peers {
    /// Marks a node as up. Returns whether it was down before, or came back as another process.
    pub(crate) fn mark_up(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
        core_count: u16,
    ) -> bool {
        let same = |peer: &Peer| peer.incarnation == incarnation && peer.core_count == core_count;
        if self.up.get(&node).is_some_and(same) {
            return false;
        }
        let peer = Peer { incarnation, core_count, up_since: now, newest_supported_version: None };
        self.up.insert(node, peer);
        true
    }

    /// Records the `newest` version that a node's program knows, or `None` to forget it. Returns
    /// whether that is new.
    pub(crate) fn set_reported_version(
        &mut self,
        node: NodeId,
        newest: Option<ClusterVersion>,
    ) -> bool {
        let Some(peer) = self.up.get_mut(&node) else { return false };
        std::mem::replace(&mut peer.newest_supported_version, newest) != newest
    }

    pub(crate) fn reported_version(&self, node: NodeId) -> Option<ClusterVersion> {
        self.up.get(&node)?.newest_supported_version
    }

    /// Returns the highest cluster version supported by this node and by all accepted peers that have reported theirs.
    pub(crate) fn common_version_max(&self) -> ClusterVersion {
        let reported = self.up.values().filter_map(|peer| peer.newest_supported_version);
        reported.filter(|it| it.is_served()).fold(self.cluster_versions.newest_supported, Ord::min)
    }

    /// The versions for each batch. Peers take the one in force as confirmed, so until then it is the first.
    const fn announced_versions(&self) -> PeerVersions {
        if self.is_version_confirmed {
            self.cluster_versions
        } else {
            PeerVersions { in_force: ClusterVersion::FIRST, ..self.cluster_versions }
        }
    }

    pub(crate) fn record_identity(&mut self, node: NodeId, incarnation: Incarnation, first: bool) {
        self.last_incarnations.insert(node, (incarnation, first));
    }

    /// Returns a node's incarnation (data directory ID) at the last contact, and whether it is the first one known.
    pub(crate) fn last_incarnation(&self, node: NodeId) -> Option<(Incarnation, bool)> {
        self.last_incarnations.get(&node).copied()
    }

    /// Returns the incarnation (data directory ID) of `node`, if the node is up and `members` expects another one.
    pub(crate) fn unexpected_incarnation(
        &self,
        members: &raft::Configuration,
        node: NodeId,
    ) -> Option<Incarnation> {
        let (incarnation, first) = self.last_incarnation(node)?;
        let is_expected =
            members.incarnation_of(node).map_or(first, |expected| expected == incarnation);
        (!is_expected && self.is_up(node)).then_some(incarnation)
    }

    /// Whether a replica with configuration `members` may count votes and acknowledgements from `node`.
    ///
    /// While a node counts as down, its known data directory ID (incarnation) may be stale: it can reconnect with a new
    /// directory before the failure detector notices. So a match with the ID in `members` counts only while it is up.
    pub(crate) fn trusts_incarnation(&self, members: &raft::Configuration, node: NodeId) -> bool {
        self.last_incarnation(node).is_some_and(|(incarnation, first)| {
            members.counts(node, incarnation, first)
                && (members.incarnation_of(node).is_none() || self.is_up(node))
        })
    }

    /// Returns `PeerUp` or `PeerDown` for `node`. `PeerUp` has the time when it came up, so Raft can notice a restart.
    pub(crate) fn liveness(&self, node: NodeId) -> raft::Input {
        self.up.get(&node).map_or(raft::Input::PeerDown { peer: node }, |peer| {
            raft::Input::PeerUp { peer: node, incarnation: peer.up_since.0 }
        })
    }

    pub(crate) fn mark_down(&mut self, node: NodeId) {
        self.up.remove(&node);
        self.clocks.remove(&node);
    }

    /// Records a peer's monotonic and wall clock readings. Returns whether the offset between them is new or changed.
    pub(crate) fn record_peer_clock(&mut self, now: Time, node: NodeId, clock: &PeerClock) -> bool {
        let wall_clock_offset_us = clock.wall_time.0.saturating_sub(clock.monotonic_time.0);
        let reading = NodeClock {
            monotonic_time: clock.monotonic_time,
            received_at: now,
            wall_clock_offset_us,
        };
        let known = self.clocks.insert(node, reading);
        let Some(known) = known else { return true };
        if known.monotonic_time + now.since(known.received_at) > reading.monotonic_time {
            self.clocks.insert(node, NodeClock { wall_clock_offset_us, ..known });
        }
        known.wall_clock_offset_us != wall_clock_offset_us
    }

    pub(crate) fn wall_clock_of(&self, node: NodeId, now: Time) -> Option<WallTime> {
        let &NodeClock { monotonic_time, received_at, wall_clock_offset_us } =
            self.clocks.get(&node)?;
        Some(WallTime(
            (monotonic_time + now.since(received_at)).0.saturating_add(wall_clock_offset_us),
        ))
    }

    /// Returns the wall clocks of the nodes that are up and have reported one.
    pub(crate) fn wall_clocks(&self, now: Time) -> impl Iterator<Item = WallTime> {
        self.clocks.keys().filter_map(move |&node| self.wall_clock_of(node, now))
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.up.contains_key(&node)
    }

    /// The nodes that are up, in order.
    pub(crate) fn up_nodes(&self) -> Vec<NodeId> {
        self.up.keys().copied().collect()
    }

    pub(crate) fn up_since(&self, node: NodeId) -> Option<Time> {
        self.up.get(&node).map(|peer| peer.up_since)
    }

    /// How many cores a node runs, if it is up.
    pub(crate) fn core_count(&self, node: NodeId) -> Option<u16> {
        self.up.get(&node).map(|peer| peer.core_count)
    }

    /// Queues a Raft message. One to a node that is not up is dropped: Raft sends again.
    pub(crate) fn send(&mut self, group: GroupId, message: &raft::Message) {
        if let Some(outgoing) = self.batch_for_group(message.to, group) {
            outgoing.builder.push_raft(group, message.term, &message.body);
        }
    }

    /// Queues this node's clock readings to be sent to node `to`, on the core that hosts the group `clock.group`.
    pub(crate) fn send_clock_reading(&mut self, to: NodeId, clock: PeerClock) {
        if let Some(outgoing) = self.batch_for_group(to, clock.group) {
            outgoing.builder.push_clock(clock);
        }
    }

    /// Queues a message for the core of `to` that has `group`. Returns whether the node is up.
    pub(crate) fn send_body(
        &mut self,
        to: NodeId,
        group: GroupId,
        term: Term,
        body: &PeerBody<'_>,
    ) -> bool {
        self.sent_map |= self.relays_announcements()
            && matches!(body, PeerBody::Map { body, .. } if !body.is_empty());
        let Some(outgoing) = self.batch_for_group(to, group) else { return false };
        outgoing.builder.push(group, term, body);
        true
    }

    /// Ends the frame of the messages just queued for `group`, so that the receiver need not wait for later ones.
    pub(crate) fn close_outgoing_frame(&mut self, to: NodeId, group: GroupId) {
        let (versions, users_version) = (self.announced_versions(), self.users_version);
        if let Some(outgoing) = self.batch_for_group(to, group).filter(|it| !it.builder.is_empty())
        {
            outgoing.close_frame(versions, users_version);
        }
    }

    /// Queues a message that concerns no Raft group, if its node is up. `to.core` wraps around that node's core count.
    pub(crate) fn send_to_core(&mut self, to: PeerCore, body: &PeerBody<'_>) {
        if let Some(smp) = self.core_count(to.node) {
            let to = PeerCore { core: CoreId(to.core.0 % smp), ..to };
            self.batch_for(to).builder.push(META, Term(0), body);
        }
    }

    pub(crate) fn drain_into_effects(&mut self, effects: &mut Effects) {
        let versions = self.announced_versions();
        for (&to, outgoing) in &mut self.outgoing_batches {
            if !outgoing.builder.is_empty() {
                outgoing.close_frame(versions, self.users_version);
            }
            if !outgoing.frames.is_empty() {
                let bytes = std::mem::take(&mut outgoing.frames);
                effects.peer_sends.push(PeerSend { to, bytes });
            }
        }
        if std::mem::take(&mut self.sent_map) {
            self.outgoing_batches.clear();
        } else if !self.monitoring_scope.unmonitored_nodes.is_empty() {
            self.outgoing_batches
                .retain(|to, _| !self.monitoring_scope.unmonitored_nodes.contains(&to.node));
        }
    }

    fn batch_for_group(&mut self, node: NodeId, group: GroupId) -> Option<&mut OutgoingBatch> {
        let smp = self.up.get(&node)?.core_count;
        Some(self.batch_for(PeerCore { node, core: ShardMap::core_of_group(group, smp) }))
    }

    fn batch_for(&mut self, to: PeerCore) -> &mut OutgoingBatch {
        let versions = self.announced_versions();
        let outgoing = self.outgoing_batches.entry(to).or_default();
        if outgoing.builder.size_bound() > BATCH_TARGET_BYTES {
            outgoing.close_frame(versions, self.users_version);
        }
        outgoing
    }
}

/// In a large cluster, not all nodes monitor each other. This lists the nodes that this core does not monitor, and
/// whether its own node relays messages for others.
#[derive(Default)]
pub(super) struct PeerMonitoringScope {
    /// The largest cluster in which every node monitors all others; `None` if there is no limit.
    full_mesh_nodes_max: Option<usize>,
    /// The nodes that are not monitored, as last reported in `Effects::unmonitored_nodes`.
    pub(super) unmonitored_nodes: BTreeSet<NodeId>,
    /// Whether this node relays announcements: shard master nodes do if the cluster is too large for a full mesh.
    relays_announcements: bool,
    /// Whether `unmonitored_nodes` and `relays_announcements` must be recomputed at the end of the event-loop turn.
    is_stale: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_configured_with_a_disk_id_is_trusted_only_while_up() {
        let (node, disk, mut peers) = (NodeId(2), Incarnation(7), Peers::default());
        let first = raft::Configuration::new([NodeId(1), node]);
        let named = raft::Configuration { incarnations: vec![(node, disk)], ..first.clone() };
        peers.record_identity(node, disk, true);
        peers.mark_up(Time(0), node, disk, 1);
        assert!(peers.trusts_incarnation(&first, node) && peers.trusts_incarnation(&named, node));
        peers.mark_down(node);
        assert!(peers.trusts_incarnation(&first, node) && !peers.trusts_incarnation(&named, node));
    }
}
