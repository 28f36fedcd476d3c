//! Prepares a transaction once per group instead of once per slot, at one delegate slot each ([`Keepers`]).
//!
//! This is optimistic. If a group rejects it, because a slot has moved or a step is too large, the transaction releases
//! its locks and begins again slot by slot. So an attempt never has locks of both kinds.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::call::push_argument;

use super::host::{Buffer, Host, Method};
use super::{Coordinator, GroupPrepare, Phase};
use crate::keepers::Keepers;
use crate::rehearsal::CommitPlan;
use crate::step::Step;

/// The largest commit plan of a trial run, in bytes, that is prepared per group.
const PLAN_BYTES_MAX: usize = 1 << 20;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Decides whether to prepare per group. A woken blocked client cannot, because its keys are reserved per slot.
    pub(super) fn begin_per_group(&mut self, slots: &[Slot], host: &impl Host<B>) {
        let delegates_scripts = self.strategy == Method::Delegated;
        if delegates_scripts {
            self.strategy = Method::Drafted;
        }
        self.group_prepare =
            Some(GroupPrepare { slots: Vec::new(), delegates: None, delegates_scripts });
        if !host.prepares_groups() || self.params.is_woken || self.strategy == Method::Tried {
            self.stop_per_group();
        }
        self.set_slots(slots);
    }

    /// Records the slots that the call uses. The transaction must hold no locks.
    pub(super) fn set_slots(&mut self, slots: &[Slot]) {
        match &mut self.group_prepare {
            Some(grouping) if slots.len() <= Keepers::SLOTS_MAX => grouping.slots = slots.to_vec(),
            _ => self.stop_per_group(),
        }
    }

    /// Switches to per-slot prepares. The caller must ensure that no per-group lock remains.
    pub(super) fn stop_per_group(&mut self) {
        if self.group_prepare.take().is_some_and(|it| it.delegates_scripts) {
            self.strategy = Method::Rehearsed;
        }
    }

    /// Ends this attempt, so that the next one prepares slot by slot.
    pub(super) fn fall_back_to_slots(&mut self) {
        self.stop_per_group();
        self.phase = Phase::Failing(None, self.transaction.home);
    }

    /// Switches to per-slot prepares. Returns false if that required ending the attempt.
    pub(super) fn continue_per_slot(&mut self) -> bool {
        let has_grouped_locks = self.group_prepare.is_some() && !self.participants.is_empty();
        if has_grouped_locks {
            self.fall_back_to_slots();
        }
        self.stop_per_group();
        !has_grouped_locks
    }

    /// Chooses each group's delegate slot for this attempt, unless that was already done.
    pub(super) fn choose_delegates(&mut self, host: &impl Host<B>) {
        let primary = self.transaction.home;
        if let Some(GroupPrepare { slots, delegates: delegates @ None, .. }) =
            &mut self.group_prepare
        {
            let delegates = delegates.insert(Keepers::new(primary, host.group_of(primary)));
            // For a trial run, add no slots yet: it may not use all declared keys, and a group's delegate should
            // be a used slot.
            for &slot in slots.iter().filter(|_| self.strategy != Method::Rehearsed) {
                delegates.add(slot, host.group_of(slot));
            }
        }
    }

    pub(super) fn group_delegates(&self) -> Option<&Keepers> {
        self.group_prepare.as_ref()?.delegates.as_ref()
    }

    /// Returns whether whole scripts are sent as requests, so that each prepare must carry their sources.
    pub(super) fn delegates_scripts(&self) -> bool {
        self.group_prepare.as_ref().is_some_and(|it| it.delegates_scripts)
    }

    /// Encodes the start of a locking step, in its per-group or per-slot form.
    pub(super) fn step_prefix(&self, step: Step) -> Vec<u8> {
        if self.group_prepare.is_some() {
            step.grouped(&self.transaction, &self.params)
        } else {
            step.on_terms(&self.transaction, &self.params)
        }
    }

    /// Merges a trial run's per-slot plan into one part per group. Returns false if the attempt was ended instead.
    pub(super) fn merge_plan_by_group(
        &mut self,
        plan: &mut CommitPlan,
        host: &impl Host<B>,
    ) -> bool {
        let bytes: usize = plan.payloads.iter().map(|(_, body)| body.len()).sum();
        if plan.payloads.len() > Keepers::SLOTS_MAX || bytes > PLAN_BYTES_MAX {
            return self.continue_per_slot();
        }
        self.choose_delegates(host);
        let Some(GroupPrepare { delegates: Some(delegates), .. }) = &mut self.group_prepare else {
            return true;
        };
        let mut joined = BTreeMap::<_, Vec<u8>>::new();
        for (slot, body) in &plan.payloads {
            let payload = joined.entry(delegates.add(*slot, host.group_of(*slot))).or_default();
            push_argument(payload, &slot.number().to_le_bytes());
            push_argument(payload, body);
        }
        plan.payloads = joined.into_iter().collect();
        // The decision lists each group's delegate slot, which receives `RUN`, and the written slots, for operators.
        let pairs =
            plan.writers.iter().filter_map(|&slot| Some([slot, delegates.delegate_of(slot)?]));
        plan.writers = pairs.filter(|it| it[1] != delegates.primary()).flatten().collect();
        plan.writers.sort_unstable();
        plan.writers.dedup();
        true
    }
}
