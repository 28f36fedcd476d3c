//! What a proposer has asked of the members of its group (`memory::asking`).

use sunstar_base::{AlignedBuf, Index, Term, Time};
use sunstar_wire::allowance::{DataBound, Excess, encode_allowance};
use sunstar_wire::peer::{RoomAsk, Verdict};

use super::offers::Offers;

/// The memory that a proposer has asked its group's members to reserve in one term, and their
/// answers.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct Asking {
    pub term: Term,
    /// The index of the configuration whose members are asked; `None` while entries have no
    /// allowances, and only this node is asked.
    pub members_of: Option<Index>,
    pub offers: Offers,
    /// The last request, and when it was sent first and last.
    pub ask: RoomAsk,
    pub opened_at: Time,
    pub asked_at: Time,
    /// Some member has yet to answer the last request.
    pub is_open: bool,
    /// The last request is for a command that was stopped for want of memory.
    pub is_for_command: bool,
    /// The last answered request got less than it wanted.
    pub is_short: bool,
    /// The size of the state that the last request wants for commands; the rest of it is for
    /// arriving slots.
    pub ceiling: u64,

    /// The size of the state that all members have room for.
    pub offered: u64,
    /// The part of `offered` that entries may use.
    pub allowance: u64,
    pub refusal: Option<Refusal>,
    /// The member that has refused evicts keys for the request.
    pub awaits_eviction: bool,
    /// Slots are about to leave the member that has refused (`memory::relief`).
    pub awaits_relief: bool,
    /// `maxmemory` has just stopped a command.
    pub data_shortage: Option<DataShortage>,
    pub relief: Option<Relief>,
    /// While commands wait for slots to move, entries renew the locks of pipelines.
    pub renews_locks: bool,
    /// The encoded allowance that ends each new entry.
    pub frame: AlignedBuf,
    /// While the state and the queued commands stay below this size, there is nothing to decide; 0
    /// if there is.
    pub calm_below: u64,
    /// A state below this size has freed so much that the reservation is lowered.
    pub lower_below: u64,

    /// The size that the state had reached when a command was stopped, and until when that counts.
    pub need: Option<(u64, Time)>,
    /// The stopped command is known to need little or nothing beyond `need`.
    pub is_need_bounded: bool,
    /// Headroom for commands that grow the state by far more than their own bytes. Doubles whenever one is stopped.
    pub boost: u64,
    /// Bytes that arriving slots were promised.
    pub promised: u64,
    /// More memory can be promised to arriving slots than at the last look.
    pub has_more_for_slots: bool,
    /// Commands wait for the members' answers.
    pub is_holding: bool,
}

/// A member's answer that it has no more memory to reserve.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    pub at: Time,
    /// The bytes of this node's other states at the time.
    pub others: u64,
}

/// A command has exceeded what `maxmemory` leaves to its group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DataShortage {
    pub at: Time,
    /// The command would have fitted on a node that is half full.
    pub is_modest: bool,
    /// Slots are about to leave this node, so such commands are put off.
    pub awaits_relief: bool,
}

/// How long commands wait for slots to move, rather than being refused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Relief {
    /// The map's epoch and the group's slots in transit when the wait was last renewed.
    pub stage: (u64, usize),
    pub until: Time,
    /// When a command last lacked memory.
    pub lacked_at: Time,
}

impl Asking {
    /// By how much a command that was stopped exceeds the allowance.
    pub(crate) fn lacking(&self) -> u64 {
        self.need.map_or(0, |(least, _)| least.saturating_sub(self.allowance))
    }

    /// Whether keys may be evicted for the command that was stopped, at a state of `size`. They
    /// would go for nothing if the command turned out to need far more, or if one member could not
    /// hold it at all.
    pub(crate) fn is_worth_evicting(&self, size: u64) -> bool {
        let growth = self.need.map_or(0, |(least, _)| least.saturating_sub(size));
        self.is_need_bounded && self.offers.sponsors().all(|(_, memory)| growth < memory)
    }

    /// The size of the state at which half of the headroom is used.
    pub(crate) fn half_used(&self) -> u64 {
        self.allowance - self.allowance.saturating_sub(self.ask.size) / 2
    }

    /// Forgets a stopped command's need if it is met or outdated. Returns whether it did.
    pub(crate) fn forget_need(&mut self, now: Time, size: u64) -> bool {
        // The stopped command may be among those that wait.
        let is_old = |until| until <= now && !self.is_holding;
        self.need.take_if(|&mut (least, until)| least <= size || is_old(until)).is_some()
    }

    /// Forgets a refusal after keys were evicted: the size that the refused command had reached
    /// says nothing of what it needs now.
    pub(crate) fn forget_refusal(&mut self) {
        if self.refusal.take().is_some() {
            self.need = None;
            self.write_frame();
        }
    }

    /// Updates the allowance from the offers, and ends the request once all members have answered.
    /// `refusal` is recorded if one of them is out of memory.
    pub(crate) fn conclude(&mut self, refusal: Refusal) {
        if self.is_open && self.offers.awaited(self.ask.number).next().is_none() {
            self.is_open = false;
            self.is_short = self.offers.least(self.offered) < self.ask.wanted;
            let verdict = self.offers.least_verdict();
            self.awaits_eviction = verdict == Some(Verdict::Evicting);
            let is_refused = self.awaits_eviction || verdict == Some(Verdict::Exhausted);
            self.refusal = (self.is_for_command && is_refused).then_some(refusal);
        }
        self.take_offers();
    }

    pub(crate) fn take_offers(&mut self) {
        let offered = self.offers.least(self.offered);
        self.has_more_for_slots |= offered > self.offered;
        self.offered = offered;
        self.allowance = offered.saturating_sub(self.promised).min(self.ceiling);
        self.write_frame();
    }

    /// Whether a member's `--memory` or this node's `maxmemory` has just stopped a command.
    pub(crate) const fn lacks_memory(&self) -> bool {
        self.refusal.is_some() || self.data_shortage.is_some()
    }

    /// When a command was last stopped that now waits for slots to move.
    pub(crate) fn waited_at(&self) -> Option<Time> {
        let for_room = self.refusal.filter(|_| self.awaits_relief).map(|it| it.at);
        for_room.max(self.data_shortage.filter(|it| it.awaits_relief).map(|it| it.at))
    }

    pub(crate) fn note_calm(&mut self) {
        let is_calm = self.need.is_none() && !self.lacks_memory() && !self.is_holding;
        self.calm_below = if is_calm { self.half_used() } else { 0 };
    }

    pub(crate) fn write_frame(&mut self) {
        self.note_calm();
        self.frame = AlignedBuf::copy_of(&self.frame_of(self.allowance, self.is_final(), None));
    }

    /// Whether a command that exceeds the allowance is refused: a member has no more, and is not about to get any.
    pub(crate) const fn is_final(&self) -> bool {
        self.refusal.is_some() && !self.awaits_eviction && !self.awaits_relief
    }

    /// Encodes an allowance as a frame; empty while entries have no allowances.
    pub(crate) fn frame_of(
        &self,
        bytes_max: u64,
        is_final: bool,
        data: Option<DataBound>,
    ) -> Vec<u8> {
        let mut frame = Vec::new();
        if self.members_of.is_some() {
            let excess = match (is_final, self.renews_locks && self.waited_at().is_some()) {
                (true, _) => Excess::Refused,
                (false, true) => Excess::PutOffWithLocks,
                (false, false) => Excess::PutOff,
            };
            encode_allowance(bytes_max, excess, data, self.offers.sponsors(), &mut frame);
        }
        frame
    }
}
