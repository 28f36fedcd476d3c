//! The state of a proposer's memory requests to its group's members (`memory::reserver`).

use sunstar_base::{AlignedBuf, Index, Term, Time};
use sunstar_wire::allowance::{MaxmemoryLimit, OnMemoryFull, encode_allowance};
use sunstar_wire::peer::{ReservationStatus, ReserveRequest};

use super::offers::MemoryOffers;

/// The memory that a proposer has asked its group's members to reserve in one term, and their
/// answers.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct MemoryReserver {
    pub term: Term,
    /// The log index of the Raft configuration whose members are asked to reserve memory; `None` while entries carry no
    /// memory limit, and only this node is asked.
    pub config_index: Option<Index>,
    pub offers: MemoryOffers,
    /// The last memory request, and the times at which it was first and last sent.
    pub request: ReserveRequest,
    pub first_asked_at: Time,
    pub asked_at: Time,
    /// Whether some member has not answered the last memory request yet.
    pub awaits_members: bool,
    /// Whether the last memory request is for a command that ran out of memory.
    pub is_for_oom_command: bool,
    /// Whether the last answered request was granted less memory than it wanted.
    pub is_partly_granted: bool,
    /// The state size that the last memory request wants for commands, excluding memory for incoming slots.
    pub wanted_size: u64,

    /// The state size that every member has reserved.
    pub reserved_size: u64,
    /// The size to which new entries may grow the state machine: the part of `reserved_size` that commands may use.
    pub size_limit: u64,
    pub memory_refusal: Option<MemoryRefusal>,
    /// Whether the member that refused the request is evicting keys to satisfy it.
    pub awaits_eviction: bool,
    /// Whether slots are about to move off the member that refused the request (`memory::deferral`).
    pub awaits_slot_moves: bool,
    /// Set if a command has recently been aborted for exceeding `maxmemory`.
    pub maxmemory_hit: Option<MaxmemoryHit>,
    pub slot_move_wait: Option<SlotMoveWait>,
    /// Whether entries renew the key locks of pipelined batches while commands wait for slots to move.
    pub renews_locks: bool,
    /// `size_limit` encoded as a frame. It is appended to each new entry, to bound how far that may grow the state.
    pub size_limit_frame: AlignedBuf,
    /// While the state plus the queued commands stay below this size, no reservation check is needed; 0 forces a check.
    pub fast_path_threshold: u64,
    /// The state machine size, in bytes, below which the proposer gives back part of the reserved memory.
    pub release_threshold: u64,

    /// The state size at which a command ran out of memory, and when that record expires.
    pub oom_size: Option<(u64, Time)>,
    /// Whether the command that ran out of memory is known to need little or nothing beyond `oom_size`.
    pub is_needed_size_known: bool,
    /// Extra headroom for commands that grow the state far beyond their own size. Doubles whenever one runs out of memory.
    pub headroom: u64,
    /// The bytes reserved for incoming slots.
    pub import_bytes: u64,
    /// Whether more memory has become available for incoming slots since the last check.
    pub slot_capacity_grew: bool,
    /// Whether commands are held back until the members answer the memory request.
    pub holds_commands: bool,
}

/// A member's answer that it has no more memory to reserve.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryRefusal {
    pub refused_at: Time,
    /// The bytes used by this node's other state machines when the memory request was rejected.
    pub other_states_bytes: u64,
}

/// Records that a command exceeded its group's share of `maxmemory`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MaxmemoryHit {
    pub hit_at: Time,
    /// Whether the command is small enough to fit on a node that is half full.
    pub is_small_command: bool,
    /// Whether slots are about to move off this node, so that commands exceeding `maxmemory` are deferred.
    pub awaits_slot_moves: bool,
}

/// The deadline until which commands that lack memory wait for a slot migration instead of being rejected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotMoveWait {
    /// The shard map epoch and number of migrating slots when the deadline was last extended, to detect progress.
    pub progress: (u64, usize),
    pub until: Time,
    /// When a command last lacked memory.
    pub last_shortage_at: Time,
}

impl MemoryReserver {
    /// Returns the bytes by which the command that ran out of memory exceeds `size_limit`.
    pub(crate) fn missing_bytes(&self) -> u64 {
        self.oom_size.map_or(0, |(min_size, _)| min_size.saturating_sub(self.size_limit))
    }

    /// Whether to evict keys for the command that ran out of memory, given a state of `size` bytes. Eviction would be
    /// wasted if the command needed far more, or could never fit on some member.
    pub(crate) fn is_worth_evicting(&self, size: u64) -> bool {
        let growth = self.oom_size.map_or(0, |(min_size, _)| min_size.saturating_sub(size));
        self.is_needed_size_known && self.offers.memory_limits().all(|(_, memory)| growth < memory)
    }

