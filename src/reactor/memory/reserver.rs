//! The proposer's side of memory reservation: it asks the members to reserve memory, and writes the resulting state
//! allowance into entries.
//!
//! The proposer is the leader. In a group with several lanes it is the replica with the state, on
//! each node that leads a lane: allowances bound the size of the whole state, so those of different
//! lanes do not add up.
//!
//! Commands wait for the members' answers if they would probably be deferred otherwise, or have been.

use sunstar_base::{AlignedBuf, Index, Micros, NodeId, Time};
use sunstar_kv::RequiredMemory;
use sunstar_wire::peer::{MemoryMessage, MemoryOffer, ReserveRequest};
use sunstar_wire::retries::Repeat;

use crate::core::CoreState;
use crate::replica::Replica;
use crate::state::memory::reserver::{MemoryRefusal, MemoryReserver, RequestState};

/// How long to wait before asking a member for memory again, after it refused or granted only a part.
const REFUSAL_TTL: Micros = Micros::from_millis(50);

/// After a command runs out of memory: how long memory is kept reserved for its retry, which follows at once.
pub(super) const OOM_RETRY_RESERVATION_TTL: Micros = Micros::from_millis(500);

/// Groups reserve spare memory to grow into. With N as this value, each reserves 1/N of its own size, plus its share of
/// 1/N of the node's memory.
const HEADROOM_DIVISOR: u64 = 16;

/// The most spare memory that a group reserves for future writes, on top of a part that grows with its data size.
const BASE_HEADROOM_BYTES_MAX: u64 = 4 << 20;

/// The minimum bytes requested for a command that ran out of memory.
const REQUEST_BYTES_MIN: u64 = 1 << 10;

/// How often in an election timeout an unanswered request for memory is checked, and perhaps sent again.
const CHECKS_PER_ELECTION_TIMEOUT: u64 = 8;

/// The bytes that a memory reservation request asks for, on top of the state machine's current size.
#[derive(Clone, Copy, Debug, Default)]
struct ReservationSize {
    /// The bytes of memory to reserve so that client commands can grow the state machine beyond its current size.
    headroom_bytes: u64,
    /// The additional bytes of memory to reserve for slots that are migrating into the group.
    import_bytes: u64,
    /// If incoming slots wait for memory: the smallest shortfall of any one slot, and their total shortfall, in bytes.
    import_shortfall: Option<(u64, u64)>,
}

/// Whether the members have answered the last memory request, and any delay after a partial grant is over.
fn may_ask_again(reserver: &MemoryReserver, now: Time) -> bool {
    !reserver.awaits_member_replies()
        && (!reserver.got_less_than_requested || now.since(reserver.last_asked_at) >= REFUSAL_TTL)
}

/// Returns each group's share of the memory that a node sets aside for growth.
fn headroom_share(core: &CoreState) -> u64 {
    core.config.memory_max / HEADROOM_DIVISOR / core.memory.node_replica_count()
}

impl Replica {
    /// Asks the members to reserve memory for the queued commands, if needed. Returns whether the commands can be
    /// proposed now.
    #[inline]
    pub(crate) fn reserve_for_queued_commands(&mut self, core: &mut CoreState, now: Time) -> bool {
        if !self.requests.has_queued_commands() {
            return true;
        }
        if self.memory.eviction.commands_await_eviction {
            return false;
        }
        // Estimate the memory needed: most commands add less than twice their own size, and each entry not yet applied
        // is assumed to need as much as this one.
        let growth =
            2 * self.requests.unproposed.bytes() as u64 * (1 + self.unapplied_count().min(8))
                + self.feed_growth(core);
        let is_fast_path = self.memory.reserver.as_deref().is_some_and(|reserver| {
            self.machine.bytes() + growth < reserver.fast_path_threshold
                && reserver.term == self.raft.term()
                && reserver.raft_config_index == Some(self.raft.configuration_index())
        });
        is_fast_path
            || self.lanes.has_no_state_machine()
            || self.reserve_for_commands(core, now, growth)
    }

    /// Returns the bytes by which the histories of feeds are expected to grow at once. A short command can have long
    /// events, and is not deferred for them: without reserved memory, the history would be trimmed.
    #[inline]
    fn feed_growth(&self, core: &CoreState) -> u64 {
        // Arriving slots get only the reserved memory that commands may not use.
        let may_grow = self.machine.has_feeds() && self.slots.arriving_slots().is_empty();
        if may_grow { headroom_share(core) } else { 0 }
    }

