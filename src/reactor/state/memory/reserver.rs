//! The state of a proposer's memory requests to its group's members (`memory::reserver`).

use sunstar_base::{AlignedBuf, Index, NodeId, Term, Time};
use sunstar_raft::Raft;
use sunstar_wire::allowance::{MaxmemoryLimit, OnMemoryFull, encode_allowance_with};
use sunstar_wire::peer::{ReservationStatus, ReserveRequest};

use super::offers::MemberMemoryOffers;

/// The memory that a proposer has asked its group's members to reserve in one term, and their
/// answers.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct MemoryReserver {
    pub term: Term,
    /// This node, if it is the group's only leader. Each allowance names it, for the sake of its blocked clients.
    pub proposer: Option<NodeId>,
    /// The log index of the membership whose members are asked to reserve memory; `None` until they are asked.
    pub raft_config_index: Option<Index>,
    pub offers: MemberMemoryOffers,
    /// The last memory request, and the times at which it was first and last sent.
    pub last_request: ReserveRequest,
    pub first_asked_at: Time,
    pub last_asked_at: Time,
    pub request_state: RequestState,
    /// Whether the last answered request was granted less memory than it wanted.
    pub got_less_than_requested: bool,
    /// The state size that the last memory request wants for commands, excluding memory for incoming slots.
    pub requested_size: u64,

    /// The size in bytes up to which every member has reserved memory for the group's state machine.
    pub reserved_size: u64,
    /// The size to which new entries may grow the state machine: the part of `reserved_size` that commands may use.
    pub allowance: u64,
    pub memory_refusal: Option<MemoryRefusal>,
    /// Whether slots are about to move off the member that refused to reserve more memory (`memory::deferral`).
    pub awaits_slot_moves: bool,
    /// Set if a command has recently been aborted for exceeding `maxmemory`.
    pub maxmemory_hit: Option<MaxmemoryHit>,
    pub slot_move_wait: Option<SlotMoveWait>,
    /// The encoded `allowance`. Each new log entry carries it, to cap the state machine's size when it is applied.
    pub allowance_frame: AlignedBuf,
    /// While the state and queued commands total fewer bytes, the reserved memory needs no check. 0 forces a check.
    pub fast_path_threshold: u64,
    /// The state machine size, in bytes, below which the proposer gives back part of the reserved memory.
    pub release_below_state_bytes: u64,

    /// The size of the group's state when a command ran out of memory, and the time until which that is remembered.
    pub oom_size: Option<(u64, Time)>,
    /// Whether `oom_size` is close to what the out-of-memory command needs in total, and not just a lower bound.
    pub is_oom_size_accurate: bool,
    /// Extra headroom for commands that grow the state far beyond their own size. Doubles whenever one runs out of memory.
    pub headroom: u64,
    /// The bytes reserved for incoming slots.
    pub import_bytes: u64,
    /// Whether more memory has become available for incoming slots since the last check.
    pub import_capacity_grew: bool,
    /// Whether commands are held back until the members answer the memory request.
    pub commands_await_memory: bool,
}

/// Whether members have yet to answer the last memory request, and what it is for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RequestState {
    #[default]
    Answered,
    /// The request is for growth that is expected, or for slots. A member that lacks the memory refuses no command.
    AskingAhead,
    /// The request is for a command that ran out of memory, and the answers decide its fate.
    AskingForCommand,
}

/// A member's answer that it has no more memory to reserve.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryRefusal {
    pub refused_at: Time,
    /// The bytes used by this node's other state machines when the memory request was rejected.
    pub other_states_bytes: u64,
    /// Whether the member is evicting keys to free the memory.
    awaits_eviction: bool,
}

/// Records that a command exceeded its group's share of `maxmemory`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MaxmemoryHit {
    pub hit_at: Time,
    /// Whether the command that exceeded `maxmemory` would fit if the node's memory were only half used.
    pub is_small_command: bool,
    /// Whether slots will soon leave this node and free memory, so commands over `maxmemory` wait instead of failing.
    pub awaits_slot_moves: bool,
}

/// The deadline until which commands that lack memory wait for a slot migration instead of being rejected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotMoveWait {
    /// The shard map epoch and number of migrating slots when the deadline was last extended, to detect progress.
    pub last_epoch_and_slot_count: (u64, usize),
    pub until: Time,
    /// When a command last lacked memory.
    pub last_out_of_memory_at: Time,
}

impl MemoryReserver {
    pub(crate) fn awaits_member_replies(&self) -> bool {
        self.request_state != RequestState::Answered
    }

