//! A member's side: it reserves room for its replica's state, and gives it back.
//!
//! A reservation shrinks only after its proposer has said that it uses less, and the entries that
//! were proposed before are applied here.

use sunstar_base::{Index, Micros, NodeId, Term, Time};
use sunstar_raft::EntryKind;
use sunstar_wire::allowance::AllowanceView;
use sunstar_wire::movement::Order;
use sunstar_wire::peer::{RoomAsk, RoomMessage, RoomOffer, Verdict};

use crate::core::Core;
use crate::messages::memory::Lack;
use crate::replica::Replica;
use crate::state::memory::reservations::{Fading, Reservation, Reservations, Until};

/// With less than one part in `NEARLY_FULL_PART` of its memory free, a node takes nothing back for
/// a group whose command it refuses anyway.
const NEARLY_FULL_PART: u64 = 64;

/// The shortest wait for other groups to give memory back. It is longer than they keep memory for a
/// command that is not sent again.
const RECLAIM_TIMEOUT_MIN: Micros = Micros::from_secs(1);

/// The sizes of the state that a member tries to reserve for a request.
struct Aim {
    /// The size for which the member waits until other groups give memory back.
    must: u64,
    /// The size that the member reserves if it is free.
    may: u64,
}

impl Replica {
    /// After a start: reserves again the memory that the unapplied entries in the log may take.
    pub(crate) fn reserve_for_log(&mut self) {
        let indices = self.raft.first_index().0..=self.raft.last_index().0;
        let entries = indices.rev().map_while(|index| self.raft.entry(Index(index)));
        for entry in entries.filter(|entry| entry.kind == EntryKind::Command) {
            if let Some(allowance) = AllowanceView::of_entry(&entry.payload) {
                self.room.expects_allowances = true;
                if !self.lanes.is_stateless() && entry.index > self.log_applied().0 {
                    let until = Until::Applied(entry.term, entry.index);
                    self.room
                        .reservations
                        .fading
                        .push(Fading { bytes: allowance.bytes_max, until });
                }
                break;
            }
            if let Some(version) = Order::raises(&entry.payload) {
                self.room.expects_allowances = version.rules().has_allowances();
                break;
            }
        }
        self.room.reservations.add_up();
    }

    /// Handles a proposer's request for memory. The proposer may be this node.
    pub(super) fn take_ask(
        &mut self,
        core: &mut Core,
        now: Time,
        node: NodeId,
        term: Term,
        ask: RoomAsk,
    ) {
        let Reservations { by_node: reservations, fading, .. } = &mut self.room.reservations;
        let at = reservations
            .iter()
            .position(|reservation| reservation.node == node)
            .unwrap_or_else(|| {
                let (ask, verdict, round, wait) = Default::default();
                reservations.push(Reservation { node, term, ask, bytes: 0, verdict, round, wait });
                reservations.len() - 1
            });
        let reservation = &mut reservations[at];
        if (term, ask.number) < (reservation.term, reservation.ask.number) {
            return;
        }
        let ceiling = ask.wanted.max(ask.needed);
        if reservation.bytes > ceiling {
            let later = Until::Time(now + core.config.heartbeat_interval);
            let until = ask.fence.map_or(later, |fence| Until::Applied(term, fence));
            fading.push(Fading { bytes: reservation.bytes, until });
            reservation.bytes = ceiling;
        }
        if (term, ask.number) > (reservation.term, reservation.ask.number) {
            reservation.round = None;
        }
        (reservation.term, reservation.ask, reservation.verdict) = (term, ask, None);
        self.let_reservations_lapse(core, now);
        let is_first = core.memory.waiting.first().is_none_or(|&first| first == self.group);
        let mut lack = core.memory.share.lack;
        if self.answer_requests(core, now, is_first, &mut lack) {
            core.memory.share.lack = lack;
            if !core.memory.waiting.contains(&self.group) {
                core.memory.waiting.push(self.group);
            }
            // The alarm has the core add up anew what it lacks.
            self.room.wake(&mut core.memory, self.group, now);
        }
    }

    /// Reserves what can be had for the open requests, and answers them. Returns whether some still
    /// wait, and adds what they lack to `lack`. `is_first`: no other group has waited longer.
    pub(super) fn answer_requests(
        &mut self,
        core: &mut Core,
        now: Time,
        is_first: bool,
        lack: &mut Lack,
    ) -> bool {
        let mut offers = Vec::new();
        for at in 0..self.room.reservations.by_node.len() {
            if self.room.reservations.by_node[at].is_open() {
                offers.extend(self.answer_request(core, now, at, is_first, lack));
            }
        }
        let waits = self.room.reservations.by_node.iter().any(Reservation::is_open);
        for (node, offer) in offers {
            self.say_of_room(core, now, node, RoomMessage::Offer(offer));
        }
        waits
    }

