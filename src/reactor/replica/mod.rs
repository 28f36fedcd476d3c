//! One group's replica on this core: Raft, the state machine, and each subsystem's state for the group.
//!
//! The submodules have the operations that all subsystems use: status checks (`predicates`), log positions (`places`),
//! log time (`clock`), `applying` entries, `serving` requests, and time-sliced `long_commands`.

mod applying;
pub(crate) mod clock;
mod learners;
mod long_commands;
mod places;
mod predicates;
mod serving;

use sunstar_base::{GroupId, Index, Term, Time};
use sunstar_kv::{DataSize, Machine};
use sunstar_raft::{self as raft, Raft, RoleKind};
use sunstar_wire::movement::Message;
use sunstar_wire::peer::PeerBody;

use crate::core::Core;
use crate::pubsub::events::KeyEventPublisher;
use crate::state::agreement::DivergenceState;
use crate::state::catching_up::CatchUpProgress;
use crate::state::clients::PendingRequests;
use crate::state::clients::queue::ProposalQueue;
use crate::state::leadership::Leadership;
use crate::state::master::{MasterState, UpgradeIndex};
use crate::state::membership::Membership;
use crate::state::memory::{MemoryUsage, ReplicaMemory};
use crate::state::merging::LaneState;
use crate::state::movement::MigrationState;
use crate::state::movement::state::GroupSlots;
use crate::state::snapshots::IncomingSnapshot;
use crate::state::storage::DurableProgress;
use crate::state::time::GroupTime;

pub(crate) struct Replica {
    pub group: GroupId,
    pub raft: Raft,
    /// The effects that Raft has asked for, until the end of the event-loop turn performs them.
    pub output: raft::Output,
    /// The state machine, advanced only by committed entries, in order. It stays empty in a secondary lane.
    pub machine: Machine,
    /// The replica's memory usage as last added to `Core::usage`.
    pub last_usage: MemoryUsage,
    /// The group's epoch and moving slots, decoded from the metadata stored in the state machine.
    pub slots: GroupSlots,
    /// The control commands not yet in the log, oldest first. They are dropped if they cannot be proposed.
    pub control_queue: ProposalQueue,
    /// The index of the last control entry that this leader proposed, or 0.
    pub last_control_index: Index,
    /// Whether this replica is listed in `Host::touched_replicas`.
    pub needs_processing: bool,
    /// Whether the previous event-loop turn deferred applying committed entries, so that this one must apply them.
    pub apply_deferred: bool,
    /// Raft's deadline as registered in `Host::timers`.
    pub timer: Time,
    /// The timeout of the replica's pending reads, as registered in `Host::reads_timers`.
    pub reads_timer: Option<Time>,

    // The remaining fields hold each subsystem's state for this group.
    pub requests: PendingRequests,
    pub memory: ReplicaMemory,
    pub durable: DurableProgress,
    pub catching_up: CatchUpProgress,
    pub download: IncomingSnapshot,
    pub leadership: Leadership,
    pub membership: Membership,
    pub time: GroupTime,
    pub divergence: DivergenceState,
    pub lanes: LaneState,
    pub moves: MigrationState,
    pub publisher: KeyEventPublisher,
    pub shard_master: MasterState,
    pub upgrade_index: UpgradeIndex,
}

