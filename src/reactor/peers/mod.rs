//! Other nodes as this core sees them: which are up, how many cores they run, and one batch of
//! messages per peer core and turn.
//!
//! Owns [`Peers`]. Offers each node's liveness, incarnation, version and clock, and sends to it.
//! `strangers` decides whom a large cluster leaves unwatched.

mod bulk;
mod strangers;

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{
    ClusterVersion, CoreId, GroupId, Incarnation, NodeId, PeerCore, Term, Time, WallTime,
};
use sunstar_placement::{META, ShardMap};
use sunstar_raft as raft;
use sunstar_wire::peer::{PeerBatchBuilder, PeerBody, PeerClock, Versions};

use crate::convert;
use crate::effects::{Effects, PeerSend};

/// Bytes of messages after which a batch is closed and the next begun. One more largest entry still fits the frame. The
/// receiver hears nothing until a frame is whole, so a larger one would be a long silence on a slow link.
const BATCH_BYTES: usize = 512 << 10;

/// What the failure detector says of a node that is up.
#[derive(Clone, Copy, Debug)]
struct Peer {
    incarnation: Incarnation,
    smp: u16,
    /// Since when the node's present process is up.
    since: Time,
    /// The newest cluster version that the node's program knows, once it has said so.
    knows: Option<ClusterVersion>,
}

/// Another node's clocks.
#[derive(Clone, Copy, Debug)]
struct NodeClock {
    /// The node's monotonic clock at this node's moment `at`. The highest reading counts, because
    /// it spent the least time in transit.
    shown: Time,
    at: Time,
    /// What to add to the node's monotonic clock to get its wall clock. It changes only when that
    /// is set, however long messages take.
    wall_offset: u64,
}

/// The other nodes, and this turn's messages for them.
#[derive(Default)]
pub(crate) struct Peers {
    /// Which incarnation each node was when it was last reached, and whether none was known before.
    identities: VecMap<NodeId, (Incarnation, bool)>,
    up: VecMap<NodeId, Peer>,
    /// The cluster versions that this core announces in each batch.
    pub versions: Versions,
    /// The version of the table of users that this core announces in each batch.
    pub users_version: u64,
    /// The version in force is confirmed, and not merely what snapshots said at the start
    /// (`master/versions`).
    pub trusts_version: bool,
    /// The nodes in the zone that is to lead, this one included; empty if any zone may.
    pub leader_zone: Vec<NodeId>,
    /// What is known of the clocks of nodes that are up.
    clocks: VecMap<NodeId, NodeClock>,
    batches: VecMap<PeerCore, Outgoing>,
    /// The large batches that may still be on their way.
    pub bulk: bulk::Bulk,
    strangers: Strangers,
    /// This hub has sent a shard map in this turn. The builders are then dropped, since each would
    /// keep a buffer the size of a map.
    sent_map: bool,
}

/// The batch being built for one peer core. Its builder is reused from turn to turn.
#[derive(Default)]
struct Outgoing {
    builder: PeerBatchBuilder,
    /// Whole frames of this turn, closed already.
    frames: Vec<u8>,
}

impl Outgoing {
    fn close_frame(&mut self, versions: Versions, users_version: u64) {
        self.builder.set_versions(versions);
        self.builder.set_users_version(users_version);
        self.builder.finish(&mut self.frames);
    }
}

impl Peers {
    /// Marks a node as up. Returns whether it was down before, or came back as another process.
    pub(crate) fn up(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
        smp: u16,
    ) -> bool {
        let same = |peer: &Peer| peer.incarnation == incarnation && peer.smp == smp;
        if self.up.get(&node).is_some_and(same) {
            return false;
        }
        self.up.insert(node, Peer { incarnation, smp, since: now, knows: None });
        true
    }

    /// Records the `newest` version that a node's program knows, or `None` to forget it. Returns
    /// whether that is new.
    pub(crate) fn knows(&mut self, node: NodeId, newest: Option<ClusterVersion>) -> bool {
        let peer = self.up.get_mut(&node);
        peer.is_some_and(|peer| std::mem::replace(&mut peer.knows, newest) != newest)
    }

