//! Creates and retires replicas as their group's configuration changes.
//!
//! ```text
//!             leader's message          no member, and that is committed
//!   Absent ──────────────────▶ Hosted ◀────────────────────────────────▶ Leaving
//!     ▲                                                                     │ a pause
//!     └──────── snapshots removed ─────── Deleting ◀─────── logged ─────────┘
//! ```
//!
//! - A node that receives a group's log from a leader begins an empty replica. Without a configuration it can neither
//!   vote nor campaign; the log or a snapshot makes it a member.
//! - A replica learns that it was removed from its log or from another node (`directory`). It gives up its state after
//!   a pause, in which members that are behind may still ask it.
//! - Term and vote are never given up: a node that leaves and comes back must not vote twice in a
//!   term. They stay in the log, and in memory.
//! - A replica may have acknowledged the entries that it gives up. Should it come back, it is in doubt (`raft::Doubt`)
//!   until its log is as long as its leader's. The first entries that it is sent may be older than the change that
//!   removed it, and under their configuration it might win an election without the entries that it once acknowledged.
//! - A replica's earlier instance must not be mixed up with the next. It comes back only when the log durably records
//!   that it left, and its snapshot files are gone. Until then it ignores messages, as if it were down.

use sunstar_base::{GroupId, Index, Micros, NodeId, Time};
use sunstar_raft::MessageBody::{Append, Heartbeat};
use sunstar_raft::{HardState, RoleKind};
use sunstar_wal::SnapshotPosition;
use sunstar_wire::peer::{PeerBody, PeerMessage};

use super::MembershipChecks;
use crate::core::CoreState;
use crate::host::Host;
use crate::merging::lane_sender::report_lane_removed;
use crate::recovery::{self, losses};
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::membership::{Presence, PresenceInputs};

/// The number of election timeouts for which a replica is kept after it learns of its removal.
const RETIRE_DELAY_TIMEOUTS: u64 = 4;

/// How soon to try again to retire a replica of which a snapshot was being written.
const RETIRE_RETRY_DELAY: Micros = Micros::from_secs(1);

impl Replica {
    /// Returns the facts that decide whether the replica stays on this node; `None` while its configuration is uncommitted.
    fn presence_inputs(&self, core: &CoreState) -> Option<PresenceInputs> {
        self.raft.is_configuration_committed().then_some(PresenceInputs {
            configuration_index: self.raft.configuration_index(),
            is_leader: self.is_leader(),
            group_directory_revision: core.group_directory.revision(),
        })
    }

    /// Whether `node` was removed from the replica's group, or the group from the map.
    fn is_removed(&self, node: NodeId, reactor: &CoreState) -> bool {
        let raft = &self.raft;
        let forgotten = reactor.map.group(self.group).is_none();
        let (_, committed) = raft.committed_configuration();
        let member = raft.configuration().is_member(node) || committed.is_member(node);
        let position = raft.configuration_place();
        let excluded = !member || reactor.group_directory.excludes(self.group, node, position);
        forgotten || raft.role() != RoleKind::Leader && excluded
    }
}

impl MembershipChecks {
    /// Creates an empty replica of a group not hosted here, if `message` is from its leader. Returns its position.
    pub(crate) fn create_replica(
        &mut self,
        host: &mut Host,
        now: Time,
        message: &PeerMessage<'_>,
    ) -> Option<ReplicaIndex> {
        let (group, term) = (message.group, message.term);
        let known = host.core.group_directory.find(group)?;
        let stale = term < known.term && !known.configuration.is_member(host.core.config.node);
        if !is_from_leader(message) || !host.core.config.is_home_of(group) || stale {
            return None;
        }
        let i = match host.replica_indices.get(&group) {
            Some(&i) if host.replicas[i].membership.presence == Presence::DeletingReplica => {
                return None;
            }
            Some(&i) => i,
            None => add_placeholder_replica(host, now, group),
        };
        tracing::info!(%group, core = %host.core.config.core, "a replica begins, empty");
        host.core.persistence.log_mut().stage_reset(group, SnapshotPosition::default());
        host.core.record_replica(&host.replicas[i], Index::ZERO);
        host.replicas[i].membership.presence = Presence::NonMember { last_contact_at: now };
        host.replicas[i].membership.last_presence_inputs = None;
        host.replicas[i].report_applied_index_to_raft(&host.core, now);
        for node in host.core.peers.up_nodes() {
            host.step_raft(now, i, host.core.peers.liveness(node));
        }
        self.schedule_retirement(now + retire_delay(&host.core));
        Some(i)
    }

    /// Checks again whether this node should still host replica `i`, if its role or its group's known members changed.
    pub(crate) fn update_presence(&mut self, host: &mut Host, now: Time, i: ReplicaIndex) {
        let replica = &mut host.replicas[i];
        let inputs = replica.presence_inputs(&host.core);
        if inputs.is_some() && replica.membership.last_presence_inputs == inputs {
            return;
        }
        replica.membership.last_presence_inputs = inputs;
        let out = replica.is_hosted() && replica.is_removed(host.core.config.node, &host.core);
        let presence = &mut replica.membership.presence;
        match *presence {
            Presence::Hosted if out => {
                *presence = Presence::NonMember { last_contact_at: now };
                self.schedule_retirement(now + retire_delay(&host.core));
                // It gets no more entries, so it may never apply what its reads wait for.
                replica.refuse_reads(&mut host.core);
            }
            Presence::NonMember { .. } if !out => *presence = Presence::Hosted,
            Presence::Hosted
            | Presence::NonMember { .. }
            | Presence::DeletingReplica
            | Presence::ReplicaDeleted => {}
        }
    }

