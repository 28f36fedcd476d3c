//! The proposer's side of memory reservation: it asks the members to reserve memory, and writes the resulting state
//! size limit (the allowance) into entries.
//!
//! The proposer is the leader. In a group with several lanes it is the replica with the state, on
//! each node that leads a lane: allowances bound the size of the whole state, so those of different
//! lanes do not add up.
//!
//! Commands wait for the members' answers if they would probably be deferred otherwise, or have been.

use sunstar_base::{AlignedBuf, Index, Micros, NodeId, Time};
use sunstar_kv::MemoryNeed;
use sunstar_wire::peer::{MemoryMessage, MemoryOffer, Reserve};

use crate::core::Core;
use crate::replica::Replica;
use crate::state::memory::asking::{MemoryRefusal, Reserver};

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

/// The memory that a request asks for beyond the state's size.
#[derive(Clone, Copy, Debug, Default)]
struct RequestSize {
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
        let is_calm = self.memory.reserver.as_deref().is_some_and(|asking| {
            self.machine.bytes() + growth < asking.fast_path_threshold
                && asking.term == self.raft.term()
                && asking.config_index == Some(self.raft.configuration_index())
        });
        is_calm || self.lanes.is_stateless() || self.reserve_for_commands(core, now, growth)
    }

    /// Appends the state size limit (allowance) to an entry's payload.
    #[inline]
    pub(crate) fn append_size_limit(&self, core: &Core, now: Time, payload: &mut AlignedBuf) {
        let Some(asking) = self.memory.reserver.as_deref().filter(|it| !it.frame.is_empty()) else {
            return;
        };
        if core.memory.pressure.limits_data() {
            payload.extend_from_slice(&self.encode_size_limit(core, now, asking));
        } else {
            payload.extend_from_slice(&asking.frame);
        }
    }

    /// Whether commands must wait for memory reservations or eviction before they are forwarded to a lane.
    pub(crate) fn delays_lane_commands(&self) -> bool {
        let is_holding = |it: &Reserver| it.holds_commands && it.is_waiting;
        self.is_multi_lane()
            && (self.memory.eviction.holds_commands
                || self.memory.reserver.as_deref().is_some_and(is_holding))
    }

    fn reserve_for_commands(&mut self, core: &mut Core, now: Time, growth: u64) -> bool {
        let (size, has_new_members) = (self.machine.bytes(), self.sync_request_members(core));
        let others = core.node_usage().saturating_sub(self.last_usage.state);
        let asking = self.reserver_mut();
        asking.expire_needed_size(now, size);
        // Commands that waited for the members' answers are subject to a refusal of memory even if it has expired.
        let has_waited = std::mem::take(&mut asking.holds_commands);
        let lacking = asking.shortfall();
        let is_over = |refusal: &mut MemoryRefusal| {
            let is_freed =
                lacking > 0 && refusal.other_states_bytes.saturating_sub(others) >= lacking;
            !has_waited && (is_freed || now.since(refusal.at) >= REFUSAL_TTL)
        };
        if asking.refusal.take_if(is_over).is_some() {
            asking.write_frame();
        }
        let is_due = if lacking > 0 {
            let is_fresh = |refusal: MemoryRefusal| now.since(refusal.at).0 < REFUSAL_TTL.0 / 2;
            let is_asked = asking.is_waiting && asking.is_for_command;
            !is_asked && !asking.refusal.is_some_and(is_fresh)
        } else {
            let may_ask = !asking.is_partial || now.since(asking.asked_at) >= REFUSAL_TTL;
            !asking.is_waiting && may_ask && size + growth >= asking.refill_threshold()
        };
        // Clients retry deferred commands at once, so rate-limit proposals while the retries cannot succeed.
        let pause = asking.deferred_at().map(|at| at + Micros(REFUSAL_TTL.0 / 2));
        if let Some(until) = pause.filter(|&until| now < until && !self.is_multi_lane()) {
            self.memory.schedule_check(&mut core.memory, self.group, until);
            return false;
        }
        if is_due || has_new_members {
            let headroom = self.memory_headroom(core) + 4 * growth + self.reserver_mut().headroom;
            let imports = self.slot_headroom(core);
            self.request_memory(core, now, RequestSize { headroom, imports, deficit: None });
        }
        self.update_command_deferral(core, now);
        let asking = self.reserver_mut();
        let is_short = if asking.shortfall() > 0 {
            asking.refusal.is_none()
        } else {
            !asking.is_partial && size + growth > asking.size_limit
        };
        asking.holds_commands = is_short && asking.is_waiting;
        asking.update_fast_path();
        !asking.holds_commands
    }

    pub(super) fn reserver_mut(&mut self) -> &mut Reserver {
        self.memory.reserver.get_or_insert_default()
    }

    /// Updates the memory request for the current term and members. Returns whether some member has not been asked.
    fn sync_request_members(&mut self, core: &Core) -> bool {
        let term = self.raft.term();
        let members_of = self.logs_size_limits(core).then(|| self.raft.configuration_index());
        let asking = self.memory.reserver.get_or_insert_default();
        if asking.term != term || asking.config_index.is_some() != members_of.is_some() {
            let Reserver { import_bytes, oom_size, is_needed_size_known, .. } = **asking;
            **asking = Reserver {
                term,
                oom_size,
                is_needed_size_known,
                import_bytes,
                ..Reserver::default()
            };
        } else if asking.config_index == members_of && asking.request.number > 0 {
            return false;
        }
        asking.config_index = members_of;
        let (own, members) = (core.config.node, self.raft.configuration().members());
        let others = members.filter(|&node| node != own && members_of.is_some());
        asking.offers.set_members(others.chain([own]));
        true
    }

    /// The bytes that the group reserves ahead of use.
    fn memory_headroom(&self, core: &Core) -> u64 {
        let each = core.config.memory_max / HEADROOM_DIVISOR / core.memory.node_replicas();
        each.min(HEADROOM_MAX) + self.machine.bytes() / HEADROOM_DIVISOR
    }

    fn slot_headroom(&self, core: &Core) -> u64 {
        if self.slots.arriving_slots().is_empty() { 0 } else { self.memory_headroom(core) }
    }

    fn request_memory(&mut self, core: &mut Core, now: Time, extra: RequestSize) {
        let (size, usual) = (self.machine.bytes(), self.memory_headroom(core));
        let fence = (!self.is_multi_lane()).then(|| self.raft.last_index());
        let asking = self.reserver_mut();
        asking.expire_needed_size(now, size);
        let base = size + asking.import_bytes;
        // Request double, because a command may need more than it had used when it was aborted.
        let for_command = asking.oom_size.map(|(least, _)| (least - size, 2 * (least - size)));
        let for_slots = extra.deficit.map(|(least, all)| (least, all + extra.headroom));
        let (least, needed) = for_command
            .or(for_slots)
            .map_or((0, 0), |(least, needed)| (base + least, base.saturating_add(needed)));
        let desired = base.saturating_add(extra.headroom).saturating_add(extra.imports);
        let no_eviction = for_command.is_some()
            && !asking.is_worth_evicting(size)
            && core.peers.versions.in_force.rules().can_forbid_eviction();
        let number = core.next_id();
        asking.request = Reserve { number, size, least, needed, desired, fence, no_eviction };
        asking.wanted_size = size + extra.headroom.max(for_command.map_or(0, |(_, needed)| needed));
        asking.release_threshold = size.saturating_sub(usual);
        (asking.opened_at, asking.asked_at, asking.is_waiting) = (now, now, true);
        asking.is_for_command = for_command.is_some();
        asking.offers.begin(now, desired.max(needed), |node| core.is_reachable(node));
        if asking.offered_size > desired.max(needed) {
            asking.refusal = None;
        }
        asking.apply_offers();
        let (ask, nodes) = (asking.request, asking.offers.nodes());
        for node in nodes {
            self.send_memory_message(core, now, node, MemoryMessage::Ask(ask));
        }
        self.arm_request_timer(core, now);
    }

    pub(super) fn handle_offer(
        &mut self,
        core: &Core,
        now: Time,
        from: NodeId,
        offer: MemoryOffer,
    ) {
        let other_states_bytes = core.node_usage().saturating_sub(self.last_usage.state);
        if let Some(asking) = &mut self.memory.reserver {
            asking.offers.record(now, from, offer, asking.request.number);
            asking.maybe_finish_request(MemoryRefusal { at: now, other_states_bytes });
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
        let asking = self.reserver_mut();
        asking.holds_commands &= has_commands;
        if asking.holds_commands {
            // Two groups may deadlock, each holding on one node the memory that the other awaits. After a staggered
            // delay one yields, and its command is deferred again. Until then the member repeats its request.
            let give_way_after = resend * (1 + (asking.request.number + u64::from(group.0)) % 4);
            if !asking.is_waiting || now.since(asking.opened_at).0 < give_way_after {
                return;
            }
            (asking.oom_size, asking.holds_commands) = (None, false);
        }
        // A rejected command is not retried, so stop reserving memory for it.
        asking
            .oom_size
            .take_if(|(least, _)| asking.refusal.is_some() && *least > asking.size_limit);
        asking.headroom = 0;
        self.request_memory(core, now, RequestSize::default());
    }

    /// Forgets a node's memory requests and offers, because it came up or went down.
    pub(crate) fn forget_offer_of(&mut self, core: &Core, now: Time, node: NodeId) {
        self.memory.reservations.reset_request_ids(node);
        let (is_up, other_states_bytes) =
            (core.peers.is_up(node), core.node_usage() - self.last_usage.state);
        if let Some(asking) = &mut self.memory.reserver
            && asking.offers.forget(node, is_up)
        {
            // An impossible index forces a new request to all members with the next commands.
            asking.config_index =
                asking.config_index.map(|index| if is_up { Index(u64::MAX) } else { index });
            asking.refusal = None;
            asking.maybe_finish_request(MemoryRefusal { at: now, other_states_bytes });
        }
    }

    /// After entries were applied: requests more memory if a command ran out, or less if the state has shrunk.
    #[inline]
    pub(super) fn check_growth(&mut self, core: &mut Core, now: Time) {
        let stopped = self.machine.take_memory_need();
        if let Some(excess) = self.machine.take_excess_data_bytes() {
            self.record_maxmemory_hit(core, now, excess);
        }
        let Some(asking) = self.memory.reserver.as_deref() else { return };
        if stopped.is_some() || self.last_usage.state < asking.release_threshold {
            self.adjust_reservation(core, now, stopped);
        }
    }

    fn adjust_reservation(&mut self, core: &mut Core, now: Time, stopped: Option<MemoryNeed>) {
        let size = self.machine.bytes();
        if !self.is_leader() && !self.is_multi_lane() {
            self.memory.reserver = None;
            return;
        }
        let asking = self.reserver_mut();
        if let Some(MemoryNeed { bytes, is_size_known }) = stopped {
            // Request a minimum size, because recording the deferred command in its session also takes memory.
            let least = bytes.max(size + REQUEST_BYTES_MIN);
            // Keep the largest need, so that a smaller deferred command does not displace a larger one.
            let earlier = asking.oom_size.filter(|_| asking.refusal.is_none()).map_or(0, |it| it.0);
            if least >= earlier {
                asking.is_needed_size_known = is_size_known;
            }
            asking.oom_size = Some((least.max(earlier), now + RETRY_RESERVATION_TTL));
            asking.headroom =
                (2 * asking.headroom).max(4 * (least - size)).min(core.config.memory_max);
            asking.fast_path_threshold = 0;
            self.arm_request_timer(core, now);
        } else if size < asking.release_threshold {
            self.lower_reservation(core, now);
        }
    }

    fn lower_reservation(&mut self, core: &mut Core, now: Time) {
        self.sync_request_members(core);
        let headroom = self.memory_headroom(core) + self.reserver_mut().headroom;
        let imports = self.slot_headroom(core);
        self.request_memory(core, now, RequestSize { headroom, imports, deficit: None });
    }

    /// Resends the memory request to members that have not answered, and releases an expired reservation for a command.
    pub(super) fn review_memory_request(&mut self, core: &mut Core, now: Time) {
        let (timeout, size) = (core.config.election_timeout, self.machine.bytes());
        let (other_states_bytes, term) =
            (core.node_usage() - self.last_usage.state, self.raft.term());
        let proposes = self.is_leader() || self.is_multi_lane();
        self.memory.reserver.take_if(|asking| !proposes || asking.term != term);
        let Some(asking) = self.memory.reserver.as_deref_mut() else { return };
        if asking.is_waiting {
            asking.offers.exclude_silent(now, timeout);
            asking.maybe_finish_request(MemoryRefusal { at: now, other_states_bytes });
        }
        if asking.is_waiting && now.since(asking.asked_at).0 >= timeout.0 / RESENDS_PER_TIMEOUT {
            asking.asked_at = now;
            let (ask, awaited) =
                (asking.request, asking.offers.pending_members(asking.request.number));
            for node in awaited.collect::<Vec<_>>() {
                self.send_memory_message(core, now, node, MemoryMessage::Ask(ask));
            }
        } else if asking.expire_needed_size(now, size) {
            asking.headroom = asking.headroom.min(core.config.memory_max / HEADROOM_DIVISOR);
            self.lower_reservation(core, now);
        }
        self.arm_request_timer(core, now);
    }

    fn arm_request_timer(&mut self, core: &mut Core, now: Time) {
        let asking = self.reserver_mut();
        let resend = now + Micros(core.config.election_timeout.0.div_ceil(RESENDS_PER_TIMEOUT));
        let need_ends = asking.oom_size.map(|(_, until)| until).filter(|&until| until > now);
        if let Some(at) = asking.is_waiting.then_some(resend).into_iter().chain(need_ends).min() {
            self.memory.schedule_check(&mut core.memory, self.group, at);
        }
    }

    /// Returns the bytes still available for incoming slots on every member, after allowing for entries in flight.
    pub(super) fn slot_capacity(&self) -> u64 {
        self.slot_capacity_within(self.memory.reserver.as_deref().map_or(0, |it| it.offered_size))
    }

    /// Returns the bytes available for incoming slots if every member can hold a state of `offered` bytes.
    pub(super) fn slot_capacity_within(&self, offered: u64) -> u64 {
        let asking = self.memory.reserver.as_deref().filter(|it| it.term == self.raft.term());
        let Some(asking) = asking else { return 0 };
        let is_in_use = asking.config_index.is_some() && self.unapplied_count() > 0;
        let taken = self.machine.bytes().max(if is_in_use { asking.size_limit } else { 0 });
        offered.saturating_sub(taken + asking.import_bytes)
    }

    /// Reserves the `promised` total bytes for incoming slots. If slots wait for memory, `lacking` has the smallest
    /// shortfall of any one slot and the total shortfall, in bytes.
    pub(crate) fn reserve_for_slots(
        &mut self,
        core: &mut Core,
        now: Time,
        promised: u64,
        lacking: Option<(u64, u64)>,
    ) {
        if let Some(asking) =
            self.memory.reserver.as_deref_mut().filter(|it| it.import_bytes != promised)
        {
            asking.import_bytes = promised;
            asking.apply_offers();
        }
        if !self.is_leader() || promised == 0 && lacking.is_none() {
            return;
        }
        let has_new_members = self.sync_request_members(core);
        let (room, usual) = (self.slot_capacity(), self.memory_headroom(core));
        let lacking = lacking.filter(|&(_, all)| all > room);
        let asking = self.reserver_mut();
        asking.import_bytes = promised;
        let may_ask = !asking.is_partial || now.since(asking.asked_at) >= REFUSAL_TTL;
        let is_low = lacking.is_some() || room < usual / 2;
        if has_new_members || is_low && may_ask && !asking.is_waiting {
            let headroom = if asking.config_index.is_some() { usual + asking.headroom } else { 0 };
            let imports = usual + promised + lacking.map_or(0, |(_, all)| all);
            self.request_memory(core, now, RequestSize { headroom, imports, deficit: lacking });
        }
    }

    /// Returns whether more memory has become available for incoming slots since the last call.
    pub(crate) fn take_capacity_grew_flag(&mut self) -> bool {
        let reserver = self.memory.reserver.as_deref_mut();
        reserver.is_some_and(|it| std::mem::take(&mut it.slot_capacity_grew))
    }
}
