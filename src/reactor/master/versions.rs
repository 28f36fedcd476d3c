//! Tracks the cluster version in force, and upgrades groups to it.
//!
//! # The problem
//! Replicas execute commands and compare their states, so all members of a group must change their rules at the same
//! entry, and every member's program must know the new rules. While a cluster is upgraded node by node, both programs
//! run.
//!
//! # The model
//! ```text
//!  every core ──"my program knows v"────▶ leader of group 0: all nodes know v
//!                                         │ Raise v in group 0's log: v is in force
//!  every core ◀──────"v is in force"──────┘
//!     └─ each group's leader logs Raise v: later entries follow the rules of v
//! ```
//! Each peer batch carries the sender's highest supported version and the version in force. An upgrade waits for nodes
//! that are down. Until `Raise` is in a log, everything on the disk is as the older program wrote it, so a downgrade is
//! possible. From there on that program can neither start on the disk (the entry lies in a record of a kind that it
//! refuses by name) nor accept the entry or a later snapshot from a leader.
//!
//! # The gate
//! Nothing is served below `ClusterVersion::OLDEST_SERVED`. Every log begins there, at version 1, and the logs of an old
//! release end there. Such a group takes no request (`Replica::awaits_upgrade`), and its leader logs `Raise` at once.
//! That upgrade waits for no node that is down: a program that cannot follow it is refused anyway.
//!
//! A core that starts knows only the version of its snapshots, which its logs may have left. So until it has *confirmed*
//! the version ([`try_confirm_cluster_version`]), it tells its gateway and its peers of none.

use sunstar_base::{ClusterVersion, NodeId, Time};
use sunstar_placement::{FIRST_EPOCH, META, ShardMap};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::PeerVersions;

use super::ShardMasterService;
use super::map::resend_map_epoch;
use crate::core::CoreState;
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::messages::admin::{GroupError, GroupRefusal, new_refusal};
use crate::replica::Replica;
use crate::state::ReplicaIndex;

impl ShardMasterService {
    /// Schedules `propose_version_upgrades` if a replica's cluster version can be raised, or is higher than this core knew of.
    pub(crate) fn schedule_upgrade(&mut self, host: &Host, i: ReplicaIndex) {
        let version = host.replicas[i].machine.cluster_version();
        let PeerVersions { newest_supported, in_force } = host.core.peers.cluster_versions;
        if version > in_force || version < newest_supported && self.next_upgrade(host, i).is_some()
        {
            self.pending_upgrades.insert(i);
        }
    }

    /// Proposes a cluster version upgrade in each group led here that needs one.
    pub(crate) fn propose_version_upgrades(&mut self, host: &mut Host, now: Time) {
        if self.pending_upgrades.is_empty() {
            return;
        }
        for i in std::mem::take(&mut self.pending_upgrades) {
            set_version_in_force(host, host.replicas[i].machine.cluster_version(), true);
            if let Some(order) = self.next_upgrade(host, i) {
                let proposed = host.propose_control(now, i, &order).ok().map(|(_, index)| index);
                // If the proposal is rejected, retry after the next entry is applied.
                let next = host.replicas[i].last_applied_in_log().0.next();
                host.replicas[i].upgrade_proposal_index = proposed.unwrap_or(next);
            }
        }
    }

    /// Returns the control command that raises the group's cluster version, if it is led here and can upgrade now.
    fn next_upgrade(&self, host: &Host, i: ReplicaIndex) -> Option<Order<'static>> {
        let replica = &host.replicas[i];
        let (applied, _) = replica.last_applied_in_log();
        let decides =
            replica.is_trusted_leader() && replica.is_hosted() && replica.has_applied_own_term();
        // Secondary lanes have no state machine, so they have no version to upgrade.
        if !decides || replica.group.lane() > 0 || replica.upgrade_proposal_index > applied {
            return None;
        }
        if replica.group == META {
            return self.next_cluster_upgrade(host, i);
        }
        // The cluster's initial groups create their empty slots, which only cluster version 1 can do, so they must do
        // that before upgrading. Groups added later need not wait.
        let joined = || host.core.map.group(replica.group).is_some_and(|it| it.born > FIRST_EPOCH);
        let version = host.core.target_cluster_version();
        let may_upgrade = replica.slots.has_adopted_map()
            || joined()
            || replica.must_relog_quorum_recovery(version);
        let wanted = version > replica.machine.cluster_version() && may_upgrade;
        wanted.then_some(Order::Raise { epoch: 0, version })
    }

    /// Returns the command that upgrades to the highest cluster version that all nodes support, if one is due. Groups
    /// must first have created all slots from the initial shard map, which an upgraded shard master may forget.
    fn next_cluster_upgrade(&self, host: &Host, i: ReplicaIndex) -> Option<Order<'static>> {
        let map = host.replicas[i].shard_master.master.as_ref()?.map();
        let current = host.replicas[i].machine.cluster_version();
        let target = host.core.target_cluster_version();
        // `recover-quorum` may have lost the log entry of an upgrade that already took effect. Log it again without
        // waiting for all nodes to report their versions, which lost nodes never do.
        if target > current {
            return Some(Order::Raise { epoch: map.epoch, version: target });
        }
        let version = common_version(&host.core, map);
        // The cluster's first version upgrade waits until every group has created its slots. Later upgrades do not
        // wait, so that an unresponsive group cannot block them.
        let wanted = version > current
            && version.is_served()
            && (current.replay_rules().skips_epochs()
                || self.leader.are_initial_slots_created(map));
        wanted.then_some(Order::Raise { epoch: map.epoch, version })
    }
}

