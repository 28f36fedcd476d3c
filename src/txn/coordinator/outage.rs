//! Keeps a transaction from holding locks in healthy groups while it waits for a group that is down.
//!
//! ```text
//! it needs a group that seems down ─┐                                           ┌─ all answer ─▶ begin again
//! it is about to lock all slots ────┴─▶ Probing: release all, ask those groups ─┴─ one is silent ─▶ fail
//! ```
//!
//! The probe is a `DROP`. That changes nothing where the attempt has no lock, waits for no lock, and is answered only by a
//! group that can commit. A wrong suspicion thus costs one attempt, and a change of leader causes no error.
//!
//! Nothing can be released once the commit has been sent, because the home may have executed it.

use std::collections::BTreeSet;

use sunstar_base::Slot;
use sunstar_base::collections::{VecMap, VecSet};

use super::host::{Buffer, Failure, Host};
use super::{Coordinator, OutageProbe, Phase, Told};
use crate::step::Step;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Whether the transaction has released its locks, and waits for a group that seems down.
    pub fn is_stalled(&self) -> bool {
        matches!(&self.phase, Phase::Probing(probe) if !probe.possibly_down_groups.is_empty())
    }

    /// Stops retrying a transaction that is waiting for an unreachable group. It has had no effect, and will have none.
    ///
    /// # Panics
    /// If the transaction is not stalled.
    pub fn give_up(&mut self) {
        let Phase::Probing(probe) = &mut self.phase else { panic!("only a stalled one gives up") };
        probe.error.get_or_insert(Failure::TimedOut);
    }

    /// Notifies the coordinator that more groups seem to be down. It releases its locks at once if an in-flight step
    /// may be waiting for one of those groups.
    pub fn review_outages(&mut self, host: &mut impl Host<B>) {
        if self.can_abort() && !self.is_stalled() {
            self.probe_if_group_down(host);
        }
    }

    /// Releases the locks and stops retrying, unless the commit was already sent. Returns whether the transaction was
    /// abandoned, in which case it has no effect.
    pub fn maybe_abandon(&mut self, host: &mut impl Host<B>) -> bool {
        if !self.can_abort() {
            return false;
        }
        self.probe_groups(Vec::new(), VecSet::new(), host);
        self.give_up();
        let calls = self.conflicts.leave_lock_queues(self.params.lock_queue_ticket);
        self.send_per_slot_requests(calls, host);
        true
    }

    /// Returns whether steps are in flight and none of them can commit the transaction.
    const fn can_abort(&self) -> bool {
        use Phase::{AwaitingLocks, Backoff, Failing, Preparing, Probing};
        matches!(self.phase, Preparing | AwaitingLocks | Failing(..) | Backoff(_) | Probing(_))
            && self.steps_in_flight > 0
    }

    /// If the transaction needs a group that seems down, starts checking that group's reachability and returns true.
    pub(super) fn probe_if_group_down(&mut self, host: &mut impl Host<B>) -> bool {
        if !host.has_outages() {
            return false;
        }
        // While the transaction has only read, another slot can still be chosen to decide it (as its home). So it
        // does not matter yet if the current home's group is down.
        let is_reading = self.round_step == Step::Ask && self.participants.is_empty();
        let home = (!is_reading).then_some(self.transaction.home);
        let ranges = self.slot_ranges.iter().flat_map(|_| host.range_starts());
        let needed = self.pending_requests.keys().chain(&self.participants).copied();
        let suspects: VecMap<_, _> = needed
            .chain(home)
            .chain(ranges)
            .filter(|&slot| host.seems_down(slot))
            .map(|slot| (host.group_of(slot), slot))
            .filter(|(group, _)| !self.responsive_groups.contains(group))
            .collect();
        if suspects.is_empty() {
            return false;
        }
        let groups = suspects.keys().copied().collect();
        self.probe_groups(suspects.into_values().collect(), groups, host);
        true
    }

    /// Checks that every group responds before all slots are locked. Otherwise the transaction could hold those locks,
    /// and block every client, while it waits for a group that is down.
    pub(super) fn probe_all_groups(&mut self, host: &mut impl Host<B>) {
        if !self.probe_if_group_down(host) {
            let starts = host.range_starts().into_iter();
            let groups: VecMap<_, _> = starts.map(|slot| (host.group_of(slot), slot)).collect();
            self.probe_groups(groups.into_values().collect(), VecSet::new(), host);
        }
    }

    /// Aborts this transaction attempt, and checks whether the groups that own `slots` are reachable.
    fn probe_groups(
        &mut self,
        slots: Vec<Slot>,
        possibly_down_groups: VecSet<u32>,
        host: &mut impl Host<B>,
    ) {
        let (started_at, is_stalled) = (host.now(), !possibly_down_groups.is_empty());
        let error = match std::mem::replace(&mut self.phase, Phase::RehearsalYielded) {
            Phase::Failing(error, _) => error,
            Phase::Probing(probe) => probe.error,
            _ => None,
        };
        self.phase = Phase::Probing(OutageProbe { started_at, error, possibly_down_groups });
        // An in-flight prepare may lock its slot after the abort arrives, so the slot is aborted again at the end.
        let unsettled =
            if self.steps_in_flight > 0 { self.participants.clone() } else { BTreeSet::new() };
        self.participants.extend(slots);
        self.abort_participants(host);
        self.participants = unsettled;
        self.conflicts.discard_current_conflicts();
        if is_stalled {
            let calls = self.conflicts.leave_lock_queues(self.params.lock_queue_ticket);
            self.send_per_slot_requests(calls, host);
        }
    }

    /// Handles a reply that arrives while probing whether a group is down: to the probe, or to an earlier request.
    pub(super) fn on_probe_reply(&mut self, slot: Slot, outcome: Told<B, E>, host: &impl Host<B>) {
        let Phase::Probing(probe) = &mut self.phase else { unreachable!("the caller has looked") };
        // The probe only tests that the group is up, and a quick rejection proves that too. If the rejection's cause
        // matters, the transaction's next attempt will run into it.
        let is_slow = host.now().since(probe.started_at).0 >= host.patience().0 / 4;
        match outcome {
            Err(Failure::Uncertain(_)) => _ = probe.error.get_or_insert(Failure::TimedOut),
            Err(error @ Failure::Refused(_)) if is_slow || host.seems_down(slot) => {
                probe.error.get_or_insert(error);
            }
            _ => {}
        }
    }

    /// Returns the coordinator's next phase, after all requests of the availability probe have completed.
    pub(super) fn end_probe(&mut self, probe: OutageProbe<E>) -> Phase<E> {
        // Remember that these groups responded. Otherwise a stale report that they are down would stall every retry.
        self.responsive_groups.extend(probe.possibly_down_groups);
        Phase::Failing(probe.error, self.transaction.home)
    }
}
