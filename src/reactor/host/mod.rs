//! The tables of a core's replicas, together with their shared state.
//!
//! Code that concerns more than one replica takes the [`Host`], which finds a replica by group and schedules it for the
//! end of the event-loop turn. `queues` queues proposals, and `memory_usage` bounds the replicas' memory.

mod memory_usage;
mod queues;

use sunstar_base::collections::Map;
use sunstar_base::{GroupId, NodeId, Time, WallTime};
use sunstar_placement::META;
use sunstar_raft as raft;

use crate::core::CoreState;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::merging::MergeQueues;
use crate::state::timers::Timers;

/// The replicas of one core, and which of them have something to do.
pub(crate) struct Host {
    pub core: CoreState,
    /// All replicas created since startup, including removed ones, in creation order. Positions never change.
    pub replicas: Vec<Replica>,
    /// Each group's index in `replicas`, including groups whose replica was removed.
    pub replica_indices: Map<GroupId, ReplicaIndex>,
    /// The positions of the replicas to process at the end of the event-loop turn: `replicas[i].needs_processing`.
    pub replicas_to_process: Vec<ReplicaIndex>,
    /// Replicas whose commands wait for the log to accept a write, in the order they came.
    pub replicas_to_propose: Vec<ReplicaIndex>,
    /// When each replica wants a tick.
    pub timers: Timers,
    /// The subset of `timers` that pending reads wait for: `replicas[i].read_timer`.
    pub read_timers: Timers,
    /// The work queues of multi-leader groups, which merge several Raft logs (lanes) into one state machine.
    pub merge_queues: MergeQueues,
}

impl Host {
    pub(crate) fn new(core: CoreState, replicas: Vec<Replica>) -> Self {
        let mut host = Self {
            core,
            replicas: Vec::with_capacity(replicas.len()),
            replica_indices: Map::default(),
            replicas_to_process: Vec::new(),
            replicas_to_propose: Vec::new(),
            timers: Timers::default(),
            read_timers: Timers::default(),
            merge_queues: MergeQueues::default(),
        };
        for replica in replicas {
            host.add_replica(replica);
        }
        host
    }

    pub(crate) fn add_replica(&mut self, replica: Replica) -> ReplicaIndex {
        let (i, group) = (ReplicaIndex(self.replicas.len()), replica.group);
        self.timers.insert(replica.raft_deadline, i);
        self.replica_indices.insert(group, i);
        if replica.lanes.has_no_state_machine() {
            self.merge_queues.schedule_flush(i);
        }
        self.replicas.push(replica);
        self.core.memory.replica_count += 1;
        self.update_memory_usage(i);
        i
    }

    /// Returns the indexes of all replicas, including removed ones.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = ReplicaIndex> + use<> {
        (0..self.replicas.len()).map(ReplicaIndex)
    }

    /// Asserts that whatever a replica waits for is in a queue or has a timer, since no turn looks at every replica.
    pub(crate) fn assert_nothing_forgotten(&self) {
        for (i, replica) in self.indexes().zip(&self.replicas).filter(|(_, it)| it.is_hosted()) {
            let (group, is_scheduled) = (replica.group, replica.needs_processing);
            assert_eq!(is_scheduled, self.replicas_to_process.contains(&i), "{group}");
            let is_timed = self.timers.contains(replica.raft_deadline, i)
                && replica.read_timer.is_none_or(|at| self.read_timers.contains(at, i));
            assert!(is_scheduled || is_timed, "{group} has lost a timer");
            let will_propose = is_scheduled || self.replicas_to_propose.contains(&i);
            assert!(will_propose || !replica.has_queued_proposals(), "{group} strands commands");
        }
    }

    pub(crate) fn index_of(&self, group: GroupId) -> Option<ReplicaIndex> {
        self.replica_indices.get(&group).copied().filter(|&i| self.replicas[i].is_hosted())
    }

    /// Schedules the replica at `i` for processing at the end of the event-loop turn, and returns it.
    pub(crate) fn schedule_replica(&mut self, i: ReplicaIndex) -> &mut Replica {
        let replica = &mut self.replicas[i];
        if !replica.needs_processing {
            replica.needs_processing = true;
            self.replicas_to_process.push(i);
        }
        replica
    }

    pub(crate) fn step_raft(&mut self, now: Time, i: ReplicaIndex, input: raft::Input) {
        self.schedule_replica(i).step(now, input);
    }

    /// Schedules a replica for processing only if its last Raft step produced output or an earlier deadline. Most disk
    /// completions and acknowledgements produce neither, since only the one that completes a quorum commits.
    pub(crate) fn schedule_replica_if_needed(&mut self, i: ReplicaIndex) {
        let replica = &self.replicas[i];
        if !replica.raft_output.is_empty() || replica.raft.deadline() < replica.raft_deadline {
            self.schedule_replica(i);
        }
    }

    pub(crate) fn rearm_timer(&mut self, i: ReplicaIndex) {
        let replica = &mut self.replicas[i];
        replica.raft_deadline = replica.raft.deadline();
        self.timers.insert(replica.raft_deadline, i);
    }

    /// Sets or clears the timeout of a replica's pending reads, so that answered reads do not wake the core.
    pub(crate) fn rearm_read_timer(&mut self, i: ReplicaIndex) {
        let replica = &mut self.replicas[i];
        let late_at = replica.raft.reads_late_at();
        self.read_timers.reschedule(i, replica.read_timer, late_at);
        replica.read_timer = late_at;
    }

    /// Returns the index of `group`'s replica on this core. Returns `None` for the metadata group and for a
    /// multi-leader group's extra Raft logs, which clients may not address.
    pub(crate) fn client_facing_replica_index(&self, group: GroupId) -> Option<ReplicaIndex> {
        self.index_of(group).filter(|_| group != META && group.lane() == 0)
    }

    /// The leader of `group`, as far as is known here; `None` while the replica here knows none.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        match self.index_of(group) {
            Some(i) => self.replicas[i].raft.leader(),
            None => self.core.known_leader(group),
        }
    }

    /// Returns the leader that clients of `group` are told to use. If this node is one of a multi-leader group's
    /// leaders, it returns itself, on the assumption that clients contact the node nearest to them.
    pub(crate) fn preferred_leader_for_clients(&self, group: GroupId) -> Option<NodeId> {
        let own = self.core.config.node;
        let leads = |lane| self.leader_of(lane) == Some(own);
        let here = self.core.map.lanes_of(group).any(leads).then_some(own);
        here.or_else(|| self.leader_of(group))
    }

    pub(crate) fn log_time(&mut self, i: ReplicaIndex, now: Time) -> WallTime {
        self.replicas[i].log_time(&self.core, now)
    }

    /// Whether replica `i` may take a snapshot. A multi-leader group's extra logs may not: they have no state machine.
    pub(crate) fn may_snapshot(&self, i: ReplicaIndex) -> bool {
        let replica = &self.replicas[i];
        !replica.lanes.has_no_state_machine()
            && !replica.is_quarantined()
            && !replica.must_delay_log_compaction(self.core.config.node)
    }
}
