//! Emergencies in runs with a lasting fault: a lost majority and its recovery, and a full session table.

use sunstar_base::collections::VecMap;
use sunstar_base::limits::SESSIONS_MAX;
use sunstar_base::{AlignedBuf, ConnectionId, GroupId, Micros, NodeId};
use sunstar_placement::{META, ShardMap};
use sunstar_reactor::{
    Effects, GroupOperation, Input, OfflineCore, Reactor, SurvivingReplica, VoterOverride,
};
use sunstar_wire::client::encode_open_session;

use super::disk::DiskCompletion;
use super::faults::Fault;
use super::world::World;

/// How long the operator keeps all nodes stopped.
const CLUSTER_DOWNTIME: Micros = Micros::from_millis(300);

/// The maximum number of sessions opened in one event-loop turn.
const SESSION_OPEN_BATCH_SIZE: u64 = 1_024;

/// A connection ID that no socket has, so replies to it are dropped.
const NO_SOCKET: ConnectionId = ConnectionId(0);

impl World {
    /// Two of three nodes lose their disks, and the operator runs `recover-quorum` on the third. Returns whether that
    /// happened; otherwise all nodes only restart.
    ///
    /// The survivor must be one that could win an election in every group. It then has every committed entry, so all
    /// guarantees still hold.
    pub(super) fn lose_and_recover_quorum(&mut self) -> bool {
        let nodes = self.members();
        let mut logs: VecMap<NodeId, Vec<SurvivingReplica>> = VecMap::new();
        for &id in &nodes {
            self.kill(id);
            self.restart_in(CLUSTER_DOWNTIME, id);
            let cores = self.open_disk_offline(id);
            logs.insert(id, cores.iter().flat_map(OfflineCore::surviving_replicas).collect());
        }
        let could_win = |own: &SurvivingReplica| {
            let replicas = logs.values().flatten().filter(|it| it.group == own.group);
            let votes = replicas.filter(|it| {
                it.term <= own.term
                    && (it.last_term, it.last_index) <= (own.last_term, own.last_index)
            });
            2 * votes.count() > nodes.len()
        };
        let Some((&survivor, _)) = logs.iter().find(|(_, logs)| logs.iter().all(could_win)) else {
            return false;
        };
        self.fault_counts.increment(Fault::QuorumLost);
        self.env.trace.log(self.env.now, || format!("only {survivor} survives"));
        let forcing = VoterOverride::new(&[survivor], &[], &logs[&survivor]);
        for log in &logs[&survivor] {
            self.force_quorum(survivor, log.group, &forcing);
        }
        for id in nodes.into_iter().filter(|&id| id != survivor) {
            self.lose_disk(id);
        }
        true
    }

    /// Re-adds voters after `recover-quorum`, as an operator would. Returns whether every node votes in every group.
    pub(super) fn restore_voters(&mut self) -> bool {
        let (voters, map) = (self.members(), self.env.newest_map.clone());
        let replicas = self.reactors().flat_map(Reactor::replicas);
        let restored: Vec<GroupId> =
            replicas.filter(|it| it.is_voter && it.is_intact).map(|it| it.group).collect();
        let mut short: Vec<GroupId> = map.all_groups().map(|info| info.id).collect();
        short.retain(|group| restored.iter().filter(|it| *it == group).count() < voters.len());
        for &group in short.iter().filter(|&&group| group != META && group.lane() == 0) {
            self.send_group_request(group, GroupOperation::Set { voters: voters.clone() });
        }
        short.is_empty()
    }

    /// Opens client sessions that are never used or closed. Returns whether the group's session table is full.
    pub(super) fn open_unused_sessions(&mut self, group: GroupId) -> bool {
        let Self { nodes, env, invariants, .. } = self;
        let Some(node) = invariants.leader_of(group).and_then(|id| nodes.get_mut(&id)) else {
            return false;
        };
        let now = node.time(env);
        let Some(process) = &mut node.process else { return false };
        let home = ShardMap::core_of_group(group, process.core_count());
        let core = process.core(home);
        let status = core.reactor.status(false).groups.into_iter().find(|it| it.group == group);
        let free_sessions = SESSIONS_MAX as u64 - status.map_or(0, |it| it.sessions);
        for request in 1..=free_sessions.min(SESSION_OPEN_BATCH_SIZE) {
            let mut frame = Vec::new();
            encode_open_session(request, group, &mut frame);
            let frame = &AlignedBuf::copy_of(&frame);
            core.step(now, Input::ClientFrame { connection: NO_SOCKET, frame });
        }
        process.wake(env, home);
        free_sessions == 0
    }

    /// Makes a stopped node the only voter of a group, durably.
    fn force_quorum(&mut self, id: NodeId, group: GroupId, forcing: &VoterOverride) {
        let core = ShardMap::core_of_group(group, self.nodes[&id].core_count());
        let mut offline = self.open_disk_offline(id).swap_remove(usize::from(core.0));
        offline.force_voters(group, forcing).expect("the survivor is a voter");
        let now = self.env.now;
        let disk = &mut self.node_mut(id).disk;
        while !offline.are_forced_changes_durable() {
            let mut effects = Effects::default();
            offline.issue_writes(&mut effects);
            assert!(!effects.is_empty(), "{group} is neither durable nor being written");
            for prepare in effects.segments_to_create {
                disk.create_segment(now, core, prepare.segment);
            }
            for write in effects.log_writes {
                disk.write(now, core, write);
            }
            while let Some(due) = disk.deadline() {
                match disk.poll(due) {
                    Some((_, DiskCompletion::SegmentReady(segment))) => {
                        offline.segment_ready(segment);
                    }
                    Some((_, DiskCompletion::LogWritten(write))) => offline.write_completed(write),
                    other => assert_eq!(other, None, "nothing else was asked"),
                }
            }
        }
    }

    fn open_disk_offline(&mut self, id: NodeId) -> Vec<OfflineCore> {
        let node = self.nodes.get_mut(&id).expect("a node of the cluster");
        node.open_offline(&self.env, &self.spec).expect("its disk was not harmed")
    }
}