    /// Returns the state size at which half of the reserved headroom is used up, so that more should be reserved.
    pub(crate) fn refill_threshold(&self) -> u64 {
        self.size_limit - self.size_limit.saturating_sub(self.request.size) / 2
    }

    /// Clears `oom_size` if it is satisfied or has expired. Returns whether it did.
    pub(crate) fn expire_needed_size(&mut self, now: Time, size: u64) -> bool {
        // A command's memory requirement does not expire while commands are held back, since its retry may be one of them.
        let is_old = |until| until <= now && !self.holds_commands;
        self.oom_size.take_if(|&mut (min_size, until)| min_size <= size || is_old(until)).is_some()
    }

    /// Clears a member's out-of-memory answer after keys were evicted, because the state size recorded for the rejected
    /// command is now outdated.
    pub(crate) fn clear_memory_refusal(&mut self) {
        if self.memory_refusal.take().is_some() {
            self.oom_size = None;
            self.update_limit_frame();
        }
    }

    /// Updates `size_limit` from the members' memory grants, and ends the memory request once all members have
    /// answered. `refusal` is recorded if one of them is out of memory.
    pub(crate) fn maybe_finish_request(&mut self, refusal: MemoryRefusal) {
        if self.awaits_members && self.offers.pending_members(self.request.number).next().is_none()
        {
            self.awaits_members = false;
            self.is_partly_granted =
                self.offers.smallest_offer(self.reserved_size) < self.request.desired;
            let status = self.offers.smallest_offer_status();
            self.awaits_eviction = status == Some(ReservationStatus::Evicting);
            let is_refused = self.awaits_eviction || status == Some(ReservationStatus::Exhausted);
            self.memory_refusal = (self.is_for_oom_command && is_refused).then_some(refusal);
        }
        self.apply_offers();
    }

    pub(crate) fn apply_offers(&mut self) {
        let offered = self.offers.smallest_offer(self.reserved_size);
        self.slot_capacity_grew |= offered > self.reserved_size;
        self.reserved_size = offered;
        self.size_limit = offered.saturating_sub(self.import_bytes).min(self.wanted_size);
        self.update_limit_frame();
    }

    /// Whether a member's `--memory` or this node's `maxmemory` has just stopped a command.
    pub(crate) const fn lacks_memory(&self) -> bool {
        self.memory_refusal.is_some() || self.maxmemory_hit.is_some()
    }

    /// Returns when a command last ran out of memory and was deferred until slots migrate off the full node.
    pub(crate) fn command_deferred_at(&self) -> Option<Time> {
        let for_room =
            self.memory_refusal.filter(|_| self.awaits_slot_moves).map(|it| it.refused_at);
        for_room.max(self.maxmemory_hit.filter(|it| it.awaits_slot_moves).map(|it| it.hit_at))
    }

    pub(crate) fn update_fast_path_threshold(&mut self) {
        let is_fast_path = self.oom_size.is_none() && !self.lacks_memory() && !self.holds_commands;
        self.fast_path_threshold = if is_fast_path { self.refill_threshold() } else { 0 };
    }

    pub(crate) fn update_limit_frame(&mut self) {
        self.update_fast_path_threshold();
        self.size_limit_frame =
            AlignedBuf::copy_of(&self.encode_frame(self.size_limit, self.rejects_excess(), None));
    }

    /// Whether a command that exceeds `size_limit` is rejected, because a member is out of memory and will not free any
    /// soon.
    pub(crate) const fn rejects_excess(&self) -> bool {
        self.memory_refusal.is_some() && !self.awaits_eviction && !self.awaits_slot_moves
    }

    /// Encodes an entry's state size limit as a frame; empty while the cluster version has no such limits.
    pub(crate) fn encode_frame(
        &self,
        bytes_max: u64,
        is_final: bool,
        data: Option<MaxmemoryLimit>,
    ) -> Vec<u8> {
        let mut frame = Vec::new();
        if self.config_index.is_some() {
            let excess = match (is_final, self.renews_locks && self.command_deferred_at().is_some())
            {
                (true, _) => OnMemoryFull::Reject,
                (false, true) => OnMemoryFull::DeferWithLocks,
                (false, false) => OnMemoryFull::Defer,
            };
            encode_allowance(bytes_max, excess, data, self.offers.memory_limits(), &mut frame);
        }
        frame
    }
}
