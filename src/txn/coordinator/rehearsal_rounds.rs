//! Coordinates a transaction that first runs at the gateway on copies of its keys (a *rehearsal*). Lock waits and
//! completion are handled as for other transactions.

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot};

use super::host::{Buffer, Host};
use super::{Coordinator, LargeReplyStrategy, Phase, push_argument_length};
use crate::dating::ValidityWindow;
use crate::encoding::bytes_of;
use crate::rehearsal::{CommitPlan, Cue};
use crate::step::Step;
use crate::transaction::NO_FENCE;

/// How often a transaction renews the leases of its locks while it is still running at the gateway.
const LEASE_RENEWAL_INTERVAL: Micros = Micros::from_millis(700);

impl<B: Buffer, E> Coordinator<B, E> {
    /// Sends the next round of requests for a transaction that the gateway first runs on copies of its keys.
    pub(super) fn advance_rehearsal(&mut self, pause: Micros, host: &mut impl Host<B>) {
        match self.rehearsal.commit_plan.take() {
            Some(plan) if plan.has_stale_reads && !plan.payloads.is_empty() => {
                self.rehearsal.commit_plan = Some(CommitPlan { payloads: Vec::new(), ..plan });
                return self.send_step_to_slots(Step::Prepare, plan.payloads, pause, host);
            }
            Some(plan) if !plan.has_stale_reads => return self.commit(plan, pause, host),
            // A key changed although all slots were locked. So recovery must have released the locks: take them again.
            Some(_) if self.slot_ranges.is_some() => self.locked_slots.clear(),
            _ => {}
        }
        let due = self.slots_to_lock(host);
        if !due.is_empty() {
            self.choose_home(&[], host);
            self.rehearsal.lock_leases_renewed_at = host.now();
            let empty = due.into_iter().map(|slot| (slot, Vec::new()));
            return self.send_step_to_slots(Step::Prepare, empty, pause, host);
        }
        if !std::mem::replace(&mut self.rehearsal.has_begun, true) {
            let mut call = B::from(self.scripts.clone());
            call.add_all(&self.call);
            host.begin_rehearsal(&call, &self.transaction, self.slot_ranges.as_ref());
        }
        let results = std::mem::take(&mut self.rehearsal.read_results);
        let has_large_replies = self.large_reply_strategy == LargeReplyStrategy::Rehearsal;
        match host.rehearse(results, !self.participants.is_empty()) {
            _ if has_large_replies && host.has_rehearsal_failed() => self.fall_back_to_run_in_log(),
            Cue::Ask(bodies) => {
                // Reads may be stale as they are rechecked later, except when all slots are locked: that skips the recheck.
                self.rehearsal.allows_stale_reads = self.slot_ranges.is_none();
                self.send_step_to_slots(Step::Ask, bodies, pause, host);
            }
            Cue::Validate(bodies) => {
                self.rehearsal.allows_stale_reads = false;
                self.send_step_to_slots(Step::Ask, bodies, pause, host);
            }
            // A large value must be uploaded to its key's slot, so switch from one prepare per group to one per slot.
            Cue::Stage(..) if !self.try_stop_group_prepare() => {}
            Cue::Stage(slot, body) => {
                self.choose_home(&[slot], host);
                self.send_step_to_slots(Step::Prepare, [(slot, body)], pause, host);
            }
            Cue::Ranges => self.restart_locking_all_slots(host),
            Cue::Pause => {
                (self.phase, self.steps_in_flight) = (Phase::RehearsalYielded, 1);
                host.send(Micros(1), self.transaction.home, B::default());
            }
            Cue::Commit(plan) => self.prepare(plan, pause, host),
            Cue::Done => self.phase = Phase::RehearsalDone,
        }
    }

    /// Asks the slots to free this attempt's temporary key copies. An unreachable slot frees them when the lease ends.
    pub(super) fn free_temporary_key_copies(
        &mut self,
        has_committed: bool,
        host: &mut impl Host<B>,
    ) {
        for (slot, body) in host.end_rehearsal(has_committed) {
            if host.seems_down(slot) {
                continue;
            }
            let mut call = B::from(Step::Ask.on_terms(&self.transaction, &self.params));
            call.add_bytes(&call_of([body]));
            self.append_slot_range_end(&mut call, slot);
            self.steps_in_flight += 1;
            host.read(Micros(0), slot, call);
        }
    }

    /// Returns the slots whose locks must be taken or renewed before the transaction continues at the gateway. This
    /// includes the home slot: without that lock, it is aborted as abandoned.
    fn slots_to_lock(&self, host: &impl Host<B>) -> Vec<Slot> {
        let is_old =
            host.now().since(self.rehearsal.lock_leases_renewed_at) >= LEASE_RENEWAL_INTERVAL;
        let is_due = |slot: &Slot| is_old || !self.locked_slots.contains(slot);
        let home = self.transaction.home;
        match &self.slot_ranges {
            Some(ranges) => ranges.firsts().filter(is_due).collect(),
            None if self.participants.is_empty() => Vec::new(),
            None => self.participants.iter().copied().chain([home]).filter(is_due).collect(),
        }
    }

    /// Picks the slot that decides the commit, unless preset, and gets its fencing token. Runs once, before locking.
    fn choose_home(&mut self, slots: &[Slot], host: &impl Host<B>) {
        if self.transaction.fence != NO_FENCE {
            return;
        }
        if !self.is_home_fixed && !slots.is_empty() {
            self.transaction.home = host.choose_home(slots);
        }
        self.transaction.fence = host.fence_of(self.transaction.home);
        self.rehearsal.lock_leases_renewed_at = host.now();
    }

    fn prepare(&mut self, mut plan: CommitPlan, pause: Micros, host: &mut impl Host<B>) {
        let slots: Vec<_> = plan.payloads.iter().map(|&(slot, _)| slot).collect();
        self.choose_home(&slots, host);
        if !self.merge_requests_by_group(&mut plan, host) {
            return;
        }
        (self.params.timestamp, self.params.validity) = (plan.timestamp, ValidityWindow::default());
        let home = self.transaction.home;
        let others: Vec<_> = plan.payloads.extract_if(.., |(slot, _)| *slot != home).collect();
        plan.writers.retain(|&slot| slot != home);
        self.rehearsal.commit_plan = Some(plan);
        if others.is_empty() {
            self.advance_rehearsal(pause, host);
        } else {
            self.send_step_to_slots(Step::Prepare, others, pause, host);
        }
    }

    fn commit(&mut self, plan: CommitPlan, pause: Micros, host: &mut impl Host<B>) {
        self.round_step = Step::Commit;
        if self.probe_if_group_down(host) {
            return;
        }
        self.renew_lease(host.now());
        let mut call = B::from(self.step_prefix(Step::Commit));
        let payload = plan.payloads.first().map_or(&[][..], |(_, body)| body);
        let writers = bytes_of(&plan.writers);
        call.add_bytes(&call_of([&writers, &plan.calls_to_run_at_commit]));
        push_argument_length(&mut call, payload.len());
        call.add_bytes(payload);
        self.append_slot_range_end(&mut call, self.transaction.home);
        (self.phase, self.steps_sent_at) = (Phase::TryingAtHome, host.now());
        (self.rehearsal.commit_plan, self.steps_in_flight) = (Some(plan), 1);
        host.send(pause, self.transaction.home, call);
    }
}