impl Replica {
    pub(crate) fn new(group: GroupId, raft: Raft, machine: Machine) -> Self {
        let timer = raft.deadline();
        let durable = DurableProgress::new(&raft);
        let slots = GroupSlots::load(&machine).expect("an annex is read where it is taken in");
        let shard_master = MasterState::from_machine(&machine);
        Self {
            group,
            raft,
            output: raft::Output::default(),
            machine,
            lanes: LaneState::new(group),
            last_usage: MemoryUsage::default(),
            slots,
            moves: MigrationState::default(),
            publisher: KeyEventPublisher::default(),
            control_queue: ProposalQueue::default(),
            last_control_index: Index::ZERO,
            upgrade_index: UpgradeIndex::default(),
            requests: PendingRequests::default(),
            memory: ReplicaMemory::default(),
            needs_processing: false,
            apply_deferred: false,
            timer,
            reads_timer: None,
            download: IncomingSnapshot::default(),
            time: GroupTime::default(),
            leadership: Leadership::default(),
            durable,
            catching_up: CatchUpProgress::default(),
            divergence: DivergenceState::default(),
            membership: Membership::default(),
            shard_master,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// Returns the last applied index; for a secondary lane, the last one that Raft has delivered.
    pub(crate) fn applied_index(&self) -> Index {
        if self.lanes.is_stateless() { self.raft.applied_index() } else { self.machine.applied().0 }
    }

    pub(crate) fn step(&mut self, now: Time, input: raft::Input) {
        self.raft.step(now, input, &mut self.output);
        self.leadership.update_from_raft(now, self.is_leader(), &self.raft);
        self.catching_up.clamp_to_log(&self.raft);
    }

    /// Tells Raft that the group is new, and that this replica has never voted or acknowledged in
    /// it.
    pub(crate) fn mark_new_group(&mut self) {
        self.raft.tell_certain(&mut self.output);
    }

    pub(crate) fn has_queued_proposals(&self) -> bool {
        self.requests.has_commands() || !self.control_queue.is_empty()
    }

    /// Asserts what must hold between the replica's parts after every event-loop turn.
    pub(crate) fn check_invariants(&self) {
        self.raft.check_invariants();
        self.machine.check_invariants();
        let (applied, commit) = (self.last_applied_in_log().0, self.raft.commit_index());
        assert!(applied <= commit, "{}: applied {applied} > commit {commit}", self.group);
        let snapshot = self.durable.snapshot_index;
        assert!(snapshot <= applied, "{}: snapshot {snapshot} > applied {applied}", self.group);
    }

    /// Whether the replica needs another event-loop turn to apply entries, since each turn applies a limited amount.
    pub(crate) fn has_more_to_apply(&self) -> bool {
        !self.output.committed.is_empty() && (self.apply_deferred || !self.awaits_memory_to_apply())
            || self.machine.is_suspended()
    }

    fn memory_usage(&self, core: &Core) -> MemoryUsage {
        let (state, pressure) = (self.machine.bytes(), &core.memory.pressure);
        let data =
            if pressure.has_data_limit() { self.machine.data_size() } else { DataSize::default() };
        let evictable = data.evictable(pressure.evictable_keys());
        let pending_removal = match data.bytes - evictable {
            0 => 0,
            kept if self.machine.is_suspended() => self.last_usage.pending_removal.min(kept),
            kept => self.machine.pending_removal_bytes().min(kept),
        };
        MemoryUsage {
            state,
            data_bytes: data.bytes,
            evictable,
            pending_removal,
            reserved: self.memory.reservations.bytes.saturating_sub(state),
            entry_bytes: self.raft.entries_bytes() as u64,
            command_bytes: (self.requests.command_bytes() + self.control_queue.bytes()) as u64,
            read_bytes: self.requests.reads.bytes() as u64,
            incoming_snapshot: self.download.bytes(),
        }
    }

    /// Sends a message to the other voters' replicas of `group`: any of them may lead the group, or
    /// one of its lanes.
    pub(crate) fn send_to_voters(&self, core: &mut Core, group: GroupId, message: &Message<'_>) {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        // Send a hop count of 0, so that the receiver does not record this node as a route to another group's leader.
        let body = PeerBody::Movement { body: &frame, sender: group, sent: 0 };
        for &voter in &self.raft.configuration().voters {
            core.peers.send_body(voter, group, Term(0), &body);
        }
    }

    pub(crate) fn update_usage(&mut self, core: &mut Core) {
        let held = self.memory_usage(core);
        let before = std::mem::replace(&mut self.last_usage, held);
        core.usage.apply_change(before, held);
    }
}
