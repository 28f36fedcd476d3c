//! What a proposer has asked of the members of its group (`memory::asking`).

use sunstar_base::{AlignedBuf, Index, Term, Time};
use sunstar_wire::allowance::{DataBound, encode_allowance};
use sunstar_wire::peer::{RoomAsk, Verdict};

use super::offers::Offers;

/// What a replica has asked for in one term, and got.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct Asking {
    pub term: Term,
    /// The configuration whose members are asked; nothing while entries have no allowances, and only this node is asked.
    pub members_of: Option<Index>,
    pub offers: Offers,
    /// The last request, and when it was sent first and last.
    pub ask: RoomAsk,
    pub opened_at: Time,
    pub asked_at: Time,
    /// Some member has yet to answer it.
    pub is_open: bool,
    /// It is on behalf of a command that was stopped.
    pub is_for_command: bool,
    /// The last one that was answered got less than it wanted.
    pub is_short: bool,
    /// The part of it that is for commands; the rest is for slots.
    pub ceiling: u64,

    /// The size that all members have room for.
    pub offered: u64,
    /// What entries get of that.
    pub allowance: u64,
    pub refusal: Option<Refusal>,
    /// The member that has refused evicts keys for the request.
    pub awaits_eviction: bool,
    /// Slots are about to leave the member that has refused (`memory::relief`).
    pub awaits_relief: bool,
    pub relief: Option<Relief>,
    /// The frame that says all that.
    pub frame: AlignedBuf,
    /// While the state and what waits stay below, there is nothing to decide; 0 if there is.
    pub calm_below: u64,
    /// A state below has freed so much that the reservation is lowered.
    pub lower_below: u64,

    /// The size that a command had reached when it was stopped, and until when that counts.
    pub need: Option<(u64, Time)>,
    /// That command is known to need little or nothing more.
    pub is_need_bounded: bool,
    /// Headroom for commands that grow the state by far more than their own bytes. Doubles whenever one is stopped.
    pub boost: u64,
    /// Bytes that arriving slots were promised.
    pub promised: u64,
    /// More can be promised than when that was last asked.
    pub has_more_for_slots: bool,
    /// Commands wait for the answers.
    pub is_holding: bool,
}

/// A member has no more to give.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    pub at: Time,
    /// What this node's other states took then.
    pub others: u64,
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

    /// Whether keys may be evicted for the command that was stopped, at a state of `size`. They would go for nothing if it
    /// turned out to need far more, or if one member could not hold it at all.
    pub(crate) fn is_worth_evicting(&self, size: u64) -> bool {
        let growth = self.need.map_or(0, |(least, _)| least.saturating_sub(size));
        self.is_need_bounded && self.offers.sponsors().all(|(_, memory)| growth < memory)
    }

    /// The size at which half of the headroom is used.
    pub(crate) fn half_used(&self) -> u64 {
        self.allowance - self.allowance.saturating_sub(self.ask.size) / 2
    }

    /// Forgets a need that is met or old. Returns whether there was such a one.
    pub(crate) fn forget_need(&mut self, now: Time, size: u64) -> bool {
        // Its command may be among those that wait.
        let is_old = |until| until <= now && !self.is_holding;
        self.need.take_if(|&mut (least, until)| least <= size || is_old(until)).is_some()
    }

    /// Keys were evicted, so the size that a refused command has reached says nothing of what it needs now.
    pub(crate) fn forget_refusal(&mut self) {
        if self.refusal.take().is_some() {
            self.need = None;
            self.write_frame();
        }
    }

    /// Goes by the offers, and ends the request if nobody is awaited. `refusal`: what stands then if a member is exhausted.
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

    pub(crate) fn note_calm(&mut self) {
        let is_calm = self.need.is_none() && self.refusal.is_none() && !self.is_holding;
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

    /// Empty while entries have no allowances.
    pub(crate) fn frame_of(
        &self,
        bytes_max: u64,
        is_final: bool,
        data: Option<DataBound>,
    ) -> Vec<u8> {
        let mut frame = Vec::new();
        if self.members_of.is_some() {
            encode_allowance(bytes_max, is_final, data, self.offers.sponsors(), &mut frame);
        }
        frame
    }
}
