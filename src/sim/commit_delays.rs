//! Network delays aimed at the commit of a cross-group transaction, or at the `RUN` that follows it.
//!
//! These steps are in flight for milliseconds, while leases and deadlines take seconds. Random faults would hardly ever
//! make a commit miss its fence, or leave a gateway unsure of the outcome. So such a step occasionally stalls one
//! direction of the connections from its node's gateways to its destination. No data is lost, and peer links are
//! unaffected.

use std::ops::Range;

use fastrand::Rng;
use sunstar_base::{Micros, Time};
use sunstar_txn::envelope::peek_step_and_transaction;
use sunstar_txn::{NO_FENCE, Step};

use super::network::{HostRoute, Network, Side, WireId};

/// The odds (one in N) of delaying each kind of request in a cross-group transaction. `Step::Run` is delayed less
/// often, because most commits are followed by several such requests.
const DELAY_ONE_IN: [(Step, u32); 3] = [(Step::Try, 3), (Step::TryHolding, 3), (Step::Run, 12)];

/// The minimum time between two injected delays, in which the clients catch up.
const GAP_BETWEEN_DELAYS: Micros = Micros::from_millis(500);

/// The range of injected transaction delays in µs: about as long as a lock's lease or a gateway's timeout.
const DELAY_MICROS: Range<u64> = 1_500_000..4_500_000;

#[derive(Debug, Default)]
pub(super) struct CommitDelays {
    pub(super) ends_at: Time,
    last_delay: Option<RouteDelay>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RouteDelay {
    /// The gateway's host and the destination host.
    route: HostRoute,
    /// The end of the connection that receives nothing during the delay.
    delayed_side: Side,
    until: Time,
}

impl CommitDelays {
    /// Possibly delays the `bytes` that a gateway is about to send to another node. Returns a newly started delay.
    pub(super) fn maybe_delay(
        &mut self,
        wire: WireId,
        bytes: &[u8],
        now: Time,
        network: &mut Network,
        random: &mut Rng,
    ) -> Option<RouteDelay> {
        let route = network.route_of(wire).filter(|_| now < self.ends_at)?;
        let is_due = self.last_delay.is_none_or(|delay| delay.until + GAP_BETWEEN_DELAYS <= now);
        let is_hit = |(step, one_in)| contains_txn_step(bytes, step) && random.u32(..one_in) == 0;
        let begins = is_due && DELAY_ONE_IN.into_iter().any(is_hit);
        if begins {
            // For `Step::Run`, always delay the request: the commit is already decided, so a late reply tests nothing.
            let delays_reply = !contains_txn_step(bytes, Step::Run) && random.bool();
            let delayed_side = if delays_reply { Side::Caller } else { Side::Callee };
            let until = self.ends_at.min(now + Micros(random.u64(DELAY_MICROS)));
            self.last_delay = Some(RouteDelay { route, delayed_side, until });
        }
        let delay = self.last_delay.filter(|delay| delay.route == route && now < delay.until)?;
        network.delay_until(wire, delay.delayed_side, delay.until);
        begins.then_some(delay)
    }
}

/// Whether `bytes` contain a two-phase commit request of kind `step`. A transaction's first request does not count.
fn contains_txn_step(bytes: &[u8], step: Step) -> bool {
    [step.head(), step.grouped_head()].iter().any(|head| {
        let at = bytes.windows(head.len()).position(|it| it == head);
        at.and_then(|at| peek_step_and_transaction(&bytes[at..]))
            .is_some_and(|(_, it)| it.fence != NO_FENCE)
    })
}
