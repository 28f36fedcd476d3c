//! The rounds of a transaction that its host rehearses. It waits, yields and ends like any other transaction.

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot};

use super::host::{Buffer, Host};
use super::{Coordinator, Phase, Replies};
use crate::dating::Validity;
use crate::encoding::bytes_of;
use crate::planted::{PlantedBug, is_planted};
use crate::rehearsal::{Cue, Plan};
use crate::step::Step;
use crate::transaction::NO_FENCE;

/// How often a rehearsal that goes on under locks renews their leases.
const RENEWAL: Micros = Micros::from_millis(700);

impl<B: Buffer, E> Coordinator<B, E> {
    /// Begins the rehearsal's next round.
    pub(super) fn rehearse(&mut self, pause: Micros, host: &mut impl Host<B>) {
        match self.rehearsal.plan.take() {
            Some(plan) if plan.is_stale && !plan.parts.is_empty() => {
                self.rehearsal.plan = Some(Plan { parts: Vec::new(), ..plan });
                return self.begin_step(Step::Prepare, plan.parts, pause, host);
            }
            Some(plan) if !plan.is_stale => return self.commit(plan, pause, host),
            // With all slots locked a key can have changed only if a resolver has ended the locks.
            Some(_) if self.ranges.is_some() => self.locked.clear(),
            _ => {}
        }
        let due = self.locks_due(host);
        if !due.is_empty() {
            self.settle_primary(&[], host);
            self.rehearsal.renewed_at = host.now();
            let empty = due.into_iter().map(|slot| (slot, Vec::new()));
            return self.begin_step(Step::Prepare, empty, pause, host);
        }
        if !std::mem::replace(&mut self.rehearsal.has_begun, true) {
            let mut call = B::from(self.sources.clone());
            call.add_all(&self.call);
            host.begin_rehearsal(&call, &self.transaction, self.ranges.as_ref());
        }
        let receipts = std::mem::take(&mut self.rehearsal.receipts);
        match host.rehearse(receipts, !self.participants.is_empty()) {
            _ if self.replies == Replies::Rehearsed && host.has_rehearsal_failed() => {
                self.return_to_log();
            }
            Cue::Ask(bodies) => {
                // With all slots locked no key is validated, so each read must see the locks' latest state.
                self.rehearsal.is_provisional = self.ranges.is_none();
                self.begin_step(Step::Ask, bodies, pause, host);
            }
            Cue::Validate(bodies) => {
                self.rehearsal.is_provisional = is_planted(PlantedBug::ValidatedByDeposedLeader);
                self.begin_step(Step::Ask, bodies, pause, host);
            }
            // A staged value is a record of its own slot.
            Cue::Stage(..) if !self.go_on_by_slots() => {}
            Cue::Stage(slot, body) => {
                self.settle_primary(&[slot], host);
                self.begin_step(Step::Prepare, [(slot, body)], pause, host);
            }
            Cue::Ranges => self.need_ranges(host),
            Cue::Pause => {
                (self.phase, self.in_flight) = (Phase::Paused, 1);
                host.send(Micros(1), self.transaction.home, B::default());
            }
            Cue::Commit(plan) => self.prepare(plan, pause, host),
            Cue::Done => self.phase = Phase::Rehearsed,
        }
    }

    /// Has the slots free their scratch copies for this attempt. A slot that cannot answer frees its copy when the lease ends.
    pub(super) fn release_copies(&mut self, has_committed: bool, host: &mut impl Host<B>) {
        for (slot, body) in host.end_rehearsal(has_committed) {
            if host.seems_down(slot) {
                continue;
            }
            let mut call = B::from(Step::Ask.on_terms(&self.transaction, &self.terms));
            call.add_bytes(&call_of([body]));
            self.add_last_slot(&mut call, slot);
            self.in_flight += 1;
            host.read(Micros(0), slot, call);
        }
    }

    /// The slots to lock, or to give a new lease, before the rehearsal goes on. Only a lock at the primary slot keeps
    /// resolvers from aborting the transaction.
    fn locks_due(&self, host: &impl Host<B>) -> Vec<Slot> {
        let is_old = host.now().since(self.rehearsal.renewed_at) >= RENEWAL;
        let is_due = |slot: &Slot| is_old || !self.locked.contains(slot);
        let primary = self.transaction.home;
        match &self.ranges {
            Some(ranges) => ranges.firsts().filter(is_due).collect(),
            None if self.participants.is_empty() => Vec::new(),
            None => self.participants.iter().copied().chain([primary]).filter(is_due).collect(),
        }
    }

    /// Chooses the primary among these slots, unless it is fixed, and learns its fence. This happens once, before the first lock.
    fn settle_primary(&mut self, slots: &[Slot], host: &impl Host<B>) {
        if self.transaction.fence != NO_FENCE {
            return;
        }
        if !self.is_bound && !slots.is_empty() {
            self.transaction.home = host.choose_home(slots);
        }
        self.transaction.fence = host.fence_of(self.transaction.home);
        self.rehearsal.renewed_at = host.now();
    }

    fn prepare(&mut self, mut plan: Plan, pause: Micros, host: &mut impl Host<B>) {
        let slots: Vec<_> = plan.parts.iter().map(|&(slot, _)| slot).collect();
        self.settle_primary(&slots, host);
        if !self.group_plan(&mut plan, host) {
            return;
        }
        (self.terms.date, self.terms.validity) = (plan.date, Validity::default());
        let primary = self.transaction.home;
        let others: Vec<_> = plan.parts.extract_if(.., |(slot, _)| *slot != primary).collect();
        plan.writers.retain(|&slot| slot != primary);
        self.rehearsal.plan = Some(plan);
        if others.is_empty() {
            self.rehearse(pause, host);
        } else {
            self.begin_step(Step::Prepare, others, pause, host);
        }
    }

    fn commit(&mut self, plan: Plan, pause: Micros, host: &mut impl Host<B>) {
        self.step = Step::Commit;
        if self.maybe_stall(host) {
            return;
        }
        self.renew(host.now());
        let mut call = B::from(self.head_of(Step::Commit));
        let own = plan.parts.first().map_or(&[][..], |(_, body)| body);
        call.add_bytes(&call_of([&bytes_of(&plan.writers)[..], &plan.closing, own]));
        self.add_last_slot(&mut call, self.transaction.home);
        (self.phase, self.sent_at) = (Phase::Trying, host.now());
        (self.rehearsal.plan, self.in_flight) = (Some(plan), 1);
        host.send(pause, self.transaction.home, call);
    }
}