    /// Appends to a log entry the size up to which applying it may grow the state machine.
    #[inline]
    pub(crate) fn append_allowance(&self, core: &CoreState, now: Time, payload: &mut AlignedBuf) {
        let reserver = self.memory.reserver.as_deref();
        let Some(reserver) = reserver.filter(|it| !it.allowance_frame.is_empty()) else {
            return;
        };
        if core.memory.pressure.has_data_limit() {
            payload.extend_from_slice(&self.encode_allowance(core, now, reserver));
        } else {
            payload.extend_from_slice(&reserver.allowance_frame);
        }
    }

    /// Whether a multi-leader group holds commands back from its Raft logs until memory is reserved or keys evicted.
    pub(crate) fn commands_await_memory(&self) -> bool {
        let is_holding =
            |it: &MemoryReserver| it.commands_await_memory && it.awaits_member_replies();
        self.is_multi_lane()
            && (self.memory.eviction.commands_await_eviction
                || self.memory.reserver.as_deref().is_some_and(is_holding))
    }

    fn reserve_for_commands(&mut self, core: &mut CoreState, now: Time, growth: u64) -> bool {
        let (size, has_new_members) = (self.machine.bytes(), self.refresh_memory_request(core));
        let others = core.node_bytes().saturating_sub(self.last_usage.state_bytes);
        let reserver = self.memory_reserver_mut();
        reserver.clear_stale_oom_size(now, size);
        // Do not expire a member's out-of-memory response until the commands that were waiting for it have seen it.
        let has_waited = std::mem::take(&mut reserver.commands_await_memory);
        let shortfall = reserver.missing_bytes();
        let is_over = |refusal: &mut MemoryRefusal| {
            let is_freed =
                shortfall > 0 && refusal.other_states_bytes.saturating_sub(others) >= shortfall;
            !has_waited && (is_freed || now.since(refusal.refused_at) >= REFUSAL_TTL)
        };
        if reserver.memory_refusal.take_if(is_over).is_some() {
            reserver.reencode_allowance_frame();
        }
        let is_due = if shortfall > 0 {
            let is_fresh =
                |refusal: MemoryRefusal| now.since(refusal.refused_at).0 < REFUSAL_TTL.0 / 2;
            let is_asked = reserver.request_state == RequestState::AskingForCommand;
            !is_asked && !reserver.memory_refusal.is_some_and(is_fresh)
        } else {
            may_ask_again(reserver, now) && size + growth >= reserver.refill_threshold()
        };
        // Clients at once retry commands that were put off for lack of memory, so pause proposals while they would fail.
        let pause = reserver.last_oom_deferral_at().map(|at| at + Micros(REFUSAL_TTL.0 / 2));
        if let Some(until) = pause.filter(|&until| now < until && !self.is_multi_lane()) {
            self.memory.schedule_check(&mut core.memory, self.group, until);
            return false;
        }
        if is_due || has_new_members {
            self.request_headroom(core, now, growth);
        }
        self.update_command_deferral(core, now);
        let reserver = self.memory_reserver_mut();
        let is_short = if reserver.missing_bytes() > 0 {
            reserver.memory_refusal.is_none()
        } else {
            !reserver.got_less_than_requested && size + growth > reserver.allowance
        };
        reserver.commands_await_memory = is_short && reserver.awaits_member_replies();
        reserver.update_fast_path_threshold();
        !reserver.commands_await_memory
    }

    pub(super) fn memory_reserver_mut(&mut self) -> &mut MemoryReserver {
        self.memory.reserver.get_or_insert_default()
    }

    /// Refreshes whom to ask to reserve memory, after a term or membership change. Returns whether any is unasked.
    fn refresh_memory_request(&mut self, core: &CoreState) -> bool {
        let term = self.raft.term();
        let members_of = Some(self.raft.configuration_index());
        // With lanes, a node can restart and propose again within what the state machine sees as one term.
        let proposer = (!self.is_multi_lane()).then_some(core.config.node);
        let reserver = self.memory.reserver.get_or_insert_default();
        if reserver.term != term || reserver.raft_config_index.is_none() {
            **reserver = MemoryReserver {
                term,
                proposer,
                oom_size: reserver.oom_size,
                is_oom_size_accurate: reserver.is_oom_size_accurate,
                import_bytes: reserver.import_bytes,
                ..MemoryReserver::default()
            };
        } else if reserver.raft_config_index == members_of && reserver.last_request.number > 0 {
            return false;
        }
        reserver.raft_config_index = members_of;
        let (own, members) = (core.config.node, self.raft.configuration().members());
        let others = members.filter(|&node| node != own);
        reserver.offers.set_members(others.chain([own]));
        true
    }

