//! Which version of the cluster is in force, and how groups come to go by a newer one.
//!
//! # The problem
//! Replicas execute commands and compare their states, so all members of a group must change their rules at the same
//! entry, and nobody may be among them whose program does not know the new ones. While a cluster is upgraded node by
//! node, both programs run.
//!
//! # The model
//! ```text
//!  every core ──"my program knows v"────▶ leader of group 0: all nodes know v
//!                                         │ Raise v in group 0's log: v is in force
//!  every core ◀──────"v is in force"──────┘
//!     └─ whoever leads a group there has its log say Raise v: the entries behind it go by v
//! ```
//! Programs say in each batch what they know and what they heard of. A node that is down has said nothing: it is waited
//! for. Until `Raise` is in a log, everything on the disk is as the older program wrote it, and it may take its place
//! again. From there on that program can neither start on the disk (the entry lies in a record of a kind that it
//! refuses by name) nor take the entry from a leader (likewise), nor a snapshot behind it.

use sunstar_base::{ClusterVersion, Micros, NodeId, Time};
use sunstar_placement::{FIRST_EPOCH, META, ShardMap};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::Versions;

use super::Placement;
use super::map::say_map_again;
use crate::core::Core;
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::replica::Replica;

/// How soon after the last node has come up the newest common version is in force, unless something
/// is wrong.
const RAISED_WITHIN: Micros = Micros::from_secs(2);

impl Placement {
    /// After a replica's turn: has the next turn come at once if its version is new, or is to be
    /// raised.
    pub(crate) fn note_version(&mut self, host: &Host, i: usize) {
        let version = host.replicas[i].machine.version();
        let Versions { knows, in_force } = host.core.peers.versions;
        if version > in_force || version < knows && self.raise_wanted(host, i).is_some() {
            self.raising.insert(i);
        }
    }

    /// Proposes `Raise` in the groups led here that are to go by a newer version.
    pub(crate) fn raise_versions(&mut self, host: &mut Host, now: Time) {
        if self.raising.is_empty() {
            return;
        }
        for i in std::mem::take(&mut self.raising) {
            version_in_force(host, host.replicas[i].machine.version(), true);
            if let Some(order) = self.raise_wanted(host, i) {
                let proposed = host.propose_order(now, i, &order).ok().map(|(_, index)| index);
                // A refused order is proposed again once another entry was applied.
                let next = host.replicas[i].log_applied().0.next();
                host.replicas[i].raised_at.0 = proposed.unwrap_or(next);
            }
        }
    }

    /// The `Raise` order for a group that is led here and does not go by the newest version, if
    /// nothing stands against it.
    fn raise_wanted(&self, host: &Host, i: usize) -> Option<Order<'static>> {
        let replica = &host.replicas[i];
        let (applied, _) = replica.log_applied();
        let decides = replica.governs() && replica.is_here() && replica.has_applied_own_term();
        // A lane that is not its group's first has no state.
        if !decides || replica.group.lane() > 0 || replica.raised_at.0 > applied {
            return None;
        }
        if replica.group == META {
            return self.raise_of_cluster(host, i);
        }
        // A group of the first start gets its slots from nobody, and only the first rules create them.
        let joined = || host.core.map.group(replica.group).is_some_and(|it| it.born > FIRST_EPOCH);
        let version = host.core.version_wanted();
        let may = replica.slots.is_born() || joined() || replica.owes_recovery(version);
        let wanted = version > replica.machine.version() && may;
        wanted.then_some(Order::Raise { epoch: 0, version })
    }

    /// The highest version that all nodes of the newest map know, if it is not in force yet and all slots were created:
    /// from then on the shard master may forget the first epoch.
    fn raise_of_cluster(&self, host: &Host, i: usize) -> Option<Order<'static>> {
        let map = host.replicas[i].shard_master.master.as_ref()?.latest();
        // After `recover-quorum` this log may lack a version that is in force, and lost nodes say nothing.
        if host.core.version_wanted() > host.replicas[i].machine.version() {
            return Some(Order::Raise { epoch: map.epoch, version: host.core.version_wanted() });
        }
        let version = known_by_all(&host.core, map);
        let present = host.replicas[i].machine.version();
        // The first raise has waited for all slots, so no later one waits for a silent group.
        let wanted = version > present
            && (present.rules().skips_epochs() || self.leader.all_slots_created(map));
        wanted.then_some(Order::Raise { epoch: map.epoch, version })
    }
}

