//! The proposer's side: it asks the members to reserve memory, and writes the allowance into
//! entries.
//!
//! The proposer is the leader. In a group with several lanes it is the replica with the state, on
//! each node that leads a lane: allowances bound the size of the whole state, so those of different
//! lanes do not add up.
//!
//! Commands wait for the members' answers if they would probably be put off otherwise, or have been.

use sunstar_base::{AlignedBuf, Index, Micros, NodeId, Time};
use sunstar_kv::Need;
use sunstar_wire::peer::{RoomAsk, RoomMessage, RoomOffer};

use crate::core::Core;
use crate::replica::Replica;
use crate::state::memory::asking::{Asking, Refusal};

/// How long a member's refusal stands, and how long a member that gave less than was wanted is not
/// asked again.
const REFUSAL_STANDS: Micros = Micros::from_millis(50);

/// How long memory is kept for a command that was stopped. Its client sends it again at once.
pub(super) const NEED_STANDS: Micros = Micros::from_millis(500);

/// All groups together reserve ahead the node's memory divided by this, and each also its state's
/// size divided by this.
const HEADROOM_PART: u64 = 16;

/// The most that one group reserves ahead out of the node's memory, besides the part for its
/// state's size.
const HEADROOM_MAX: u64 = 4 << 20;

/// Bytes that a command which was stopped is taken to need, at least.
const NEED_MIN: u64 = 1 << 10;

/// A request for memory is resent after an election timeout divided by this.
const RESEND_PART: u64 = 8;

/// The memory that a request asks for beyond the state's size.
#[derive(Clone, Copy, Debug, Default)]
struct RequestSize {
    /// Bytes beyond the state, for commands.
    headroom: u64,
    /// Bytes for arriving slots, beyond what they were promised.
    for_slots: u64,
    /// If slots wait for room: the fewest bytes that one of them lacks, and the bytes that all lack
    /// together.
    lacking: Option<(u64, u64)>,
}

impl Replica {
    /// Whether entries that are proposed now may be applied by rules with allowances. Under earlier
    /// rules an allowance does no harm: once the version is in force, all programs know its frame.
    fn writes_allowances(&self, core: &Core) -> bool {
        core.peers.versions.in_force.rules().has_allowances()
            || self.machine.rules().has_allowances()
            || self.room.expects_allowances
    }

    /// Asks the members to reserve memory for the queued commands, if needed. Returns whether they
    /// are to be proposed now.
    #[inline]
    pub(crate) fn prepare_allowance(&mut self, core: &mut Core, now: Time) -> bool {
        if !self.requests.has_commands() || !self.writes_allowances(core) {
            return true;
        }
        if self.room.evicting.holds_commands {
            return false;
        }
        // Most commands grow the state by less than twice their bytes, and entries in flight are of about the same size.
        let growth = 2 * self.requests.command_bytes() as u64 * (1 + self.unapplied().min(8));
        let is_calm = self.room.asking.as_deref().is_some_and(|asking| {
            self.machine.bytes() + growth < asking.calm_below
                && asking.term == self.raft.term()
                && asking.members_of == Some(self.raft.configuration_index())
        });
        is_calm || self.lanes.is_stateless() || self.decide(core, now, growth)
    }

    /// Ends an entry's payload with the allowance.
    #[inline]
    pub(crate) fn append_allowance(&self, core: &Core, now: Time, payload: &mut AlignedBuf) {
        let Some(asking) = self.room.asking.as_deref().filter(|it| !it.frame.is_empty()) else {
            return;
        };
        if core.memory.pressure.limits_data() {
            payload.extend_from_slice(&self.limited_allowance(core, now, asking));
        } else {
            payload.extend_from_slice(&asking.frame);
        }
    }

    /// Whether commands wait for the members' answers or for eviction, before they go on to a lane.
    pub(crate) fn holds_for_lane(&self) -> bool {
        self.is_merged()
            && (self.room.evicting.holds_commands
                || self.room.asking.as_deref().is_some_and(|it| it.is_holding && it.is_open))
    }