    /// Returns the bytes of memory that the group reserves in advance, so that its state machine can grow.
    fn memory_headroom(&self, core: &CoreState) -> u64 {
        headroom_share(core).min(BASE_HEADROOM_BYTES_MAX) + self.machine.bytes() / HEADROOM_DIVISOR
    }

    fn memory_headroom_for_imports(&self, core: &CoreState) -> u64 {
        if self.slots.arriving_slots().is_empty() { 0 } else { self.memory_headroom(core) }
    }

    fn request_memory(&mut self, core: &mut CoreState, now: Time, extra: ReservationSize) {
        let (size, usual) = (self.machine.bytes(), self.memory_headroom(core));
        let fence = (!self.is_multi_lane()).then(|| self.raft.last_index());
        let reserver = self.memory_reserver_mut();
        reserver.clear_stale_oom_size(now, size);
        let base = size + reserver.import_bytes;
        // A command aborted for lack of memory may need more than it had used by then, so request twice that.
        let for_command = reserver.oom_size.map(|(least, _)| (least - size, 2 * (least - size)));
        let for_slots =
            extra.import_shortfall.map(|(least, all)| (least, all + extra.headroom_bytes));
        let (least, needed) = for_command
            .or(for_slots)
            .map_or((0, 0), |(least, needed)| (base + least, base.saturating_add(needed)));
        let desired = base.saturating_add(extra.headroom_bytes).saturating_add(extra.import_bytes);
        let no_eviction = for_command.is_some() && !reserver.is_worth_evicting(size);
        let number = core.next_id();
        reserver.last_request =
            ReserveRequest { number, size, least, needed, desired, fence, no_eviction };
        reserver.requested_size =
            size + extra.headroom_bytes.max(for_command.map_or(0, |(_, needed)| needed));
        reserver.release_below_state_bytes = size.saturating_sub(usual);
        (reserver.first_asked_at, reserver.last_asked_at) = (now, now);
        reserver.request_state =
            for_command.map_or(RequestState::AskingAhead, |_| RequestState::AskingForCommand);
        reserver.offers.begin(now, desired.max(needed), |node| core.is_reachable(node));
        if reserver.reserved_size > desired.max(needed) {
            reserver.memory_refusal = None;
        }
        reserver.adopt_smallest_offer();
        let (request, nodes) = (reserver.last_request, reserver.offers.member_node_ids());
        for node in nodes {
            self.send_memory_message(core, now, node, MemoryMessage::Ask(request));
        }
        self.arm_request_timer(core, now);
    }

    pub(super) fn handle_memory_offer(
        &mut self,
        core: &CoreState,
        now: Time,
        from: NodeId,
        offer: MemoryOffer,
    ) {
        let other_states_bytes = core.node_bytes().saturating_sub(self.last_usage.state_bytes);
        if let Some(reserver) = &mut self.memory.reserver {
            reserver.offers.record(now, from, offer, reserver.last_request.number);
            reserver.finish_if_members_answered(now, &self.raft, other_states_bytes);
        }
    }

    /// Lowers the group's reservation, because a member needs the memory that it does not use.
    pub(super) fn release_unused_memory(&mut self, core: &mut CoreState, now: Time) {
        if !self.is_leader() && !self.is_multi_lane() {
            return;
        }
        self.refresh_memory_request(core);
        let (group, has_commands) = (self.group, self.requests.has_queued_commands());
        let resend = core.config.election_timeout.0 / CHECKS_PER_ELECTION_TIMEOUT;
        let reserver = self.memory_reserver_mut();
        reserver.commands_await_memory &= has_commands;
        if reserver.commands_await_memory {
            // Two groups can deadlock if each has reserved, on a different node, memory that the other needs. So each
            // gives up its reservation after a different delay, and defers its command. Until then the member repeats
            // its request to release memory.
            let give_way_after =
                resend * (1 + (reserver.last_request.number + u64::from(group.0)) % 4);
            let waited = now.since(reserver.first_asked_at);
            if !reserver.awaits_member_replies() || waited.0 < give_way_after {
                return;
            }
            (reserver.oom_size, reserver.commands_await_memory) = (None, false);
        }
        // A rejected command is not retried, so stop reserving memory for it.
        let is_refused = reserver.memory_refusal.is_some();
        reserver.oom_size.take_if(|(min_size, _)| is_refused && *min_size > reserver.allowance);
        reserver.headroom = 0;
        self.request_memory(core, now, ReservationSize::default());
    }