    /// Reserves what can be had for one request. Returns the offer to send, if its verdict is new.
    fn answer_request(
        &mut self,
        core: &mut Core,
        now: Time,
        at: usize,
        is_first: bool,
        lack: &mut Lack,
    ) -> Option<(NodeId, RoomOffer)> {
        self.count(core);
        let (ask, state) = (self.room.reservations.by_node[at].ask, self.machine.bytes());
        // The size that the state could reach if no other group had a reservation.
        let limit = core.config.memory_max.saturating_sub(core.node_state() - state);
        let Aim { must, may } = aim(&ask, limit, core);
        // Memory that was given back for waiting groups is not taken again before they have had it.
        let reservations = &self.room.reservations;
        let held = state.max(if core.is_squeezed() {
            reservations.standing()
        } else {
            reservations.bytes
        });
        let free = if is_first || !core.is_squeezed() { core.free() } else { 0 };
        let sure = must.min(held + free).max(held);
        // Half of the free memory stays for other groups, and all of it while some wait.
        let ahead = if core.is_squeezed() { 0 } else { (held + free - sure) / 2 };
        let bytes = may.min(sure + ahead);
        let reservation = &mut self.room.reservations.by_node[at];
        reservation.bytes = reservation.bytes.max(bytes);

        // A new round checks what the other cores hold before anything is denied.
        let is_short = bytes < ask.wanted.max(ask.needed);
        let round = is_short.then(|| *reservation.round.get_or_insert_with(|| core.want_round()));
        let is_known = round.is_none_or(|round| core.memory.share.has_settled(round));
        let timeout = core.config.election_timeout.max(RECLAIM_TIMEOUT_MIN);
        let wait = reservation.wait.filter(|&(_, lapses)| now < lapses);
        let until = wait.map_or(now + timeout, |(until, _)| until);
        let brief = core.config.heartbeat_interval;
        let verdict = if !is_known {
            reservation.verdict
        } else if bytes < must && bytes >= ask.least && now + timeout >= until + brief {
            // Other groups are using their reservations, and this much may well do.
            Some(Verdict::Enough)
        } else if bytes < must && now < until {
            Some(Verdict::Pending)
        } else if bytes < ask.needed {
            Some(verdict_when_short(core, now, &ask, if ask.least > limit { limit } else { bytes }))
        } else {
            Some(Verdict::Enough)
        };
        reservation.wait = if ask.needed == 0 {
            // A group that gives way asks for nothing for a moment. If that renewed its timeout,
            // two could take turns for ever.
            wait.map(|(until, lapses)| (until, lapses.min(now + brief)))
        } else {
            (bytes < must && verdict != Some(Verdict::Enough)).then_some((until, now + timeout))
        };
        let is_news = std::mem::replace(&mut reservation.verdict, verdict) != verdict;
        if reservation.is_open() {
            lack.needed = lack.needed.saturating_add(must.saturating_sub(bytes));
            lack.wanted = lack.wanted.saturating_add(2 * (may - must.max(bytes).min(may)));
        }
        let (node, memory) = (reservation.node, core.config.memory_max);
        self.room.reservations.add_up();
        self.count(core);
        if verdict == Some(Verdict::Pending) {
            let again = now + core.config.heartbeat_interval;
            self.room.wake(&mut core.memory, self.group, again);
        }
        let verdict = verdict.filter(|_| is_news)?;
        Some((node, RoomOffer { number: ask.number, bytes, verdict, memory }))
    }

    /// Ends the reservations that no entry can use any more.
    pub(super) fn let_reservations_lapse(&mut self, core: &mut Core, now: Time) {
        let (applied, term) = self.log_applied();
        let Reservations { by_node: reservations, fading, .. } = &mut self.room.reservations;
        reservations.retain(|reservation| !reservation.has_lapsed(term));
        let mut next = None;
        fading.retain(|fading| match fading.until {
            Until::Applied(its, index) => applied < index && term <= its,
            Until::Time(at) => {
                next = next.or((now < at).then_some(at));
                now < at
            }
        });
        if let Some(at) = next {
            self.room.wake(&mut core.memory, self.group, at);
        }
        self.room.reservations.add_up();
        self.count(core);
    }

    /// Asks the proposers whose reservations exceed the state's size to do with less.
    pub(super) fn reclaim_room(&mut self, core: &mut Core, now: Time) {
        let (own, state) = (core.config.node, self.machine.bytes());
        let configuration = self.raft.configuration();
        let Reservations { by_node: reservations, fading, .. } = &mut self.room.reservations;
        let is_there =
            |node| node == own || core.peers.is_up(node) && configuration.is_member(node);
        for gone in reservations.extract_if(.., |it| it.ask.fence.is_none() && !is_there(it.node)) {
            let until = Until::Time(now + core.config.heartbeat_interval);
            fading.push(Fading { bytes: gone.bytes, until });
        }
        // Only the first waiting group keeps its reservation: each may have a part of what all of
        // them need.
        let memory = &core.memory;
        let is_first = memory.waiting.first() == Some(&self.group) && !memory.share.is_outranked();
        let idle = reservations.iter().filter(|it| it.bytes > state && !(is_first && it.is_open()));
        for node in idle.map(|reservation| reservation.node).collect::<Vec<_>>() {
            self.say_of_room(core, now, node, RoomMessage::Reclaim);
        }
        self.let_reservations_lapse(core, now);
    }
}

/// The verdict on a request that needs more than the size that it `can_have`.
fn verdict_when_short(core: &mut Core, now: Time, ask: &RoomAsk, can_have: u64) -> Verdict {
    let [needs, lacks] = [ask.size, can_have].map(|size| ask.least.saturating_sub(size));
    // A command that lacks nothing yet is not refused: it may reach its end, and then be worth evicting for.
    let may_evict = !ask.spares_keys || lacks == 0;
    may_evict.then(|| core.evict_for(now, [needs, lacks])).flatten().unwrap_or_else(|| {
        core.note_refusal(ask.needed.saturating_sub(ask.size));
        Verdict::Exhausted
    })
}

fn aim(ask: &RoomAsk, limit: u64, core: &Core) -> Aim {
    let may = ask.wanted.max(ask.needed).min(limit);
    let free = limit.saturating_sub(ask.size);
    let must = if ask.least <= limit {
        ask.needed.min(limit)
    } else if free < core.config.memory_max / NEARLY_FULL_PART {
        0
    } else {
        // The command is refused, but the group's smaller ones must not be refused with it.
        (ask.size + free / (4 * core.memory.node_replicas())).min(may)
    };
    Aim { must, may }
}