    fn decide(&mut self, core: &mut Core, now: Time, growth: u64) -> bool {
        let (size, has_new_members) = (self.machine.bytes(), self.follow_members(core));
        let others = core.node_state().saturating_sub(self.counted.state);
        let asking = self.asking();
        asking.forget_need(now, size);
        // Commands that have waited for an answer get it, however long ago it came.
        let has_waited = std::mem::take(&mut asking.is_holding);
        let lacking = asking.lacking();
        let is_over = |refusal: &mut Refusal| {
            let is_freed = lacking > 0 && refusal.others.saturating_sub(others) >= lacking;
            !has_waited && (is_freed || now.since(refusal.at) >= REFUSAL_STANDS)
        };
        if asking.refusal.take_if(is_over).is_some() {
            asking.write_frame();
        }
        let is_due = if lacking > 0 {
            let is_fresh = |refusal: Refusal| now.since(refusal.at).0 < REFUSAL_STANDS.0 / 2;
            let is_asked = asking.is_open && asking.is_for_command;
            !is_asked && !asking.refusal.is_some_and(is_fresh)
        } else {
            let may_ask = !asking.is_short || now.since(asking.asked_at) >= REFUSAL_STANDS;
            !asking.is_open && may_ask && size + growth >= asking.half_used()
        };
        // Clients at once resend commands that were put off. While that is in vain, they are
        // proposed only now and then.
        let pause = asking.waited_at().map(|at| at + Micros(REFUSAL_STANDS.0 / 2));
        if let Some(until) = pause.filter(|&until| now < until && !self.is_merged()) {
            self.room.wake(&mut core.memory, self.group, until);
            return false;
        }
        if is_due || has_new_members {
            let headroom = self.headroom(core) + 4 * growth + self.asking().boost;
            let for_slots = self.slot_headroom(core);
            self.ask_for_room(core, now, RequestSize { headroom, for_slots, lacking: None });
        }
        self.review_relief(core, now);
        let asking = self.asking();
        let is_short = if asking.lacking() > 0 {
            asking.refusal.is_none()
        } else {
            !asking.is_short && size + growth > asking.allowance
        };
        asking.is_holding = is_short && asking.is_open;
        asking.note_calm();
        !asking.is_holding
    }

    pub(super) fn asking(&mut self) -> &mut Asking {
        self.room.asking.get_or_insert_default()
    }

    /// Updates the request for the present term and members. Returns whether some member has not
    /// been asked.
    fn follow_members(&mut self, core: &Core) -> bool {
        let term = self.raft.term();
        let members_of = self.writes_allowances(core).then(|| self.raft.configuration_index());
        let asking = self.room.asking.get_or_insert_default();
        if asking.term != term || asking.members_of.is_some() != members_of.is_some() {
            let Asking { promised, need, is_need_bounded, .. } = **asking;
            **asking = Asking { term, need, is_need_bounded, promised, ..Asking::default() };
        } else if asking.members_of == members_of && asking.ask.number > 0 {
            return false;
        }
        asking.members_of = members_of;
        let (own, members) = (core.config.node, self.raft.configuration().members());
        let others = members.filter(|&node| node != own && members_of.is_some());
        asking.offers.set_members(others.chain([own]));
        true
    }

    /// The bytes that the group reserves ahead of use.
    fn headroom(&self, core: &Core) -> u64 {
        let each = core.config.memory_max / HEADROOM_PART / core.memory.node_replicas();
        each.min(HEADROOM_MAX) + self.machine.bytes() / HEADROOM_PART
    }

    fn slot_headroom(&self, core: &Core) -> u64 {
        if self.slots.arriving().is_empty() { 0 } else { self.headroom(core) }
    }

    fn ask_for_room(&mut self, core: &mut Core, now: Time, extra: RequestSize) {
        let (size, own, usual) = (self.machine.bytes(), core.config.node, self.headroom(core));
        let fence = (!self.is_merged()).then(|| self.raft.last_index());
        let asking = self.asking();
        asking.forget_need(now, size);
        let base = size + asking.promised;
        // A command may need more than it had when it was stopped: offers double.
        let for_command = asking.need.map(|(least, _)| (least - size, 2 * (least - size)));
        let for_slots = extra.lacking.map(|(least, all)| (least, all + extra.headroom));
        let (least, needed) = for_command
            .or(for_slots)
            .map_or((0, 0), |(least, needed)| (base + least, base.saturating_add(needed)));
        let wanted = base.saturating_add(extra.headroom).saturating_add(extra.for_slots);
        let spares_keys = for_command.is_some()
            && !asking.is_worth_evicting(size)
            && core.peers.versions.in_force.rules().can_forbid_eviction();
        let number = core.next_number();
        asking.ask = RoomAsk { number, size, least, needed, wanted, fence, spares_keys };
        asking.ceiling = size + extra.headroom.max(for_command.map_or(0, |(_, needed)| needed));
        asking.lower_below = size.saturating_sub(usual);
        (asking.opened_at, asking.asked_at, asking.is_open) = (now, now, true);
        asking.is_for_command = for_command.is_some();
        asking.offers.asked(now, wanted.max(needed), |node| node == own || core.peers.is_up(node));
        if asking.offered > wanted.max(needed) {
            asking.refusal = None;
        }
        asking.take_offers();
        let (ask, nodes) = (asking.ask, asking.offers.nodes());
        for node in nodes {
            self.say_of_room(core, now, node, RoomMessage::Ask(ask));
        }
        self.set_asking_alarm(core, now);
    }

