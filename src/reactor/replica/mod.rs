//! One group's replica on this core: Raft, the state machine, and each subsystem's state for the group.
//!
//! The submodules have the operations that all subsystems use: status checks (`predicates`), log positions (`places`),
//! log time (`clock`), `applying` entries and its `apply_delay`, `serving` requests, and time-sliced `long_commands`.

mod apply_delay;
mod applying;
pub(crate) mod clock;
mod learners;
mod long_commands;
mod places;
mod predicates;
mod serving;

use std::ops;

use sunstar_base::{GroupId, Index, Term, Time};
use sunstar_kv::{Machine, UserDataSize};
use sunstar_raft::{self as raft, Raft, RoleKind};
use sunstar_wire::movement::Message;
use sunstar_wire::peer::PeerBody;

use crate::core::CoreState;
use crate::pubsub::events::KeyEventPublisher;
use crate::state::ReplicaIndex;
use crate::state::agreement::DivergenceState;
use crate::state::catching_up::CatchUpProgress;
use crate::state::clients::PendingRequests;
use crate::state::clients::queue::ProposalQueue;
use crate::state::leadership::Leadership;
use crate::state::master::MasterState;
use crate::state::membership::Membership;
use crate::state::memory::{MemoryUsage, ReplicaMemoryState};
use crate::state::merging::MultiLeaderState;
use crate::state::movement::MigrationState;
use crate::state::movement::state::GroupSlots;
use crate::state::snapshots::IncomingSnapshot;
use crate::state::storage::DurableProgress;
use crate::state::time::ReplicaClockState;

pub(crate) struct Replica {
    pub group: GroupId,
    pub raft: Raft,
    /// The effects that Raft has asked for, until the end of the event-loop turn performs them.
    pub raft_output: raft::Output,
    /// The state machine, advanced only by committed entries, in order. Empty for a multi-leader group's extra logs.
    pub machine: Machine,
    /// The replica's memory usage as last added to `CoreState::usage`.
    pub last_usage: MemoryUsage,
    /// The group's epoch and moving slots, decoded from the metadata stored in the state machine.
    pub slots: GroupSlots,
    /// The control commands not yet in the log, oldest first. They are dropped if they cannot be proposed.
    pub queued_control_commands: ProposalQueue,
    /// The log index of the last internal (non-client) command that this leader proposed, or 0.
    pub last_control_entry_index: Index,
    /// Whether this replica is listed in `Host::replicas_to_process`.
    pub needs_processing: bool,
    pub apply_delay: ApplyDelay,
    /// Raft's deadline as registered in `Host::timers`.
    pub raft_deadline: Time,
    /// The timeout of the replica's pending reads, as registered in `Host::read_timers`.
    pub read_timer: Option<Time>,

    // The remaining fields hold each subsystem's state for this group.
    pub requests: PendingRequests,
    pub memory: ReplicaMemoryState,
    pub durable: DurableProgress,
    pub catching_up: CatchUpProgress,
    pub incoming_snapshot: IncomingSnapshot,
    pub leadership: Leadership,
    pub membership: Membership,
    pub clock_state: ReplicaClockState,
    pub divergence: DivergenceState,
    pub lanes: MultiLeaderState,
    pub slot_migration: MigrationState,
    pub event_publisher: KeyEventPublisher,
    pub shard_master: MasterState,
    /// The entry in which a leader last proposed a newer version. It proposes no other until that index is applied.
    pub upgrade_proposal_index: Index,
}

/// What a follower's committed entries wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyDelay {
    None,
    /// The log write of the entry `index`. Its completion schedules the replica.
    LogWrite {
        index: Index,
        ends_at: Time,
    },
    /// The end of this turn, which sends the acknowledgement.
    EndOfTurn,
}