    /// The newest version that a node's program is known to support; version 1 if the node is down
    /// or has not said.
    pub(crate) fn known_by(&self, node: NodeId) -> ClusterVersion {
        self.said_by(node).unwrap_or(ClusterVersion::FIRST)
    }

    /// The newest version that a node has said it knows since it is up.
    pub(crate) fn said_by(&self, node: NodeId) -> Option<ClusterVersion> {
        self.up.get(&node)?.knows
    }

    /// The highest version that the cluster can be in, by what this program and the others know.
    pub(crate) fn version_max(&self) -> ClusterVersion {
        self.up.values().filter_map(|peer| peer.knows).fold(self.versions.knows, Ord::min)
    }

    /// Records the incarnation as which a node was reached.
    pub(crate) fn identified(&mut self, node: NodeId, incarnation: Incarnation, first: bool) {
        self.identities.insert(node, (incarnation, first));
    }

    /// Which incarnation a node was when it was last reached, and whether none was known before.
    pub(crate) fn identity(&self, node: NodeId) -> Option<(Incarnation, bool)> {
        self.identities.get(&node).copied()
    }

    /// The incarnation as which `node` is up, if `members` expect another one.
    pub(crate) fn other_incarnation(
        &self,
        members: &raft::Configuration,
        node: NodeId,
    ) -> Option<Incarnation> {
        let (incarnation, first) = self.identity(node)?;
        let is_meant = members.incarnation_of(node).map_or(first, |named| named == incarnation);
        (!is_meant && self.is_up(node)).then_some(incarnation)
    }

    /// Whether a replica with these members may count what `node` answers.
    ///
    /// For a node that is down only its former incarnation is known. Another disk's link may be
    /// admitted before the failure detector has reached that disk, and the members may name the
    /// former one again by then.
    pub(crate) fn counts(&self, members: &raft::Configuration, node: NodeId) -> bool {
        self.identity(node).is_some_and(|(incarnation, first)| {
            members.counts(node, incarnation, first)
                && (members.incarnation_of(node).is_none() || self.is_up(node))
        })
    }

    /// The input that tells Raft whether `node` is up. A restarted process was down meanwhile, so
    /// the time of its return tells its lives apart.
    pub(crate) fn liveness(&self, node: NodeId) -> raft::Input {
        self.up.get(&node).map_or(raft::Input::PeerDown { peer: node }, |peer| {
            raft::Input::PeerUp { peer: node, incarnation: peer.since.0 }
        })
    }

    pub(crate) fn down(&mut self, node: NodeId) {
        self.up.remove(&node);
        self.clocks.remove(&node);
    }

    /// Records a node's clocks. Returns whether its wall clock's offset is new.
    pub(crate) fn note_clock(&mut self, now: Time, node: NodeId, clock: &PeerClock) -> bool {
        let wall_offset = clock.wall.0.saturating_sub(clock.clock.0);
        let told = NodeClock { shown: clock.clock, at: now, wall_offset };
        let known = self.clocks.insert(node, told);
        let Some(known) = known else { return true };
        if known.shown + now.since(known.at) > told.shown {
            self.clocks.insert(node, NodeClock { wall_offset, ..known });
        }
        known.wall_offset != wall_offset
    }

    /// The wall clock of `node` at `now`, if the node has reported it since it came up.
    pub(crate) fn wall_of(&self, node: NodeId, now: Time) -> Option<WallTime> {
        let &NodeClock { shown, at, wall_offset } = self.clocks.get(&node)?;
        Some(WallTime((shown + now.since(at)).0.saturating_add(wall_offset)))
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.up.contains_key(&node)
    }