impl Replica {
    /// Refuses an operator's change while the shard master would apply it by old rules.
    pub(super) fn check_upgraded(&self) -> Result<(), GroupRefusal> {
        if self.awaits_upgrade() {
            return Err(new_refusal(GroupError::NotReady, "the cluster is raising its version"));
        }
        Ok(())
    }
}

/// Records a peer's highest supported version and the version that it reports as in force. Returns whether its messages
/// are accepted: a program that supports no version that is served could elect no leader that may serve.
pub(crate) fn handle_peer_versions(host: &mut Host, from: NodeId, reported: PeerVersions) -> bool {
    let newest = reported.newest_supported;
    if host.core.peers.set_reported_version(from, Some(newest)) {
        if !newest.is_served() {
            tracing::error!(
                "{from} is refused, because it knows only cluster version {newest}: stop it, and start it with this \
                 release, without --cluster-version-max"
            );
        }
        // An upgrade may have been waiting only for this node's version.
        if let Some(i) = host.index_of(META) {
            host.schedule_replica(i);
        }
    }
    set_version_in_force(host, reported.in_force, true);
    // A core that has confirmed no version reports the first, which so proves nothing.
    if reported.in_force.is_served() && reported.in_force == host.core.cluster_version() {
        confirm_cluster_version(host);
    }
    newest.is_served()
}

/// Makes this node announce no version above `newest`, so that the cluster stays at it and can be downgraded.
pub(crate) fn cap_version(host: &mut Host, newest: ClusterVersion) {
    let newest = newest.clamp(ClusterVersion::OLDEST_SERVED, ClusterVersion::NEWEST);
    if std::mem::replace(&mut host.core.peers.cluster_versions.newest_supported, newest) < newest {
        announce_versions(host);
    }
}

/// Returns the newest version that all nodes support. Behind the gate, those that are down or refused do not count.
pub(super) fn common_version(core: &CoreState, map: &ShardMap) -> ClusterVersion {
    let (peers, is_open) = (&core.peers, core.cluster_version().is_served());
    let counts = |&node: &NodeId| {
        let is_refused = peers.reported_version(node).is_some_and(|it| !it.is_served());
        node != core.config.node && (is_open || peers.is_up(node) && !is_refused)
    };
    let others = map.nodes.iter().map(|node| node.id).filter(counts);
    let known = others.map(|node| peers.reported_version(node).unwrap_or(ClusterVersion::FIRST));
    known.fold(peers.cluster_versions.newest_supported, ClusterVersion::min)
}

/// Records that `version` is in force. If `is_new`, also notifies the other cores of this node.
pub(crate) fn set_version_in_force(host: &mut Host, cluster_version: ClusterVersion, is_new: bool) {
    let known = &mut host.core.peers.cluster_versions.in_force;
    if cluster_version <= *known {
        return;
    }
    *known = cluster_version;
    if is_new {
        host.core.broadcast_to_cores(|| CoreMessage::VersionInForce { cluster_version });
    }
    announce_versions(host);
}

/// Confirms this core's cluster version once no later one can be in force, or a replica shows that none is.
#[cold]
pub(crate) fn try_confirm_cluster_version(host: &mut Host) {
    let current = host.replicas.iter().filter(|it| shows_version_in_force(it));
    if let Some(version) = current.map(|it| it.machine.cluster_version()).max() {
        // The replica may have applied its upgrade in this very turn.
        set_version_in_force(host, version, true);
        confirm_cluster_version(host);
    } else if host.core.cluster_version() >= host.core.peers.common_version_max() {
        confirm_cluster_version(host);
    }
}

/// Whether a replica has applied every upgrade that its group had before this process started.
fn shows_version_in_force(replica: &Replica) -> bool {
    replica.is_hosted()
        && replica.raft.leader().is_some()
        && replica.has_applied_own_term()
        && !replica.awaits_upgrade()
}

/// Also tells the other cores and nodes, since one without replicas has no other way to find out.
fn confirm_cluster_version(host: &mut Host) {
    if !host.core.peers.is_version_confirmed {
        let cluster_version = host.core.cluster_version();
        host.core.broadcast_to_cores(|| CoreMessage::VersionConfirmed { cluster_version });
        handle_version_confirmed(host, cluster_version);
    }
}

/// Handles a core's confirmation that `version` is the current cluster version.
pub(crate) fn handle_version_confirmed(host: &mut Host, version: ClusterVersion) {
    // If this core already knows a newer cluster version than the sender, it must confirm and announce that itself.
    let is_newest = version >= host.core.cluster_version();
    set_version_in_force(host, version, false);
    if is_newest && !host.core.peers.is_version_confirmed {
        host.core.peers.is_version_confirmed = true;
        announce_to_peers(&mut host.core);
    }
}

/// Notifies all nodes and local replicas that this core's versions have changed. Idle groups would not notice.
fn announce_versions(host: &mut Host) {
    announce_to_peers(&mut host.core);
    for i in host.indexes() {
        host.schedule_replica(i);
    }
}

fn announce_to_peers(core: &mut CoreState) {
    // Any message will do to announce the cluster versions, because every batch sent to a peer includes them.
    for node in core.peers.broadcast_targets() {
        resend_map_epoch(core, node);
    }
}
