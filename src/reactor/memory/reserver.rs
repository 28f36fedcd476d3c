//! The proposer's side of memory reservation: it asks the members to reserve memory, and writes the resulting state
//! size limit (the allowance) into entries.
//!
//! The proposer is the leader. In a group with several lanes it is the replica with the state, on
//! each node that leads a lane: allowances bound the size of the whole state, so those of different
//! lanes do not add up.
//!
//! Commands wait for the members' answers if they would probably be deferred otherwise, or have been.

use sunstar_base::{AlignedBuf, Index, Micros, NodeId, Time};
use sunstar_kv::RequiredMemory;
use sunstar_wire::peer::{MemoryMessage, MemoryOffer, ReserveRequest};

use crate::core::Core;
use crate::replica::Replica;
use crate::state::memory::reserver::{MemoryRefusal, MemoryReserver};

/// How long a member's refusal to reserve memory is valid, and the delay before asking again after a partial offer.
const REFUSAL_TTL: Micros = Micros::from_millis(50);

/// How long memory stays reserved for a command that ran out of memory. Its client retries at once.
pub(super) const RETRY_RESERVATION_TTL: Micros = Micros::from_millis(500);

/// Sets the memory reserved ahead of use: the node's memory divided by this, shared by all groups, plus each group's
/// state size divided by this.
const HEADROOM_DIVISOR: u64 = 16;

/// The maximum bytes that one group reserves ahead of use, excluding the part proportional to its state size.
const HEADROOM_MAX: u64 = 4 << 20;

/// The minimum bytes requested for a command that ran out of memory.
const REQUEST_BYTES_MIN: u64 = 1 << 10;

/// A request for memory is resent after an election timeout divided by this.
const RESENDS_PER_TIMEOUT: u64 = 8;

/// The bytes that a memory reservation request asks for, on top of the state machine's current size.
#[derive(Clone, Copy, Debug, Default)]
struct ReservationSize {
    /// The bytes to reserve for commands, beyond the state's current size.
    headroom: u64,
    /// The bytes to reserve for incoming slots, beyond those already reserved for them.
    imports: u64,
    /// If incoming slots wait for memory: the smallest shortfall of any one slot, and their total shortfall, in bytes.
    deficit: Option<(u64, u64)>,
}

impl Replica {
    /// Whether new entries must carry a state size limit (allowance). The limit is harmless in a group that is not
    /// upgraded yet: once the version is in force, all programs can parse its frame.
    fn logs_size_limits(&self, core: &Core) -> bool {
        core.peers.versions.in_force.rules().has_allowances()
            || self.machine.rules().has_allowances()
            || self.memory.expects_size_limits
    }

    /// Asks the members to reserve memory for the queued commands, if needed. Returns whether they
    /// are to be proposed now.
    #[inline]
    pub(crate) fn prepare_size_limit(&mut self, core: &mut Core, now: Time) -> bool {
        if !self.requests.has_commands() || !self.logs_size_limits(core) {
            return true;
        }
        if self.memory.eviction.holds_commands {
            return false;
        }
        // Most commands grow the state by less than twice their bytes, and entries in flight are of about the same size.
        let growth = 2 * self.requests.command_bytes() as u64 * (1 + self.unapplied_count().min(8));
        let is_fast_path = self.memory.reserver.as_deref().is_some_and(|reserver| {
            self.machine.bytes() + growth < reserver.fast_path_threshold
                && reserver.term == self.raft.term()
                && reserver.config_index == Some(self.raft.configuration_index())
        });
        is_fast_path || self.lanes.is_stateless() || self.reserve_for_commands(core, now, growth)
    }

    /// Appends the state size limit (allowance) to an entry's payload.
    #[inline]
    pub(crate) fn append_size_limit(&self, core: &Core, now: Time, payload: &mut AlignedBuf) {
        let reserver = self.memory.reserver.as_deref();
        let Some(reserver) = reserver.filter(|it| !it.size_limit_frame.is_empty()) else { return };
        if core.memory.pressure.has_data_limit() {
            payload.extend_from_slice(&self.encode_size_limit(core, now, reserver));
        } else {
            payload.extend_from_slice(&reserver.size_limit_frame);
        }
    }