    /// Returns by how many bytes `allowance` must grow to fit the command that ran out of memory.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.oom_size.map_or(0, |(min_size, _)| min_size.saturating_sub(self.allowance))
    }

    /// Whether evicting keys would let the out-of-memory command run, given a state of `size` bytes. Not if it may need
    /// far more than is known, or needs more than some member's total memory.
    pub(crate) fn is_worth_evicting(&self, size: u64) -> bool {
        let growth = self.oom_size.map_or(0, |(min_size, _)| min_size.saturating_sub(size));
        self.is_oom_size_accurate && self.offers.memory_limits().all(|(_, memory)| growth < memory)
    }

    /// Returns the group size in bytes at which to reserve more memory: when half of the reserved growth is used.
    pub(crate) fn refill_threshold(&self) -> u64 {
        self.allowance - self.allowance.saturating_sub(self.last_request.size) / 2
    }

    /// Forgets the state size that an out-of-memory command needed (`oom_size`), once `size` has reached it or the
    /// record has expired. Returns whether it did.
    pub(crate) fn clear_stale_oom_size(&mut self, now: Time, size: u64) -> bool {
        // Keep the memory need of a rejected command while commands are held back, as its retry may be among them.
        let is_old = |until| until <= now && !self.commands_await_memory;
        let is_stale = |&mut (min_size, until): &mut (u64, Time)| min_size <= size || is_old(until);
        self.oom_size.take_if(is_stale).is_some()
    }

    /// Forgets that a member refused to reserve memory. Called after an eviction, which makes the memory need recorded
    /// for the rejected command outdated.
    pub(crate) fn clear_memory_refusal(&mut self) {
        if self.memory_refusal.take().is_some() {
            self.oom_size = None;
            self.reencode_allowance_frame();
        }
    }

    /// Sets the group's allowance from what its members have reserved, and ends the reservation
    /// request once all have answered. Records a refusal if a member is out of memory.
    pub(crate) fn finish_if_members_answered(
        &mut self,
        now: Time,
        raft: &Raft,
        other_states_bytes: u64,
    ) {
        self.offers.choose_left_behind(raft.config().node, raft.configuration());
        let all_answered =
            || self.offers.pending_members(self.last_request.number).next().is_none();
        if self.awaits_member_replies() && all_answered() {
            let is_for_command =
                std::mem::take(&mut self.request_state) == RequestState::AskingForCommand;
            self.got_less_than_requested =
                self.offers.smallest_offer(self.reserved_size) < self.last_request.desired;
            let status = self.offers.smallest_offer_status(self.last_request.least);
            let awaits_eviction = status == Some(ReservationStatus::Evicting);
            let is_refused = awaits_eviction || status == Some(ReservationStatus::Exhausted);
            let refusal = MemoryRefusal { refused_at: now, other_states_bytes, awaits_eviction };
            self.memory_refusal = (is_for_command && is_refused).then_some(refusal);
        }
        self.adopt_smallest_offer();
    }

    pub(crate) fn adopt_smallest_offer(&mut self) {
        let offered = self.offers.smallest_offer(self.reserved_size);
        self.import_capacity_grew |= offered > self.reserved_size;
        self.reserved_size = offered;
        self.allowance = offered.saturating_sub(self.import_bytes).min(self.requested_size);
        self.reencode_allowance_frame();
    }

    /// Whether a member's `--memory` or this node's `maxmemory` has just stopped a command.
    pub(crate) const fn lacks_memory(&self) -> bool {
        self.memory_refusal.is_some() || self.maxmemory_hit.is_some()
    }

    /// Returns the last time that an out-of-memory command was put on hold until slots move off the full node.
    pub(crate) fn last_oom_deferral_at(&self) -> Option<Time> {
        let for_room =
            self.memory_refusal.filter(|_| self.awaits_slot_moves).map(|it| it.refused_at);
        for_room.max(self.maxmemory_hit.filter(|it| it.awaits_slot_moves).map(|it| it.hit_at))
    }

    pub(crate) fn update_fast_path_threshold(&mut self) {
        let is_fast_path =
            self.oom_size.is_none() && !self.lacks_memory() && !self.commands_await_memory;
        self.fast_path_threshold = if is_fast_path { self.refill_threshold() } else { 0 };
    }

    pub(crate) fn reencode_allowance_frame(&mut self) {
        self.update_fast_path_threshold();
        self.allowance_frame =
            AlignedBuf::copy_of(&self.encode_limit(self.allowance, self.rejects_excess(), None));
    }

    /// Whether commands that would grow the state beyond `allowance` fail instead of waiting. They do if a member is
    /// out of memory and will not free any soon.
    pub(crate) fn rejects_excess(&self) -> bool {
        self.memory_refusal.is_some_and(|it| !it.awaits_eviction) && !self.awaits_slot_moves
    }

    /// Encodes the frame that says how large a log entry may make the group's state. Empty until the members are asked.
    pub(crate) fn encode_limit(
        &self,
        bytes_max: u64,
        is_final: bool,
        data: Option<MaxmemoryLimit>,
    ) -> Vec<u8> {
        let mut frame = Vec::new();
        if self.raft_config_index.is_some() {
            let renews_locks = self.last_oom_deferral_at().is_some();
            let excess = match (is_final, renews_locks) {
                (true, _) => OnMemoryFull::Reject,
                (false, true) => OnMemoryFull::DeferAndRenewLocks,
                (false, false) => OnMemoryFull::Defer,
            };
            let is_unopposed = !is_final && !self.got_less_than_requested;
            let members = self.offers.memory_limits();
            encode_allowance_with(
                bytes_max,
                is_unopposed,
                self.proposer,
                excess,
                data,
                members,
                &mut frame,
            );
        }
        frame
    }
}
