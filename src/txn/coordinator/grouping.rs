//! Lets a transaction pay for its groups and not for its slots: the [`Keepers`] take the steps for all slots of their groups.
//!
//! That is an optimistic course. If a group cannot follow it, because a slot has moved or a step is too large, the transaction
//! releases its locks and begins again slot by slot. So an attempt never has locks of both kinds.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::call::push_argument;

use super::host::{Buffer, Host, Method};
use super::{Coordinator, Grouping, Phase};
use crate::keepers::Keepers;
use crate::rehearsal::Plan;
use crate::step::Step;

/// The size in bytes of the largest plan of a rehearsal that is prepared by groups.
const PLAN_BYTES_MAX: usize = 1 << 20;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Decides whether the transaction begins by groups. A woken client's does not: its keys are reserved slot by slot.
    pub(super) fn begin_grouping(&mut self, slots: &[Slot], host: &impl Host<B>) {
        let delegates = self.method == Method::Delegated;
        if delegates {
            self.method = Method::Drafted;
        }
        self.grouping = Some(Grouping { slots: Vec::new(), keepers: None, delegates });
        if !host.prepares_groups() || self.terms.is_woken || self.method == Method::Tried {
            self.stop_grouping();
        }
        self.name_slots(slots);
    }

    /// Notes the slots that the call names, while the transaction has no locks.
    pub(super) fn name_slots(&mut self, slots: &[Slot]) {
        match &mut self.grouping {
            Some(grouping) if slots.len() <= Keepers::SLOTS_MAX => grouping.slots = slots.to_vec(),
            _ => self.stop_grouping(),
        }
    }

    /// Has the transaction go slot by slot from now on. The caller sees to it that no lock of a group remains.
    pub(super) fn stop_grouping(&mut self) {
        if self.grouping.take().is_some_and(|it| it.delegates) {
            self.method = Method::Rehearsed;
        }
    }

    /// Ends this attempt, so that the next goes slot by slot.
    pub(super) fn fall_back_to_slots(&mut self) {
        self.stop_grouping();
        self.phase = Phase::Failing(None, self.transaction.home);
    }

    /// Goes on slot by slot. Returns false if the attempt had to be ended for that.
    pub(super) fn go_on_by_slots(&mut self) -> bool {
        let has_grouped_locks = self.grouping.is_some() && !self.participants.is_empty();
        if has_grouped_locks {
            self.fall_back_to_slots();
        }
        self.stop_grouping();
        !has_grouped_locks
    }

    /// Chooses the keepers for this attempt's primary slot, unless it has them.
    pub(super) fn choose_keepers(&mut self, host: &impl Host<B>) {
        let primary = self.transaction.home;
        if let Some(Grouping { slots, keepers: keepers @ None, .. }) = &mut self.grouping {
            let keepers = keepers.insert(Keepers::new(primary, host.group_of(primary)));
            // A rehearsal may not use the keys that it names, and a keeper should have some.
            for &slot in slots.iter().filter(|_| self.method != Method::Rehearsed) {
                keepers.add(slot, host.group_of(slot));
            }
        }
    }

    pub(super) fn keepers(&self) -> Option<&Keepers> {
        self.grouping.as_ref()?.keepers.as_ref()
    }

    /// Whether the scripts of the call are requests, so that each step which has requests needs their sources.
    pub(super) fn delegates(&self) -> bool {
        self.grouping.as_ref().is_some_and(|it| it.delegates)
    }

    /// The beginning of a step that may lock keys.
    pub(super) fn head_of(&self, step: Step) -> Vec<u8> {
        if self.grouping.is_some() {
            step.grouped(&self.transaction, &self.terms)
        } else {
            step.on_terms(&self.transaction, &self.terms)
        }
    }

    /// Joins the parts of a rehearsal's plan into one for each keeper. Returns false if the attempt has ended instead.
    pub(super) fn group_plan(&mut self, plan: &mut Plan, host: &impl Host<B>) -> bool {
        let bytes: usize = plan.parts.iter().map(|(_, body)| body.len()).sum();
        if plan.parts.len() > Keepers::SLOTS_MAX || bytes > PLAN_BYTES_MAX {
            return self.go_on_by_slots();
        }
        self.choose_keepers(host);
        let Some(Grouping { keepers: Some(keepers), .. }) = &mut self.grouping else { return true };
        let mut joined = BTreeMap::<_, Vec<u8>>::new();
        for (slot, body) in &plan.parts {
            let own = joined.entry(keepers.add(*slot, host.group_of(*slot))).or_default();
            push_argument(own, &slot.number().to_le_bytes());
            push_argument(own, body);
        }
        plan.parts = joined.into_iter().collect();
        // The decision names the keepers, which get the `RUN`s, and for an operator's report the slots that have the writes.
        let kept = plan.writers.iter().filter_map(|&slot| Some([slot, keepers.keeper_of(slot)?]));
        plan.writers = kept.filter(|it| it[1] != keepers.primary()).flatten().collect();
        plan.writers.sort_unstable();
        plan.writers.dedup();
        true
    }
}