    /// Whether commands must wait for memory reservations or eviction before they are forwarded to a lane.
    pub(crate) fn delays_lane_commands(&self) -> bool {
        let is_holding = |it: &MemoryReserver| it.holds_commands && it.awaits_members;
        self.is_multi_lane()
            && (self.memory.eviction.holds_commands
                || self.memory.reserver.as_deref().is_some_and(is_holding))
    }

    fn reserve_for_commands(&mut self, core: &mut Core, now: Time, growth: u64) -> bool {
        let (size, has_new_members) = (self.machine.bytes(), self.sync_request_members(core));
        let others = core.node_usage().saturating_sub(self.last_usage.state);
        let reserver = self.reserver_mut();
        reserver.expire_needed_size(now, size);
        // An out-of-memory answer applies to the commands that waited for it, even if it has expired since.
        let has_waited = std::mem::take(&mut reserver.holds_commands);
        let shortfall = reserver.missing_bytes();
        let is_over = |refusal: &mut MemoryRefusal| {
            let is_freed =
                shortfall > 0 && refusal.other_states_bytes.saturating_sub(others) >= shortfall;
            !has_waited && (is_freed || now.since(refusal.refused_at) >= REFUSAL_TTL)
        };
        if reserver.memory_refusal.take_if(is_over).is_some() {
            reserver.update_limit_frame();
        }
        let is_due = if shortfall > 0 {
            let is_fresh =
                |refusal: MemoryRefusal| now.since(refusal.refused_at).0 < REFUSAL_TTL.0 / 2;
            let is_asked = reserver.awaits_members && reserver.is_for_oom_command;
            !is_asked && !reserver.memory_refusal.is_some_and(is_fresh)
        } else {
            let may_ask =
                !reserver.is_partly_granted || now.since(reserver.asked_at) >= REFUSAL_TTL;
            !reserver.awaits_members && may_ask && size + growth >= reserver.refill_threshold()
        };
        // Clients retry deferred commands at once, so rate-limit proposals while the retries cannot succeed.
        let pause = reserver.command_deferred_at().map(|at| at + Micros(REFUSAL_TTL.0 / 2));
        if let Some(until) = pause.filter(|&until| now < until && !self.is_multi_lane()) {
            self.memory.schedule_check(&mut core.memory, self.group, until);
            return false;
        }
        if is_due || has_new_members {
            let headroom = self.memory_headroom(core) + 4 * growth + self.reserver_mut().headroom;
            let imports = self.slot_headroom(core);
            self.request_memory(core, now, ReservationSize { headroom, imports, deficit: None });
        }
        self.update_command_deferral(core, now);
        let reserver = self.reserver_mut();
        let is_short = if reserver.missing_bytes() > 0 {
            reserver.memory_refusal.is_none()
        } else {
            !reserver.is_partly_granted && size + growth > reserver.size_limit
        };
        reserver.holds_commands = is_short && reserver.awaits_members;
        reserver.update_fast_path_threshold();
        !reserver.holds_commands
    }

    pub(super) fn reserver_mut(&mut self) -> &mut MemoryReserver {
        self.memory.reserver.get_or_insert_default()
    }

    /// Updates the memory request for the current term and members. Returns whether some member has not been asked.
    fn sync_request_members(&mut self, core: &Core) -> bool {
        let term = self.raft.term();
        let members_of = self.logs_size_limits(core).then(|| self.raft.configuration_index());
        let reserver = self.memory.reserver.get_or_insert_default();
        if reserver.term != term || reserver.config_index.is_some() != members_of.is_some() {
            let MemoryReserver { import_bytes, oom_size, is_needed_size_known, .. } = **reserver;
            let fresh = MemoryReserver::default();
            **reserver =
                MemoryReserver { term, oom_size, is_needed_size_known, import_bytes, ..fresh };
        } else if reserver.config_index == members_of && reserver.request.number > 0 {
            return false;
        }
        reserver.config_index = members_of;
        let (own, members) = (core.config.node, self.raft.configuration().members());
        let others = members.filter(|&node| node != own && members_of.is_some());
        reserver.offers.set_members(others.chain([own]));
        true
    }