impl Replica {
    pub(crate) fn new(group: GroupId, raft: Raft, machine: Machine) -> Self {
        let raft_deadline = raft.deadline();
        let durable = DurableProgress::new(&raft);
        let slots = GroupSlots::load(&machine).expect("an annex is read where it is taken in");
        let shard_master = MasterState::from_machine(&machine);
        Self {
            group,
            raft,
            raft_output: raft::Output::default(),
            machine,
            lanes: MultiLeaderState::new(group),
            last_usage: MemoryUsage::default(),
            slots,
            slot_migration: MigrationState::default(),
            event_publisher: KeyEventPublisher::default(),
            queued_control_commands: ProposalQueue::default(),
            last_control_entry_index: Index::ZERO,
            upgrade_proposal_index: Index::ZERO,
            requests: PendingRequests::default(),
            memory: ReplicaMemoryState::default(),
            needs_processing: false,
            apply_delay: ApplyDelay::None,
            raft_deadline,
            read_timer: None,
            incoming_snapshot: IncomingSnapshot::default(),
            clock_state: ReplicaClockState::default(),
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

    /// Returns the last applied index. A multi-leader group's extra log (secondary lane) has no state machine, so there
    /// it is the last index that Raft has handed out for applying.
    pub(crate) fn applied_index(&self) -> Index {
        if self.lanes.has_no_state_machine() {
            self.raft.applied_index()
        } else {
            self.machine.applied().0
        }
    }

    pub(crate) fn step(&mut self, now: Time, input: raft::Input) {
        self.raft.step(now, input, &mut self.raft_output);
        self.leadership.update_from_raft(now, self.is_leader(), &self.raft);
        self.catching_up.clamp_to_log(&self.raft);
    }

    /// Tells Raft that the group is new, and that this replica has never voted or acknowledged in
    /// it.
    pub(crate) fn mark_group_newly_created(&mut self) {
        self.raft.tell_certain(&mut self.raft_output);
    }

    pub(crate) fn has_queued_proposals(&self) -> bool {
        self.requests.has_queued_commands() || !self.queued_control_commands.is_empty()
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
        let is_due = match self.apply_delay {
            ApplyDelay::None => !self.awaits_memory_to_apply(),
            ApplyDelay::LogWrite { .. } => false,
            ApplyDelay::EndOfTurn => true,
        };
        is_due && !self.raft_output.committed.is_empty() || self.machine.is_suspended()
    }

    /// The state's bytes as they count towards `--memory`. Dropped keys count until the state that replaces them is
    /// installed, or other groups would take the memory that it needs.
    pub(crate) fn counted_state_bytes(&self) -> u64 {
        self.bytes_before_drop().max(self.machine.bytes())
    }

    fn bytes_before_drop(&self) -> u64 {
        self.divergence.quarantine.as_ref().and_then(|it| it.bytes_before_drop).unwrap_or(0)
    }

    /// The bytes that this replica would free if it asked its leader to trim all histories.
    fn trimmable_bytes(&self) -> u64 {
        let bytes = self.machine.history_bytes();
        let is_trimmable = bytes > 0 && self.raft.leader().is_some() && !self.is_memory_stalled();
        if is_trimmable { bytes } else { 0 }
    }

    fn memory_usage(&self, core: &CoreState) -> MemoryUsage {
        let (machine_bytes, pressure) = (self.machine.bytes(), &core.memory.pressure);
        let state_bytes = self.bytes_before_drop().max(machine_bytes);
        let dropped_bytes = state_bytes - machine_bytes;
        let is_limited = pressure.has_data_limit();
        let data = if is_limited { self.machine.data_size() } else { UserDataSize::default() };
        let evictable_bytes = data.evictable_bytes(pressure.evictable_key_kind());
        let pending_removal_bytes = match data.bytes - evictable_bytes {
            0 => 0,
            kept if self.machine.is_suspended() => self.last_usage.pending_removal_bytes.min(kept),
            kept => self.machine.pending_removal_bytes().min(kept),
        };
        MemoryUsage {
            state_bytes,
            trimmable_bytes: self.trimmable_bytes(),
            data_bytes: data.bytes,
            evictable_bytes,
            pending_removal_bytes,
            reserved_bytes: self.memory.reservations.largest_bytes.saturating_sub(state_bytes),
            lag_bytes: self.memory.lag_bytes(state_bytes),
            log_entry_bytes: self.raft.entries_bytes() as u64,
            queued_bytes: (self.requests.unproposed.bytes() + self.queued_control_commands.bytes())
                as u64,
            pending_read_bytes: self.requests.reads.frame_bytes() as u64,
            incoming_snapshot_bytes: self.incoming_snapshot.bytes().saturating_sub(dropped_bytes),
        }
    }

    /// Sends a message to all other voters of `group`, since any of them may lead it or one of its extra Raft logs.
    pub(crate) fn send_to_voters(
        &self,
        core: &mut CoreState,
        group: GroupId,
        message: &Message<'_>,
    ) {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        // A hop count of 0 stops the receiver from treating this node as a relay towards another group's leader.
        let body = PeerBody::Movement { body: &frame, sender: group, sent: 0 };
        for &voter in &self.raft.configuration().voters {
            core.peers.send_body(voter, group, Term(0), &body);
        }
    }

    pub(crate) fn update_memory_usage(&mut self, core: &mut CoreState) {
        let held = self.memory_usage(core);
        let before = std::mem::replace(&mut self.last_usage, held);
        core.usage.apply_change(before, held);
    }
}

impl ops::Index<ReplicaIndex> for Vec<Replica> {
    type Output = Replica;

    fn index(&self, i: ReplicaIndex) -> &Replica {
        &self.as_slice()[i.0]
    }
}

impl ops::IndexMut<ReplicaIndex> for Vec<Replica> {
    fn index_mut(&mut self, i: ReplicaIndex) -> &mut Replica {
        &mut self.as_mut_slice()[i.0]
    }
}
