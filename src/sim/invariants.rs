//! Cross-replica invariants, checked after every event-loop turn in addition to each reactor's own assertions.
//!
//! - One leader at most per group and term.
//! - Within the life of a process no term and no commit index falls.
//! - After the same entry all replicas of a group hold the same: keys, values, sessions.
//! - No gateway acts on a cluster version that all replicas had left, even just after a restart.
//! - No slot is served by two groups (`slot_owners`).

use std::collections::BTreeMap;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{ClusterVersion, CoreId, GroupId, Index, NodeId, Term};
use sunstar_reactor::{Reactor, ReplicaView};

use super::environment::Environment;
use super::event::Pid;
use super::node::Node;
use super::slot_owners::SlotOwners;

/// The observed history of all replicas, against which the invariants are checked.
#[derive(Debug, Default)]
pub(super) struct Invariants {
    leaders: BTreeMap<(GroupId, Term), NodeId>,
    /// The state hash after each entry, with the first node that applied the entry.
    state_hashes: BTreeMap<(GroupId, Index), (u64, NodeId)>,
    replica_progress: VecMap<(NodeId, GroupId), ReplicaProgress>,
    pub(super) slot_owners: SlotOwners,
    /// Each group's last entry whose results clients may have seen. Replies can go out while it is being applied.
    pub(super) client_visible_index: VecMap<GroupId, Index>,
    /// For each node, the groups that it leads and that are migrating slots.
    migrations: VecMap<NodeId, VecSet<GroupId>>,
    /// The newest cluster version that each replica has had.
    replica_versions: VecMap<(NodeId, GroupId), ClusterVersion>,
    /// The newest cluster version that all replicas had at one time. A group that is added later does not lower it.
    pub(super) settled_version: ClusterVersion,
    /// Each node's latest process, and the version that was settled when it started.
    versions_at_start: VecMap<NodeId, (Pid, ClusterVersion)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReplicaProgress {
    process_id: Pid,
    term: Term,
    commit_index: Index,
    applied_index: Index,
}

impl Invariants {
    /// Checks a core's replicas after an event-loop turn.
    ///
    /// # Panics
    /// If a replica contradicts another replica or its own earlier state.
    pub(super) fn check_core_replicas(&mut self, env: &mut Environment, node: &Node, core: CoreId) {
        let Some(process) = &node.process else { return };
        let Some(core) = process.cores().nth(usize::from(core.0)) else { return };
        for replica in core.reactor.replicas() {
            if self.observe_replica(env, node.id, process.id, &replica) {
                let served = core.reactor.served_slots(replica.group);
                let served = served.expect("a group of this core");
                self.slot_owners.observe(env.now, replica.group, replica.applied_index, served);
            }
            let begun = self.client_visible_index.entry(replica.group).or_default();
            *begun =
                (*begun).max(Index(replica.applied_index.0 + replica.unapplied_entries.min(1)));
            self.track_migration(node.id, &replica);
            self.track_version(env, node.id, &replica);
        }
        self.check_version(node.id, process.id, &core.reactor);
    }

    pub(super) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        let mut terms = self.leaders.range((group, Term(0))..=(group, Term(u64::MAX)));
        terms.next_back().map(|(_, &leader)| leader)
    }

    fn track_version(&mut self, env: &mut Environment, id: NodeId, replica: &ReplicaView) {
        if replica.group.lane() > 0 {
            return;
        }
        let known = self.replica_versions.entry((id, replica.group)).or_default();
        if replica.version > *known {
            *known = replica.version;
            env.trace
                .log(env.now, || format!("{id} {} has cluster version {known}", replica.group));
            let oldest = self.replica_versions.values().copied().min().unwrap_or_default();
            self.settled_version = self.settled_version.max(oldest);
        }
    }

    /// A running node may be cut off from the news of an upgrade, so it is held only to what preceded its start.
    /// That it learns the rest is part of convergence.
    fn check_version(&mut self, id: NodeId, process_id: Pid, reactor: &Reactor) {
        let first_seen = (process_id, self.settled_version);
        let at_start = self.versions_at_start.entry(id).or_insert(first_seen);
        if at_start.0 != process_id {
            *at_start = first_seen;
        }
        let (Some(shown), settled) = (reactor.cluster_version(), at_start.1) else { return };
        assert!(shown.is_served(), "{id} serves commands at cluster version {shown}");
        assert!(
            shown >= settled,
            "{id} serves commands at cluster version {shown}, although all replicas had {settled} before it started"
        );
    }

    fn track_migration(&mut self, id: NodeId, replica: &ReplicaView) {
        let moves = replica.is_leader && replica.arriving_slots + replica.leaving_slots > 0;
        if moves {
            self.migrations.entry(id).or_default().insert(replica.group);
        } else if let Some(groups) = self.migrations.get_mut(&id) {
            groups.remove(&replica.group);
        }
    }

    /// Returns the nodes last seen leading a group with migrating slots.
    pub(super) fn leaders_with_migrating_slots(&self) -> Vec<NodeId> {
        let moving = self.migrations.iter().filter(|(_, groups)| !groups.is_empty());
        moving.map(|(&id, _)| id).collect()
    }

    /// Returns the groups last seen with migrating slots.
    pub(super) fn migrating_groups(&self) -> Vec<GroupId> {
        self.migrations.values().flatten().copied().collect::<VecSet<_>>().into_iter().collect()
    }

    /// Checks one replica, and returns whether it has a state and its progress has changed.
    fn observe_replica(
        &mut self,
        env: &mut Environment,
        id: NodeId,
        process_id: Pid,
        replica: &ReplicaView,
    ) -> bool {
        let ReplicaView { group, term, commit_index, applied_index, .. } = *replica;
        if replica.is_leader {
            let first = *self.leaders.entry((group, term)).or_insert(id);
            assert_eq!(first, id, "two leaders of {group} in {term}");
        }
        let seen = ReplicaProgress { process_id, term, commit_index, applied_index };
        let before = self.replica_progress.insert((id, group), seen);
        if before == Some(seen) {
            return false;
        }
        env.trace.log(env.now, || {
            let ReplicaView { is_leader: leads, last_index, state_hash, .. } = *replica;
            let leads = if leads { ", leads" } else { "" };
            format!(
                "{id} {group} in term {term}{leads}: commit {commit_index}, applied {applied_index} \
                 ({state_hash:016x}), last {last_index}"
            )
        });
        if let Some(before) = before.filter(|before| before.process_id == process_id) {
            // A replica that was removed and added again restarts at commit index 0.
            let behind = commit_index < before.commit_index && commit_index > Index(0);
            let falls = term < before.term || behind;
            assert!(!falls, "{id}, {group}: {seen:?} after {before:?}");
        }
        if replica.has_dropped_keys {
            return false;
        }
        self.check_state_hash(id, replica);
        true
    }

    fn check_state_hash(&mut self, id: NodeId, replica: &ReplicaView) {
        let ReplicaView { group, applied_index, state_hash, .. } = *replica;
        let (first, by) =
            *self.state_hashes.entry((group, applied_index)).or_insert((state_hash, id));
        let same = state_hash == first;
        assert!(same, "{id} and {by} hold different states of {group} after entry {applied_index}");
    }
}