    /// Returns the bytes of memory that the group reserves in advance, so that its state machine can grow.
    fn memory_headroom(&self, core: &Core) -> u64 {
        let each = core.config.memory_max / HEADROOM_DIVISOR / core.memory.node_replicas();
        each.min(HEADROOM_MAX) + self.machine.bytes() / HEADROOM_DIVISOR
    }

    fn slot_headroom(&self, core: &Core) -> u64 {
        if self.slots.arriving_slots().is_empty() { 0 } else { self.memory_headroom(core) }
    }

    fn request_memory(&mut self, core: &mut Core, now: Time, extra: ReservationSize) {
        let (size, usual) = (self.machine.bytes(), self.memory_headroom(core));
        let fence = (!self.is_multi_lane()).then(|| self.raft.last_index());
        let reserver = self.reserver_mut();
        reserver.expire_needed_size(now, size);
        let base = size + reserver.import_bytes;
        // Request double, because a command may need more than it had used when it was aborted.
        let for_command = reserver.oom_size.map(|(least, _)| (least - size, 2 * (least - size)));
        let for_slots = extra.deficit.map(|(least, all)| (least, all + extra.headroom));
        let (least, needed) = for_command
            .or(for_slots)
            .map_or((0, 0), |(least, needed)| (base + least, base.saturating_add(needed)));
        let desired = base.saturating_add(extra.headroom).saturating_add(extra.imports);
        let no_eviction = for_command.is_some()
            && !reserver.is_worth_evicting(size)
            && core.peers.versions.in_force.rules().can_forbid_eviction();
        let number = core.next_id();
        reserver.request =
            ReserveRequest { number, size, least, needed, desired, fence, no_eviction };
        reserver.wanted_size =
            size + extra.headroom.max(for_command.map_or(0, |(_, needed)| needed));
        reserver.release_threshold = size.saturating_sub(usual);
        (reserver.first_asked_at, reserver.asked_at, reserver.awaits_members) = (now, now, true);
        reserver.is_for_oom_command = for_command.is_some();
        reserver.offers.begin(now, desired.max(needed), |node| core.is_reachable(node));
        if reserver.reserved_size > desired.max(needed) {
            reserver.memory_refusal = None;
        }
        reserver.apply_offers();
        let (request, nodes) = (reserver.request, reserver.offers.nodes());
        for node in nodes {
            self.send_memory_message(core, now, node, MemoryMessage::Ask(request));
        }
        self.arm_request_timer(core, now);
    }

    pub(super) fn handle_memory_offer(
        &mut self,
        core: &Core,
        now: Time,
        from: NodeId,
        offer: MemoryOffer,
    ) {
        let other_states_bytes = core.node_usage().saturating_sub(self.last_usage.state);
        if let Some(reserver) = &mut self.memory.reserver {
            reserver.offers.record(now, from, offer, reserver.request.number);
            reserver.maybe_finish_request(MemoryRefusal { refused_at: now, other_states_bytes });
        }
    }

    /// Lowers the group's reservation, because a member needs the memory that it does not use.
    pub(super) fn release_reservation(&mut self, core: &mut Core, now: Time) {
        if !self.is_leader() && !self.is_multi_lane() {
            return;
        }
        self.sync_request_members(core);
        let (group, has_commands) = (self.group, self.requests.has_commands());
        let resend = core.config.election_timeout.0 / RESENDS_PER_TIMEOUT;
        let reserver = self.reserver_mut();
        reserver.holds_commands &= has_commands;
        if reserver.holds_commands {
            // Two groups may deadlock, each holding on one node the memory that the other awaits. After a staggered
            // delay one yields, and its command is deferred again. Until then the member repeats its request.
            let give_way_after = resend * (1 + (reserver.request.number + u64::from(group.0)) % 4);
            if !reserver.awaits_members || now.since(reserver.first_asked_at).0 < give_way_after {
                return;
            }
            (reserver.oom_size, reserver.holds_commands) = (None, false);
        }
        // A rejected command is not retried, so stop reserving memory for it.
        let is_refused = reserver.memory_refusal.is_some();
        reserver.oom_size.take_if(|(min_size, _)| is_refused && *min_size > reserver.size_limit);
        reserver.headroom = 0;
        self.request_memory(core, now, ReservationSize::default());
    }

