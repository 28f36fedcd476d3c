//! A core's replicas, in tables, beside what they share.
//!
//! A topic that concerns more than one replica takes the [`Host`]. It finds a replica by its group, and puts it on the
//! turn's list; `queues` gives a replica something to propose, and `holdings` bounds what they all hold.

mod holdings;
mod queues;
pub(crate) mod timers;

use sunstar_base::collections::Map;
use sunstar_base::{GroupId, NodeId, Time, WallTime};
use sunstar_placement::META;
use sunstar_raft as raft;

use self::timers::Timers;
use crate::core::Core;
use crate::replica::Replica;
use crate::state::merging::Merges;

/// The replicas of one core, and which of them have something to do.
pub(crate) struct Host {
    pub core: Core,
    /// All replicas since the start, also those that have left, in the order they came. Each keeps
    /// its position.
    pub replicas: Vec<Replica>,
    /// Where in `replicas` a group is, whether its replica is here or not.
    pub positions: Map<GroupId, usize>,
    /// Replicas with something to do at the end of the turn: `replicas[i].touched`.
    pub touched: Vec<usize>,
    /// Replicas whose commands wait for the log to accept a write, in the order they came.
    pub queued: Vec<usize>,
    /// When each replica wants a tick.
    pub timers: Timers,
    /// The ticks among `timers` that reads wait for: `replicas[i].reads_timer`.
    pub reads_timers: Timers,
    /// What the lanes and the states among the replicas have to say to each other.
    pub merges: Merges,
}

impl Host {
    pub(crate) fn new(core: Core, replicas: Vec<Replica>) -> Self {
        let mut host = Self {
            core,
            replicas: Vec::with_capacity(replicas.len()),
            positions: Map::default(),
            touched: Vec::new(),
            queued: Vec::new(),
            timers: Timers::default(),
            reads_timers: Timers::default(),
            merges: Merges::default(),
        };
        for replica in replicas {
            host.add(replica);
        }
        host
    }

    /// Adds a replica to the tables.
    pub(crate) fn add(&mut self, replica: Replica) -> usize {
        let (i, group) = (self.replicas.len(), replica.group);
        self.timers.insert(replica.timer, i);
        self.positions.insert(group, i);
        if replica.lanes.is_stateless() {
            self.merges.tell(i);
        }
        self.replicas.push(replica);
        self.core.memory.add_replica();
        self.count(i);
        i
    }

    /// The position of the replica of `group` in the tables, if it is here.
    pub(crate) fn position(&self, group: GroupId) -> Option<usize> {
        self.positions.get(&group).copied().filter(|&i| self.replicas[i].is_here())
    }

    /// Puts a replica on the turn's list.
    pub(crate) fn touch(&mut self, i: usize) -> &mut Replica {
        let replica = &mut self.replicas[i];
        if !replica.touched {
            replica.touched = true;
            self.touched.push(i);
        }
        replica
    }

    pub(crate) fn step_raft(&mut self, now: Time, i: usize, input: raft::Input) {
        self.touch(i).step(now, input);
    }

    /// Puts a replica on the turn's list if its last step asked for anything. Writes and acknowledgements come
    /// one by one, and of those that make an entry durable only one commits it.
    pub(crate) fn touch_if_wanted(&mut self, i: usize) {
        let replica = &self.replicas[i];
        if !replica.output.is_empty() || replica.raft.deadline() < replica.timer {
            self.touch(i);
        }
    }

    pub(crate) fn rearm(&mut self, i: usize) {
        let replica = &mut self.replicas[i];
        replica.timer = replica.raft.deadline();
        self.timers.insert(replica.timer, i);
    }

    /// Sets the timer at which a replica's waiting reads are late, or clears it: answered reads
    /// must not wake the core.
    pub(crate) fn rearm_reads(&mut self, i: usize) {
        let replica = &mut self.replicas[i];
        let late_at = replica.raft.reads_late_at();
        if late_at == replica.reads_timer {
            return;
        }
        if let Some(at) = std::mem::replace(&mut replica.reads_timer, late_at) {
            self.reads_timers.remove(at, i);
        }
        if let Some(at) = late_at {
            self.reads_timers.insert(at, i);
        }
    }

    /// The position of the replica of `group`, if it is here and clients may address it. They may
    /// address neither group 0 nor a further lane.
    pub(crate) fn served_position(&self, group: GroupId) -> Option<usize> {
        self.position(group).filter(|_| group != META && group.lane() == 0)
    }

    /// The leader of `group`, as far as is known here; `None` while the replica here knows none.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        match self.position(group) {
            Some(i) => self.replicas[i].raft.leader(),
            None => self.core.directory.find(group).map(|known| known.leader),
        }
    }

    /// The leader to which this node sends clients of `group`. A node that leads one of the group's
    /// lanes names itself, since a client that asks it is nearer to it than to others.
    pub(crate) fn nearest_leader_of(&self, group: GroupId) -> Option<NodeId> {
        let own = self.core.config.node;
        let leads = |lane| self.leader_of(lane) == Some(own);
        let here = self.core.map.lanes_of(group).any(leads).then_some(own);
        here.or_else(|| self.leader_of(group))
    }

    /// The log time of the replica at `i`: see [`Replica::log_time`].
    pub(crate) fn log_time(&mut self, i: usize, now: Time) -> WallTime {
        self.replicas[i].log_time(&self.core, now)
    }

    /// Whether the replica at `i` may take a snapshot that replaces entries of its logs. A further
    /// lane has no state to take one of.
    pub(crate) fn may_cover(&self, i: usize) -> bool {
        let replica = &self.replicas[i];
        !replica.lanes.is_stateless()
            && !replica.is_quarantined()
            && !replica.keeps_logs(self.core.config.node)
    }
}