    /// The nodes that are up, in order.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.up.keys().copied().collect()
    }

    /// Since when a node is up, if it is.
    pub(crate) fn up_since(&self, node: NodeId) -> Option<Time> {
        self.up.get(&node).map(|peer| peer.since)
    }

    /// How many cores a node runs, if it is up.
    pub(crate) fn smp(&self, node: NodeId) -> Option<u16> {
        self.up.get(&node).map(|peer| peer.smp)
    }

    /// Queues a Raft message. One to a node that is not up is dropped: Raft sends again.
    pub(crate) fn send(&mut self, group: GroupId, message: &raft::Message) {
        if let Some(outgoing) = self.outgoing(message.to, group) {
            convert::push_message(&mut outgoing.builder, group, message);
        }
    }

    /// Queues this node's clocks for the core of `to` that has the group named in `clock`.
    pub(crate) fn tell_clock(&mut self, to: NodeId, clock: PeerClock) {
        if let Some(outgoing) = self.outgoing(to, clock.group) {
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
        self.sent_map |=
            self.is_hub() && matches!(body, PeerBody::Map { body, .. } if !body.is_empty());
        self.outgoing(to, group).is_some_and(|outgoing| {
            outgoing.builder.push(group, term, body);
            true
        })
    }

    /// Ends the frame of the messages just queued for `group`, so that the receiver need not wait for later ones.
    pub(crate) fn end_frame(&mut self, to: NodeId, group: GroupId) {
        let (versions, users_version) = (self.versions, self.users_version);
        if let Some(outgoing) = self.outgoing(to, group).filter(|it| !it.builder.is_empty()) {
            outgoing.close_frame(versions, users_version);
        }
    }

    /// Queues a message of no group, if the node is up. The core's number is taken modulo that node's cores.
    pub(crate) fn send_to_core(&mut self, to: PeerCore, body: &PeerBody<'_>) {
        if let Some(smp) = self.smp(to.node) {
            let to = PeerCore { core: CoreId(to.core.0 % smp), ..to };
            self.batch_for(to).builder.push(META, Term(0), body);
        }
    }

    /// Moves the turn's batches to `effects`.
    pub(crate) fn take(&mut self, effects: &mut Effects) {
        for (&to, outgoing) in &mut self.batches {
            if !outgoing.builder.is_empty() {
                outgoing.close_frame(self.versions, self.users_version);
            }
            if !outgoing.frames.is_empty() {
                let bytes = std::mem::take(&mut outgoing.frames);
                effects.peer_sends.push(PeerSend { to, bytes });
            }
        }
        if std::mem::take(&mut self.sent_map) {
            self.batches.clear();
        } else if !self.strangers.nodes.is_empty() {
            self.batches.retain(|to, _| !self.strangers.nodes.contains(&to.node));
        }
    }

    fn outgoing(&mut self, node: NodeId, group: GroupId) -> Option<&mut Outgoing> {
        let smp = self.up.get(&node)?.smp;
        Some(self.batch_for(PeerCore { node, core: ShardMap::home_core(group, smp) }))
    }

    fn batch_for(&mut self, to: PeerCore) -> &mut Outgoing {
        let outgoing = self.batches.entry(to).or_default();
        if outgoing.builder.len_bytes() > BATCH_BYTES {
            outgoing.close_frame(self.versions, self.users_version);
        }
        outgoing
    }
}

/// This core's place in a large cluster.
#[derive(Default)]
pub(super) struct Strangers {
    /// The most nodes of a cluster without strangers; `None` if there is no limit.
    mesh_max: Option<usize>,
    /// The strangers, as last reported in `Effects::strangers`.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The cluster is large, and this node holds group 0.
    is_hub: bool,
    /// `nodes` and `is_hub` are to be computed again at the end of the turn.
    is_stale: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_member_counts_only_while_it_is_known_who_speaks_for_it() {
        let (node, disk, mut peers) = (NodeId(2), Incarnation(7), Peers::default());
        let first = raft::Configuration::new([NodeId(1), node]);
        let named = raft::Configuration { incarnations: vec![(node, disk)], ..first.clone() };
        peers.identified(node, disk, true);
        peers.up(Time(0), node, disk, 1);
        assert!(peers.counts(&first, node) && peers.counts(&named, node));
        peers.down(node);
        assert!(peers.counts(&first, node) && !peers.counts(&named, node));
    }
}