    /// Forgets a node's memory requests and offers, because it came up or went down.
    pub(crate) fn forget_memory_offer(&mut self, core: &Core, now: Time, node: NodeId) {
        self.memory.reservations.reset_request_ids(node);
        let (is_up, other_states_bytes) =
            (core.peers.is_up(node), core.node_usage() - self.last_usage.state);
        if let Some(reserver) = &mut self.memory.reserver
            && reserver.offers.forget_offer(node, is_up)
        {
            // Set a configuration index that never matches, so that the next commands ask all members for memory again.
            reserver.config_index =
                reserver.config_index.map(|index| if is_up { Index(u64::MAX) } else { index });
            reserver.memory_refusal = None;
            reserver.maybe_finish_request(MemoryRefusal { refused_at: now, other_states_bytes });
        }
    }

    /// After entries were applied: requests more memory if a command ran out, or less if the state has shrunk.
    #[inline]
    pub(super) fn check_state_growth(&mut self, core: &mut Core, now: Time) {
        let stopped = self.machine.take_required_memory();
        if let Some(excess) = self.machine.take_excess_data_bytes() {
            self.record_maxmemory_hit(core, now, excess);
        }
        let Some(reserver) = self.memory.reserver.as_deref() else { return };
        if stopped.is_some() || self.last_usage.state < reserver.release_threshold {
            self.adjust_reservation(core, now, stopped);
        }
    }

    fn adjust_reservation(&mut self, core: &mut Core, now: Time, stopped: Option<RequiredMemory>) {
        let size = self.machine.bytes();
        if !self.is_leader() && !self.is_multi_lane() {
            self.memory.reserver = None;
            return;
        }
        let reserver = self.reserver_mut();
        if let Some(RequiredMemory { bytes, is_size_known }) = stopped {
            // Request at least `REQUEST_BYTES_MIN` more, since recording the deferred command in its session takes
            // memory too.
            let min_size = bytes.max(size + REQUEST_BYTES_MIN);
            // Keep the largest memory requirement, so that a small deferred command does not cancel a large one's
            // reservation.
            let unrefused = reserver.oom_size.filter(|_| reserver.memory_refusal.is_none());
            let earlier = unrefused.map_or(0, |it| it.0);
            if min_size >= earlier {
                reserver.is_needed_size_known = is_size_known;
            }
            reserver.oom_size = Some((min_size.max(earlier), now + RETRY_RESERVATION_TTL));
            reserver.headroom =
                (2 * reserver.headroom).max(4 * (min_size - size)).min(core.config.memory_max);
            reserver.fast_path_threshold = 0;
            self.arm_request_timer(core, now);
        } else if size < reserver.release_threshold {
            self.lower_reservation(core, now);
        }
    }

    fn lower_reservation(&mut self, core: &mut Core, now: Time) {
        self.sync_request_members(core);
        let headroom = self.memory_headroom(core) + self.reserver_mut().headroom;
        let imports = self.slot_headroom(core);
        self.request_memory(core, now, ReservationSize { headroom, imports, deficit: None });
    }