    /// Takes a member's answer to a request for memory.
    pub(super) fn take_offer(&mut self, core: &Core, now: Time, from: NodeId, offer: RoomOffer) {
        let others = core.node_state().saturating_sub(self.counted.state);
        if let Some(asking) = &mut self.room.asking {
            asking.offers.hear(now, from, offer, asking.ask.number);
            asking.conclude(Refusal { at: now, others });
        }
    }

    /// Lowers the group's reservation, because a member needs the memory that it does not use.
    pub(super) fn give_room_back(&mut self, core: &mut Core, now: Time) {
        if !self.is_leader() && !self.is_merged() {
            return;
        }
        self.follow_members(core);
        let (group, has_commands) = (self.group, self.requests.has_commands());
        let resend = core.config.election_timeout.0 / RESEND_PART;
        let asking = self.asking();
        asking.is_holding &= has_commands;
        if asking.is_holding {
            // Two groups may each have on one node what the other waits for. One of them gives way
            // first, and its command is put off once more. Until then the member keeps asking.
            let give_way_after = resend * (1 + (asking.ask.number + u64::from(group.0)) % 4);
            if !asking.is_open || now.since(asking.opened_at).0 < give_way_after {
                return;
            }
            (asking.need, asking.is_holding) = (None, false);
        }
        // A refused command is not sent again.
        asking.need.take_if(|(least, _)| asking.refusal.is_some() && *least > asking.allowance);
        asking.boost = 0;
        self.ask_for_room(core, now, RequestSize::default());
    }

    /// Forgets what a node has asked for and offered, because it came up or went down.
    pub(crate) fn forget_offer_of(&mut self, core: &Core, now: Time, node: NodeId) {
        self.room.reservations.forget_numbers(node);
        let (is_up, others) = (core.peers.is_up(node), core.node_state() - self.counted.state);
        if let Some(asking) = &mut self.room.asking
            && asking.offers.forget(node, is_up)
        {
            // This has all members asked again with the next commands.
            asking.members_of =
                asking.members_of.map(|index| if is_up { Index(u64::MAX) } else { index });
            asking.refusal = None;
            asking.conclude(Refusal { at: now, others });
        }
    }

    /// After entries were applied: asks for more memory if a command was stopped, or for less if
    /// the state has shrunk.
    #[inline]
    pub(super) fn note_growth(&mut self, core: &mut Core, now: Time) {
        let stopped = self.machine.take_need();
        if let Some(excess) = self.machine.take_data_excess() {
            self.note_data_shortage(core, now, excess);
        }
        let Some(asking) = self.room.asking.as_deref() else { return };
        if stopped.is_some() || self.counted.state < asking.lower_below {
            self.follow_growth(core, now, stopped);
        }
    }

    fn follow_growth(&mut self, core: &mut Core, now: Time, stopped: Option<Need>) {
        let size = self.machine.bytes();
        if !self.is_leader() && !self.is_merged() {
            self.room.asking = None;
            return;
        }
        let asking = self.asking();
        if let Some(Need { bytes, is_bounded }) = stopped {
            // The session's note that the command was put off may be larger than what the command adds.
            let least = bytes.max(size + NEED_MIN);
            // A command that was put off must not be forgotten over a smaller one.
            let earlier = asking.need.filter(|_| asking.refusal.is_none()).map_or(0, |it| it.0);
            if least >= earlier {
                asking.is_need_bounded = is_bounded;
            }
            asking.need = Some((least.max(earlier), now + NEED_STANDS));
            asking.boost = (2 * asking.boost).max(4 * (least - size)).min(core.config.memory_max);
            asking.calm_below = 0;
            self.set_asking_alarm(core, now);
        } else if size < asking.lower_below {
            self.lower_reservation(core, now);
        }
    }