    /// Forgets a node's memory requests and offers, because it came up or went down.
    pub(crate) fn forget_memory_offer(&mut self, core: &CoreState, now: Time, node: NodeId) {
        self.memory.reservations.reset_request_ids(node);
        let (is_up, other_states_bytes) =
            (core.peers.is_up(node), core.node_bytes() - self.last_usage.state_bytes);
        if let Some(reserver) = &mut self.memory.reserver
            && reserver.offers.forget_offer(node, is_up)
        {
            // Fake a membership change with an impossible index, so that the next commands ask all members for memory.
            reserver.raft_config_index =
                reserver.raft_config_index.map(|index| if is_up { Index(u64::MAX) } else { index });
            reserver.memory_refusal = None;
            reserver.finish_if_members_answered(now, &self.raft, other_states_bytes);
        }
    }

    /// Repeats the memory request if `node` has yet to answer it, because their link was reset.
    pub(crate) fn repeat_memory_request(&mut self, core: &mut CoreState, now: Time, node: NodeId) {
        let term = self.raft.term();
        let Some(reserver) = self.memory.reserver.as_deref() else { return };
        let request = reserver.last_request;
        if reserver.awaits_member_replies()
            && reserver.term == term
            && reserver.offers.pending_members(request.number).any(|it| it == node)
        {
            Repeat::Memory.count();
            self.send_memory_message(core, now, node, MemoryMessage::Ask(request));
        }
    }

    /// After entries were applied: requests more memory if a command ran out, or less if the state has shrunk.
    #[inline]
    pub(super) fn check_state_growth(&mut self, core: &mut CoreState, now: Time) {
        let stopped = self.machine.take_required_memory();
        if let Some(excess) = self.machine.take_excess_data_bytes() {
            self.record_maxmemory_hit(core, now, excess);
        }
        let Some(reserver) = self.memory.reserver.as_deref() else { return };
        if stopped.is_some() || self.last_usage.state_bytes < reserver.release_below_state_bytes {
            self.adjust_reservation(core, now, stopped);
        }
    }

    fn adjust_reservation(
        &mut self,
        core: &mut CoreState,
        now: Time,
        stopped: Option<RequiredMemory>,
    ) {
        let size = self.machine.bytes();
        if !self.is_leader() && !self.is_multi_lane() {
            self.memory.reserver = None;
            return;
        }
        let reserver = self.memory_reserver_mut();
        if let Some(RequiredMemory { bytes, is_size_known }) = stopped {
            // Ask for at least `REQUEST_BYTES_MIN` above the current size: the retried command's session record needs
            // memory too.
            let min_size = bytes.max(size + REQUEST_BYTES_MIN);
            // Keep the larger need, so that a small command that ran out of memory does not shrink a large one's
            // reservation.
            let unrefused = reserver.oom_size.filter(|_| reserver.memory_refusal.is_none());
            let earlier = unrefused.map_or(0, |it| it.0);
            if min_size >= earlier {
                reserver.is_oom_size_accurate = is_size_known;
            }
            reserver.oom_size = Some((min_size.max(earlier), now + OOM_RETRY_RESERVATION_TTL));
            reserver.headroom =
                (2 * reserver.headroom).max(4 * (min_size - size)).min(core.config.memory_max);
            reserver.fast_path_threshold = 0;
            self.arm_request_timer(core, now);
        } else if size < reserver.release_below_state_bytes {
            self.lower_reservation(core, now);
        }
    }

    fn lower_reservation(&mut self, core: &mut CoreState, now: Time) {
        self.refresh_memory_request(core);
        self.request_headroom(core, now, self.feed_growth(core));
    }

    /// Asks the members to reserve the usual spare memory, plus several times the expected `growth`.
    fn request_headroom(&mut self, core: &mut CoreState, now: Time, growth: u64) {
        let headroom_bytes =
            self.memory_headroom(core) + 4 * growth + self.memory_reserver_mut().headroom;
        let import_bytes = self.memory_headroom_for_imports(core);
        let size = ReservationSize { headroom_bytes, import_bytes, import_shortfall: None };
        self.request_memory(core, now, size);
    }

