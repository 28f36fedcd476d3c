//! Finishes the transactions that their gateways or clients have abandoned: prepared slots and decisions that outlast
//! their leases in the replicas of this core.
//!
//! Time only chooses when to ask. Whoever asks, and however often, the primary slot gives the same answer.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, SlotSet};
use sunstar_txn::Unfinished;

use super::commit::Commit;
use super::state::{MultiStep, Router, Sighting};
use crate::context::Context;
use crate::node::Mode;
use crate::plan::{Step, Steps};
use crate::protocol::{Answered, Failure};

/// How much longer than the lease a follower waits. It steps in only if the leader's node does not.
const FOLLOWERS_DELAY: Micros = Micros::from_secs(1);

/// The pauses between attempts to finish a transaction. An attempt itself waits out a short outage.
const REPEATS: Backoff = Backoff::from_millis(2_000, 4_000);

/// How long a sighting is kept. A replica in the middle of a long call shows nothing, so unseen work may still exist.
const REMEMBERED: Micros = Micros::from_secs(30);

#[derive(Debug)]
struct Resolution(Commit);

impl Router {
    /// Finishes abandoned transactions. `seen`: the unfinished ones in this core's replicas, and whether each replica leads.
    pub(crate) fn resolve(&mut self, cx: &mut Context, seen: &[(Unfinished, bool)]) {
        let mut oldest = Micros(0);
        for &(left, leads) in seen {
            let new = Sighting { first: cx.now, last: cx.now, tried: None };
            let sighting = self.sightings.entry((left.transaction.nonce, left.held)).or_insert(new);
            sighting.last = cx.now;
            let (age, delay) =
                (cx.now.since(sighting.first), if leads { 0 } else { FOLLOWERS_DELAY.0 });
            oldest = if leads && left.held.is_some() { oldest.max(age) } else { oldest };
            if age.0 >= u64::from(left.transaction.lease_ms) * 1_000 + delay
                && sighting.tried.is_none_or(|at| cx.now.since(at) >= REPEATS.after_failing(age))
            {
                sighting.tried = Some(cx.now);
                let mut steps = cx.steps(Mode::Plain, 0);
                let job =
                    Resolution(Commit::take_over(self.coordination.clone(), left, &mut steps));
                let requests = steps.requests;
                self.send_unawaited(cx, job, requests);
            }
        }
        self.sightings.retain(|_, sighting| cx.now.since(sighting.last) < REMEMBERED);
        let held: SlotSet =
            seen.iter().filter_map(|(left, leads)| left.held.filter(|_| *leads)).collect();
        self.coordination
            .count(|it| (it.held_slots, it.oldest_hold_ms) = (held.len().into(), oldest.0 / 1_000));
    }
}

impl MultiStep for Resolution {
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        self.0.take(step.slot, outcome, steps);
        Ok(())
    }

    fn check_invariants(&self) {
        self.0.check_invariants();
    }
}