    fn lower_reservation(&mut self, core: &mut Core, now: Time) {
        self.follow_members(core);
        let headroom = self.headroom(core) + self.asking().boost;
        let for_slots = self.slot_headroom(core);
        self.ask_for_room(core, now, RequestSize { headroom, for_slots, lacking: None });
    }

    /// Repeats the request to members that have not answered, and gives back memory that was kept
    /// for a command.
    pub(super) fn review_asking(&mut self, core: &mut Core, now: Time) {
        let (timeout, size) = (core.config.election_timeout, self.machine.bytes());
        let (others, term) = (core.node_state() - self.counted.state, self.raft.term());
        let proposes = self.is_leader() || self.is_merged();
        self.room.asking.take_if(|asking| !proposes || asking.term != term);
        let Some(asking) = self.room.asking.as_deref_mut() else { return };
        if asking.is_open {
            asking.offers.leave_out_silent(now, timeout);
            asking.conclude(Refusal { at: now, others });
        }
        if asking.is_open && now.since(asking.asked_at).0 >= timeout.0 / RESEND_PART {
            asking.asked_at = now;
            let (ask, awaited) = (asking.ask, asking.offers.awaited(asking.ask.number));
            for node in awaited.collect::<Vec<_>>() {
                self.say_of_room(core, now, node, RoomMessage::Ask(ask));
            }
        } else if asking.forget_need(now, size) {
            asking.boost = asking.boost.min(core.config.memory_max / HEADROOM_PART);
            self.lower_reservation(core, now);
        }
        self.set_asking_alarm(core, now);
    }

    fn set_asking_alarm(&mut self, core: &mut Core, now: Time) {
        let asking = self.asking();
        let resend = now + Micros(core.config.election_timeout.0.div_ceil(RESEND_PART));
        let need_ends = asking.need.map(|(_, until)| until).filter(|&until| until > now);
        if let Some(at) = asking.is_open.then_some(resend).into_iter().chain(need_ends).min() {
            self.room.wake(&mut core.memory, self.group, at);
        }
    }

    /// Bytes that can still be promised to arriving slots: every member has room for them, whatever
    /// entries in flight may take.
    pub(super) fn room_for_slots(&self) -> u64 {
        self.room_beside(self.room.asking.as_deref().map_or(0, |it| it.offered))
    }

    /// The bytes left for arriving slots if every member has room for a state of `offered` bytes.
    pub(super) fn room_beside(&self, offered: u64) -> u64 {
        let asking = self.room.asking.as_deref().filter(|it| it.term == self.raft.term());
        let Some(asking) = asking else { return 0 };
        let is_in_use = asking.members_of.is_some() && self.unapplied() > 0;
        let taken = self.machine.bytes().max(if is_in_use { asking.allowance } else { 0 });
        offered.saturating_sub(taken + asking.promised)
    }

    /// Reserves memory for arriving slots, which were `promised` bytes in all. `lacking`: the
    /// fewest bytes that a waiting slot lacks, and the bytes that all lack together.
    pub(crate) fn reserve_for_slots(
        &mut self,
        core: &mut Core,
        now: Time,
        promised: u64,
        lacking: Option<(u64, u64)>,
    ) {
        if let Some(asking) = self.room.asking.as_deref_mut().filter(|it| it.promised != promised) {
            asking.promised = promised;
            asking.take_offers();
        }
        if !self.is_leader() || promised == 0 && lacking.is_none() {
            return;
        }
        let has_new_members = self.follow_members(core);
        let (room, usual) = (self.room_for_slots(), self.headroom(core));
        let lacking = lacking.filter(|&(_, all)| all > room);
        let asking = self.asking();
        asking.promised = promised;
        let may_ask = !asking.is_short || now.since(asking.asked_at) >= REFUSAL_STANDS;
        let is_low = lacking.is_some() || room < usual / 2;
        if has_new_members || is_low && may_ask && !asking.is_open {
            let headroom = if asking.members_of.is_some() { usual + asking.boost } else { 0 };
            let for_slots = usual + promised + lacking.map_or(0, |(_, all)| all);
            self.ask_for_room(core, now, RequestSize { headroom, for_slots, lacking });
        }
    }

    /// Whether more memory can be promised to slots than at the last call.
    pub(crate) fn take_more_for_slots(&mut self) -> bool {
        self.room.asking.as_deref_mut().is_some_and(|it| std::mem::take(&mut it.has_more_for_slots))
    }
}
