//! Sends a transaction's prepare once per group instead of once per slot. One slot represents each group ([`Keepers`]).
//!
//! A group may reject this, because a slot has moved or the request is too large. The transaction then releases its
//! locks and starts again with one prepare per slot. So an attempt never mixes per-group and per-slot locks.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::call::push_argument;

use super::host::{Buffer, Host, Method};
use super::{Coordinator, GroupPrepare, Phase};
use crate::keepers::Keepers;
use crate::rehearsal::CommitPlan;
use crate::step::Step;

/// The most bytes of reads and writes that are sent as one prepare per group. Larger transactions prepare per slot.
const GROUP_PREPARE_BYTES_MAX: usize = 1 << 20;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Decides whether two-phase commit sends one prepare per group or one per slot. A blocking command that was just
    /// woken needs one per slot, because each slot has reserved its own keys for it.
    pub(super) fn choose_prepare_mode(&mut self, slots: &[Slot], host: &impl Host<B>) {
        let sends_scripts_to_key_owners = self.planning_method == Method::Delegated;
        if sends_scripts_to_key_owners {
            self.planning_method = Method::Drafted;
        }
        self.group_prepare =
            Some(GroupPrepare { slots: Vec::new(), keepers: None, sends_scripts_to_key_owners });
        let needs_per_slot = self.params.was_blocked || self.planning_method == Method::Tried;
        if !host.prepares_groups() || needs_per_slot {
            self.stop_group_prepare();
        }
        self.set_txn_key_slots(slots);
    }

    /// Records which slots the transaction uses, to send each group a single prepare request. No locks may be held.
    pub(super) fn set_txn_key_slots(&mut self, slots: &[Slot]) {
        match &mut self.group_prepare {
            Some(it) if slots.len() <= Keepers::SLOTS_PER_TXN_MAX => it.slots = slots.to_vec(),
            _ => self.stop_group_prepare(),
        }
    }

    /// Switches from one prepare per group to one per slot. No lock taken by a per-group prepare may remain.
    pub(super) fn stop_group_prepare(&mut self) {
        if self.group_prepare.take().is_some_and(|it| it.sends_scripts_to_key_owners) {
            self.planning_method = Method::Rehearsed;
        }
    }

    /// Aborts this commit attempt, so that the retry sends one prepare request per slot instead of one per group.
    pub(super) fn retry_with_slot_prepare(&mut self) {
        self.stop_group_prepare();
        self.phase = Phase::Failing(None, self.transaction.home);
    }

    /// Switches from one prepare per group to one per slot. Returns false if held locks force the attempt to restart.
    pub(super) fn try_stop_group_prepare(&mut self) -> bool {
        let has_grouped_locks = self.group_prepare.is_some() && !self.participants.is_empty();
        if has_grouped_locks {
            self.retry_with_slot_prepare();
        }
        self.stop_group_prepare();
        !has_grouped_locks
    }

    /// Chooses, once per attempt, the slot in each group that receives the group's prepare and commit.
    pub(super) fn choose_keepers(&mut self, host: &impl Host<B>) {
        let home = self.transaction.home;
        let state = &mut self.group_prepare;
        if let Some(GroupPrepare { slots, keepers: unset @ None, .. }) = state {
            let keepers = unset.insert(Keepers::new(home, host.group_of(home)));
            // If the gateway runs the transaction itself, add slots only as it uses them. It may skip declared keys,
            // and the slot that receives a group's prepare should be one that is used.
            for &slot in slots.iter().filter(|_| self.planning_method != Method::Rehearsed) {
                keepers.add(slot, host.group_of(slot));
            }
        }
    }

    pub(super) fn keepers(&self) -> Option<&Keepers> {
        self.group_prepare.as_ref()?.keepers.as_ref()
    }

    /// Returns whether other groups run whole scripts, so that each prepare request must carry the scripts' source.
    pub(super) fn sends_scripts_to_key_owners(&self) -> bool {
        self.group_prepare.as_ref().is_some_and(|it| it.sends_scripts_to_key_owners)
    }

    /// Encodes the header of a request that locks the transaction's keys, either in one slot or in a whole group.
    pub(super) fn step_prefix(&self, step: Step) -> Vec<u8> {
        if self.group_prepare.is_some() {
            step.grouped(&self.transaction, &self.params)
        } else {
            step.on_terms(&self.transaction, &self.params)
        }
    }

    /// Merges the per-slot requests in `plan` into one per group. Returns false if the attempt was aborted instead.
    pub(super) fn merge_requests_by_group(
        &mut self,
        plan: &mut CommitPlan,
        host: &impl Host<B>,
    ) -> bool {
        let bytes: usize = plan.payloads.iter().map(|(_, body)| body.len()).sum();
        if plan.payloads.len() > Keepers::SLOTS_PER_TXN_MAX || bytes > GROUP_PREPARE_BYTES_MAX {
            return self.try_stop_group_prepare();
        }
        self.choose_keepers(host);
        let Some(state) = &mut self.group_prepare else { return true };
        let Some(keepers) = &mut state.keepers else { return true };
        let mut joined = BTreeMap::<_, Vec<u8>>::new();
        for (slot, body) in &plan.payloads {
            let payload = joined.entry(keepers.add(*slot, host.group_of(*slot))).or_default();
            push_argument(payload, &slot.number().to_le_bytes());
            push_argument(payload, body);
        }
        plan.payloads = joined.into_iter().collect();
        // The commit record needs the slot that acts for each group. Add the written slots too, for operators to see.
        let pairs = plan.writers.iter().filter_map(|&slot| Some([slot, keepers.keeper_of(slot)?]));
        plan.writers = pairs.filter(|it| it[1] != keepers.home()).flatten().collect();
        plan.writers.sort_unstable();
        plan.writers.dedup();
        true
    }
}
