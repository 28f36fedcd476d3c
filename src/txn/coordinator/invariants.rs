//! The invariants that hold for a coordinator between calls from its host.

use super::host::Buffer;
use super::{Coordinator, Phase};
use crate::step::Step;
use crate::transaction::NO_FENCE;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Checks the coordinator's state. It is for tests and the simulator, and takes time in proportion to the slots.
    ///
    /// # Panics
    /// If the transaction could hang, leave a lock behind, or commit without one: a bug of ours.
    pub fn check_invariants(&self) {
        let Self { transaction, steps_in_flight, participants, locked_slots: locked, .. } = self;
        assert!(locked.is_subset(participants), "{transaction:?} would not release {locked:?}");
        let has_valid_age = self.slot_ranges.is_none() || transaction.is_wide();
        assert!(has_valid_age, "{transaction:?} locks ranges, but is not the oldest");

        // Without a step in flight the host would never call again, so an unfinished transaction would hang.
        let has_ended =
            matches!(self.phase, Phase::ApplyingDecision(false) | Phase::RemovingDecision);
        assert!(
            *steps_in_flight > 0 || has_ended,
            "{transaction:?} waits, but has no step in flight"
        );

        match self.phase {
            Phase::TryingAtHome => self.check_commit_invariants(),
            Phase::Preparing => self.check_round_invariants(),
            Phase::Backoff(_)
            | Phase::Probing(_)
            | Phase::ApplyingDecision(true)
            | Phase::RemovingDecision => {
                assert!(locked.is_empty(), "{transaction:?} has let go, but keeps {locked:?}");
            }
            _ => {}
        }
    }

    /// Checks that, during the commit request, the transaction still has its lock in every slot whose reply it uses.
    fn check_commit_invariants(&self) {
        let Self { transaction, steps_in_flight: in_flight, .. } = self;
        assert!(*in_flight == 1, "{transaction:?} commits beside other steps: {in_flight}");
        assert!(self.pending_requests.is_empty(), "{transaction:?} commits without all receipts");
        let unlocked = self.prepare_results.keys().find(|slot| !self.locked_slots.contains(slot));
        assert!(
            unlocked.is_none(),
            "{transaction:?} commits on a receipt without a lock: {unlocked:?}"
        );
    }

    fn check_round_invariants(&self) {
        let Self { transaction, bytes_in_flight: window, .. } = self;
        // A transaction may lock keys only once it has a fencing token, because recovery could not abort it without one.
        let is_abortable = self.round_step == Step::Ask || transaction.fence != NO_FENCE;
        assert!(is_abortable, "{transaction:?} locks without a fence");
        let all: usize = self.pending_requests.values().map(|it| it.len()).sum();
        let unsent: usize =
            self.slots_left_to_prepare.iter().map(|slot| self.pending_requests[slot].len()).sum();
        assert!(window + unsent == all, "{transaction:?} counts {window} of {all} bytes as sent");
    }
}
