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

/// The most bytes of reads and writes that are sent as one prepare per group. Larger transactions prepare per slot.
const PLAN_BYTES_MAX: usize = 1 << 20;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Decides whether to send one prepare per group instead of one per slot. A woken blocked client needs one per
    /// slot, because its keys are reserved per slot.
    pub(super) fn begin_group_prepare(&mut self, slots: &[Slot], host: &impl Host<B>) {
        let sends_whole_scripts = self.planning_method == Method::Delegated;
        if sends_whole_scripts {
            self.planning_method = Method::Drafted;
        }
        self.group_prepare =
            Some(GroupPrepare { slots: Vec::new(), delegate_slots: None, sends_whole_scripts });
        if !host.prepares_groups() || self.params.is_woken || self.planning_method == Method::Tried
        {
            self.stop_group_prepare();
        }
        self.set_used_slots(slots);
    }

    /// Records the slots of the transaction's keys, for one prepare per group. The transaction must hold no locks.
    pub(super) fn set_used_slots(&mut self, slots: &[Slot]) {
        match &mut self.group_prepare {
            Some(grouping) if slots.len() <= Keepers::SLOTS_MAX => grouping.slots = slots.to_vec(),
            _ => self.stop_group_prepare(),
        }
    }

    /// Switches from one prepare per group to one per slot. No lock taken by a per-group prepare may remain.
    pub(super) fn stop_group_prepare(&mut self) {
        if self.group_prepare.take().is_some_and(|it| it.sends_whole_scripts) {
            self.planning_method = Method::Rehearsed;
        }
    }

    /// Ends this attempt, so that the next one prepares slot by slot.
    pub(super) fn fall_back_to_slots(&mut self) {
        self.stop_group_prepare();
        self.phase = Phase::Failing(None, self.transaction.home);
    }

    /// Switches from one prepare per group to one per slot. Returns false if held locks force the attempt to restart.
    pub(super) fn continue_per_slot(&mut self) -> bool {
        let has_grouped_locks = self.group_prepare.is_some() && !self.participants.is_empty();
        if has_grouped_locks {
            self.fall_back_to_slots();
        }
        self.stop_group_prepare();
        !has_grouped_locks
    }

    /// Chooses, once per attempt, the slot in each group that receives the group's prepare and commit.
    pub(super) fn choose_delegates(&mut self, host: &impl Host<B>) {
        let primary = self.transaction.home;
        if let Some(GroupPrepare { slots, delegate_slots: delegates @ None, .. }) =
            &mut self.group_prepare
        {
            let delegates = delegates.insert(Keepers::new(primary, host.group_of(primary)));
            // A transaction run at the gateway may not use all its declared keys, so add no slots yet. Each group
            // should be represented by a slot that is used.
            for &slot in slots.iter().filter(|_| self.planning_method != Method::Rehearsed) {
                delegates.add(slot, host.group_of(slot));
            }
        }
    }

    pub(super) fn group_delegates(&self) -> Option<&Keepers> {
        self.group_prepare.as_ref()?.delegate_slots.as_ref()
    }

    /// Returns whether other groups run whole scripts, so that each prepare request must carry the scripts' source.
    pub(super) fn sends_whole_scripts(&self) -> bool {
        self.group_prepare.as_ref().is_some_and(|it| it.sends_whole_scripts)
    }

    /// Encodes the header of a request that locks keys, either for one slot or for all slots used in its group.
    pub(super) fn step_prefix(&self, step: Step) -> Vec<u8> {
        if self.group_prepare.is_some() {
            step.grouped(&self.transaction, &self.params)
        } else {
            step.on_terms(&self.transaction, &self.params)
        }
    }

    /// Merges the per-slot requests in `plan` into one per group. Returns false if the attempt was aborted instead.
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
        let Some(GroupPrepare { delegate_slots: Some(delegates), .. }) = &mut self.group_prepare
        else {
            return true;
        };
        let mut joined = BTreeMap::<_, Vec<u8>>::new();
        for (slot, body) in &plan.payloads {
            let payload = joined.entry(delegates.add(*slot, host.group_of(*slot))).or_default();
            push_argument(payload, &slot.number().to_le_bytes());
            push_argument(payload, body);
        }
        plan.payloads = joined.into_iter().collect();
        // The commit record lists the slot that commits for each group, and also each written slot, to inform operators.
        let pairs =
            plan.writers.iter().filter_map(|&slot| Some([slot, delegates.delegate_of(slot)?]));
        plan.writers = pairs.filter(|it| it[1] != delegates.primary()).flatten().collect();
        plan.writers.sort_unstable();
        plan.writers.dedup();
        true
    }
}