    /// Retires the removed replicas whose grace period is over.
    pub(crate) fn retire_removed_replicas(&mut self, host: &mut Host, now: Time) {
        if self.next_retirement_at.take_if(|at| *at <= now).is_some() {
            self.retire_overdue_replicas(host, now);
        }
    }

    #[cold]
    fn retire_overdue_replicas(&mut self, host: &mut Host, now: Time) {
        for i in host.indexes() {
            let presence = host.replicas[i].membership.presence;
            let Presence::NonMember { last_contact_at } = presence else { continue };
            let due = last_contact_at + retire_delay(&host.core);
            if due > now {
                self.schedule_retirement(due);
            } else if host.core.snapshots.is_writing(host.replicas[i].group) {
                self.schedule_retirement(now + RETIRE_RETRY_DELAY);
            } else {
                retire_replica(host, now, i);
            }
        }
    }

    fn schedule_retirement(&mut self, at: Time) {
        self.next_retirement_at = Some(self.next_retirement_at.map_or(at, |known| known.min(at)));
    }
}

/// Delays deleting a replica that was removed from its group: a leader that still sends it messages still needs it.
pub(crate) fn postpone_retirement(host: &mut Host, now: Time, i: ReplicaIndex, leader: NodeId) {
    let replica = &mut host.replicas[i];
    if replica.raft.leader() == Some(leader)
        && let Presence::NonMember { last_contact_at } = &mut replica.membership.presence
    {
        *last_contact_at = now;
    }
}

/// Records that the snapshot files of a retired replica are removed, so that it may come back.
pub(crate) fn handle_snapshots_removed(host: &mut Host, group: GroupId) {
    if let Some(&i) = host.replica_indices.get(&group) {
        let presence = &mut host.replicas[i].membership.presence;
        assert_eq!(*presence, Presence::DeletingReplica, "{group}");
        *presence = Presence::ReplicaDeleted;
    }
}

/// Adds a placeholder replica for a group that this core has never hosted, and returns its position.
fn add_placeholder_replica(host: &mut Host, now: Time, group: GroupId) -> ReplicaIndex {
    let salt = host.core.next_id();
    let hard_state = HardState::default();
    let mut replica =
        recovery::placeholder_replica(now, &host.core.config, group, hard_state, None, salt);
    replica.update_from_shard_map(&host.core.map);
    host.add_replica(replica)
}

/// Removes replica `i` from this node. Its writes and messages of this event-loop turn must have been issued.
fn retire_replica(host: &mut Host, now: Time, i: ReplicaIndex) {
    let salt = host.core.next_id();
    let replica = &mut host.replicas[i];
    let (group, hard_state) = (replica.group, replica.raft.hard_state());
    let loss = losses::assumed_loss_after_removal(replica.raft.doubt());
    assert!(replica.raft_output.hard_state.is_none(), "{group}: term and vote are in the log");
    replica.drop_suspended_work(&mut host.core);
    replica.refuse_all_requests(&mut host.core);
    replica.abort_receiving(&mut host.core);
    host.core.persistence.stage_retirement(group);
    let mut vacant =
        recovery::placeholder_replica(now, &host.core.config, group, hard_state, loss, salt);
    vacant.update_from_shard_map(&host.core.map);
    let replaced = std::mem::replace(replica, vacant);
    // Keep the scheduling fields, because `host.replicas_to_process` and the timers still refer to this replica's index.
    (replica.needs_processing, replica.raft_deadline) =
        (replaced.needs_processing, replaced.raft_deadline);
    replica.last_usage = replaced.last_usage;
    replica.membership.presence = Presence::DeletingReplica;
    host.core.states_to_free.add_machine(replaced.machine);
    host.merge_queues.schedule_merge(group);
    report_lane_removed(host, now, group);
    host.core.peers.mark_monitored_set_stale();
    host.update_memory_usage(i);
    tracing::info!(%group, core = %host.core.config.core, "the replica is out of its group: it goes");
}

fn retire_delay(core: &CoreState) -> Micros {
    Micros(RETIRE_DELAY_TIMEOUTS * core.config.election_timeout.0)
}

/// Creates the replicas of new groups that have this node as a founding member.
pub(crate) fn bootstrap_groups(host: &mut Host, now: Time) {
    let map = host.core.map.clone();
    let (node, core) = (host.core.config.node, host.core.config.core);
    let founded = map.all_groups().filter(|info| info.founders.contains(&node));
    let ours = founded.filter(|info| host.core.config.is_home_of(info.id));
    let missing: Vec<_> = ours.filter(|it| !host.replica_indices.contains_key(&it.id)).collect();
    for info in missing {
        let (mut replica, loss) =
            recovery::build_replica_of_new_group(now, &host.core.config, info);
        assert_eq!(replica.membership.presence, Presence::Hosted, "{}", info.id);
        let is_certain = loss.is_none();
        if let Some(record) = loss {
            host.core.persistence.log_mut().stage_data_loss(info.id, record);
        }
        host.core.record_replica(&replica, Index::ZERO);
        replica.update_from_shard_map(&map);
        let i = host.add_replica(replica);
        for node in host.core.peers.up_nodes() {
            host.step_raft(now, i, host.core.peers.liveness(node));
        }
        if is_certain {
            host.schedule_replica(i).mark_group_newly_created();
        }
        tracing::info!(group = %info.id, %core, "a replica begins, of a new group");
    }
}

/// Whether `message` is of a kind that only a leader sends.
pub(crate) fn is_from_leader(message: &PeerMessage<'_>) -> bool {
    matches!(message.body, PeerBody::Raft(Append { .. } | Heartbeat { .. }))
}