    /// Resends the memory request to members that have not answered, and releases an expired reservation for a command.
    pub(super) fn review_memory_request(&mut self, core: &mut Core, now: Time) {
        let (timeout, size) = (core.config.election_timeout, self.machine.bytes());
        let (other_states_bytes, term) =
            (core.node_usage() - self.last_usage.state, self.raft.term());
        let proposes = self.is_leader() || self.is_multi_lane();
        self.memory.reserver.take_if(|reserver| !proposes || reserver.term != term);
        let Some(reserver) = self.memory.reserver.as_deref_mut() else { return };
        if reserver.awaits_members {
            reserver.offers.exclude_silent(now, timeout);
            reserver.maybe_finish_request(MemoryRefusal { refused_at: now, other_states_bytes });
        }
        let is_resend_due = now.since(reserver.asked_at).0 >= timeout.0 / RESENDS_PER_TIMEOUT;
        if reserver.awaits_members && is_resend_due {
            reserver.asked_at = now;
            let request = reserver.request;
            for node in reserver.offers.pending_members(request.number).collect::<Vec<_>>() {
                self.send_memory_message(core, now, node, MemoryMessage::Ask(request));
            }
        } else if reserver.expire_needed_size(now, size) {
            reserver.headroom = reserver.headroom.min(core.config.memory_max / HEADROOM_DIVISOR);
            self.lower_reservation(core, now);
        }
        self.arm_request_timer(core, now);
    }

    fn arm_request_timer(&mut self, core: &mut Core, now: Time) {
        let reserver = self.reserver_mut();
        let resend = now + Micros(core.config.election_timeout.0.div_ceil(RESENDS_PER_TIMEOUT));
        let need_ends = reserver.oom_size.map(|(_, until)| until).filter(|&until| until > now);
        let resend = reserver.awaits_members.then_some(resend);
        if let Some(at) = resend.into_iter().chain(need_ends).min() {
            self.memory.schedule_check(&mut core.memory, self.group, at);
        }
    }

    /// Returns the bytes still available for incoming slots on every member, after allowing for entries in flight.
    pub(super) fn slot_capacity(&self) -> u64 {
        self.slot_capacity_within(self.memory.reserver.as_deref().map_or(0, |it| it.reserved_size))
    }

    /// Returns the bytes available for incoming slots if every member can hold a state of `offered` bytes.
    pub(super) fn slot_capacity_within(&self, offered: u64) -> u64 {
        let reserver = self.memory.reserver.as_deref().filter(|it| it.term == self.raft.term());
        let Some(reserver) = reserver else { return 0 };
        let is_in_use = reserver.config_index.is_some() && self.unapplied_count() > 0;
        let taken = self.machine.bytes().max(if is_in_use { reserver.size_limit } else { 0 });
        offered.saturating_sub(taken + reserver.import_bytes)
    }

    /// Reserves `import_bytes` in total for incoming slots. If slots wait for memory, `shortfall` has the smallest
    /// shortfall of any one slot and the total shortfall, in bytes.
    pub(crate) fn reserve_for_slots(
        &mut self,
        core: &mut Core,
        now: Time,
        import_bytes: u64,
        shortfall: Option<(u64, u64)>,
    ) {
        let reserver = self.memory.reserver.as_deref_mut();
        if let Some(reserver) = reserver.filter(|it| it.import_bytes != import_bytes) {
            reserver.import_bytes = import_bytes;
            reserver.apply_offers();
        }
        if !self.is_leader() || import_bytes == 0 && shortfall.is_none() {
            return;
        }
        let has_new_members = self.sync_request_members(core);
        let (capacity, usual) = (self.slot_capacity(), self.memory_headroom(core));
        let deficit = shortfall.filter(|&(_, all)| all > capacity);
        let reserver = self.reserver_mut();
        reserver.import_bytes = import_bytes;
        let may_ask = !reserver.is_partly_granted || now.since(reserver.asked_at) >= REFUSAL_TTL;
        let is_low = deficit.is_some() || capacity < usual / 2;
        if has_new_members || is_low && may_ask && !reserver.awaits_members {
            let headroom =
                if reserver.config_index.is_some() { usual + reserver.headroom } else { 0 };
            let imports = usual + import_bytes + deficit.map_or(0, |(_, all)| all);
            self.request_memory(core, now, ReservationSize { headroom, imports, deficit });
        }
    }

    /// Returns whether more memory has become available for incoming slots since the last call.
    pub(crate) fn take_capacity_grew_flag(&mut self) -> bool {
        let reserver = self.memory.reserver.as_deref_mut();
        reserver.is_some_and(|it| std::mem::take(&mut it.slot_capacity_grew))
    }
}