    /// Resends the memory request to members that have not answered, and releases an expired reservation for a command.
    pub(super) fn resend_or_expire_request(&mut self, core: &mut CoreState, now: Time) {
        let (timeout, size) = (core.config.election_timeout, self.machine.bytes());
        let (other_states_bytes, term) =
            (core.node_bytes() - self.last_usage.state_bytes, self.raft.term());
        let proposes = self.is_leader() || self.is_multi_lane();
        self.memory.reserver.take_if(|reserver| !proposes || reserver.term != term);
        let Some(reserver) = self.memory.reserver.as_deref_mut() else { return };
        if reserver.awaits_member_replies() {
            reserver.offers.exclude_unresponsive_members(now, timeout);
            reserver.finish_if_members_answered(now, &self.raft, other_states_bytes);
        }
        let is_resend_due =
            now.since(reserver.last_asked_at).0 >= timeout.0 / CHECKS_PER_ELECTION_TIMEOUT;
        if reserver.awaits_member_replies() && is_resend_due {
            reserver.last_asked_at = now;
            let request = reserver.last_request;
            for node in reserver.offers.members_to_ask_again(now, timeout, request.number) {
                self.send_memory_message(core, now, node, MemoryMessage::Ask(request));
            }
        } else if reserver.clear_stale_oom_size(now, size) {
            reserver.headroom = reserver.headroom.min(core.config.memory_max / HEADROOM_DIVISOR);
            self.lower_reservation(core, now);
        }
        self.arm_request_timer(core, now);
    }

    fn arm_request_timer(&mut self, core: &mut CoreState, now: Time) {
        let reserver = self.memory_reserver_mut();
        let resend =
            now + Micros(core.config.election_timeout.0.div_ceil(CHECKS_PER_ELECTION_TIMEOUT));
        let need_ends = reserver.oom_size.map(|(_, until)| until).filter(|&until| until > now);
        let resend = reserver.awaits_member_replies().then_some(resend);
        if let Some(at) = resend.into_iter().chain(need_ends).min() {
            self.memory.schedule_check(&mut core.memory, self.group, at);
        }
    }

    /// Returns the bytes still available for incoming slots on every member, after allowing for entries in flight.
    pub(super) fn import_capacity(&self) -> u64 {
        let reserved = self.memory.reserver.as_deref().map_or(0, |it| it.reserved_size);
        self.import_capacity_within(reserved)
    }

    /// Returns the memory left for slots migrating here, if every member lets the group's data grow to `offered` bytes.
    pub(super) fn import_capacity_within(&self, offered: u64) -> u64 {
        let reserver = self.memory.reserver.as_deref().filter(|it| it.term == self.raft.term());
        let Some(reserver) = reserver else { return 0 };
        let is_in_use = reserver.raft_config_index.is_some() && self.unapplied_count() > 0;
        let taken = self.machine.bytes().max(if is_in_use { reserver.allowance } else { 0 });
        offered.saturating_sub(taken + reserver.import_bytes)
    }

    /// Reserves `import_bytes` in total for incoming slots. If slots wait for memory, `shortfall` has the smallest
    /// shortfall of any one slot and the total shortfall, in bytes.
    pub(crate) fn reserve_for_slots(
        &mut self,
        core: &mut CoreState,
        now: Time,
        import_bytes: u64,
        shortfall: Option<(u64, u64)>,
    ) {
        let reserver = self.memory.reserver.as_deref_mut();
        if let Some(reserver) = reserver.filter(|it| it.import_bytes != import_bytes) {
            reserver.import_bytes = import_bytes;
            reserver.adopt_smallest_offer();
        }
        if !self.is_leader() || import_bytes == 0 && shortfall.is_none() {
            return;
        }
        let has_new_members = self.refresh_memory_request(core);
        let (capacity, usual) = (self.import_capacity(), self.memory_headroom(core));
        let import_shortfall = shortfall.filter(|&(_, all)| all > capacity);
        let reserver = self.memory_reserver_mut();
        reserver.import_bytes = import_bytes;
        let is_low = import_shortfall.is_some() || capacity < usual / 2;
        if has_new_members || is_low && may_ask_again(reserver, now) {
            let headroom_bytes =
                if reserver.raft_config_index.is_some() { usual + reserver.headroom } else { 0 };
            let incoming_slot_bytes =
                usual + import_bytes + import_shortfall.map_or(0, |(_, all)| all);
            let size = ReservationSize {
                headroom_bytes,
                import_bytes: incoming_slot_bytes,
                import_shortfall,
            };
            self.request_memory(core, now, size);
        }
    }

    /// Returns whether more memory has become available for incoming slots since the last call.
    pub(crate) fn take_import_capacity_grew(&mut self) -> bool {
        let reserver = self.memory.reserver.as_deref_mut();
        reserver.is_some_and(|it| std::mem::take(&mut it.import_capacity_grew))
    }
}