/// Takes the versions that another node's program knows and has heard to be in force.
pub(crate) fn versions_told(host: &mut Host, from: NodeId, told: Versions) {
    if host.core.peers.knows(from, Some(told.knows))
        && let Some(i) = host.position(META)
    {
        // This may be the last node that a newer version waited for.
        host.touch(i);
    }
    version_in_force(host, told.in_force, true);
}

/// Has this node announce no version after `newest`. So the cluster keeps to that one, and the
/// program that ran before can take this one's place again.
pub(crate) fn hold_version(host: &mut Host, newest: ClusterVersion) {
    let newest = newest.clamp(ClusterVersion::FIRST, ClusterVersion::NEWEST);
    if std::mem::replace(&mut host.core.peers.versions.knows, newest) < newest {
        spread_versions(host);
    }
}

/// The version that groups go by in a moment, if they do not yet. A new cluster begins with version
/// 1, which its first clients are not to meet.
pub(crate) fn version_at_hand(core: &Core, now: Time) -> ClusterVersion {
    let (peers, map) = (&core.peers, &core.map);
    let last_came = map.nodes.iter().filter_map(|node| peers.up_since(node.id)).max();
    if last_came.is_none_or(|at| now < at + RAISED_WITHIN) {
        known_by_all(core, map)
    } else {
        ClusterVersion::FIRST
    }
}

pub(super) fn known_by_all(core: &Core, map: &ShardMap) -> ClusterVersion {
    let others = map.nodes.iter().filter(|node| node.id != core.config.node);
    let known = others.map(|node| core.peers.known_by(node.id));
    known.fold(core.peers.versions.knows, ClusterVersion::min)
}

/// Notes that `version` is in force. `is_news`: the other cores of this node may not have heard of
/// it.
pub(crate) fn version_in_force(host: &mut Host, version: ClusterVersion, is_news: bool) {
    let known = &mut host.core.peers.versions.in_force;
    if version <= *known {
        return;
    }
    *known = version;
    if is_news {
        host.core.tell_other_cores(|| CoreMessage::VersionInForce { version });
    }
    spread_versions(host);
}

/// Decides whether this core can trust its version. After a start the version may be too low, until
/// a log has been applied or another node heard. A core without replicas has neither logs nor
/// callers, so the first core that can trust its version tells the others.
pub(crate) fn review_trust(host: &mut Host) {
    if host.core.peers.trusts_version {
        return;
    }
    let is_current = |it: &Replica| it.raft.leader().is_some() && it.has_applied_own_term();
    let version = host.core.cluster_version();
    if version.rules().has_holds()
        || !host.core.peers.version_max().rules().has_holds()
        || host.replicas.iter().any(|it| it.is_here() && is_current(it))
    {
        host.core.peers.trusts_version = true;
        host.core.tell_other_cores(|| CoreMessage::VersionTrusted { version });
    }
}

/// Takes another core's word that `version` can be trusted.
pub(crate) fn version_trusted(host: &mut Host, version: ClusterVersion) {
    // A core that knows a newer version has yet to announce it.
    host.core.peers.trusts_version |= version >= host.core.cluster_version();
    version_in_force(host, version, false);
}

/// Tells all nodes and replicas that this core's versions have changed. Idle groups send nothing
/// and take no turns, so they would not notice.
fn spread_versions(host: &mut Host) {
    // Every batch carries the versions, and this makes one for each node.
    for node in host.core.peers.audience() {
        say_map_again(&mut host.core, node);
    }
    for i in 0..host.replicas.len() {
        host.touch(i);
    }
}
