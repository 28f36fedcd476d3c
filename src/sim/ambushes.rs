//! Delays that strike a transaction across groups at its commit, or at the `RUN` behind it.
//!
//! These steps are in flight for milliseconds, and leases and deadlines take seconds. Faults at random times would hardly
//! ever make a commit late for its fence, or leave a gateway in doubt. So now and then such a step *jams* the connections from
//! its node's gateways to the node that it goes to, in one direction. They lose nothing, and the links between nodes are spared.

use std::ops::Range;

use fastrand::Rng;
use sunstar_base::{Micros, Time};
use sunstar_txn::envelope::transaction_step;
use sunstar_txn::{NO_FENCE, Step};

use super::network::{Network, Side, Way, Wire};

/// One of so many steps of each kind is ambushed. Most commits have several `RUN`s behind them.
const AMBUSHED_IN: [(Step, u32); 3] = [(Step::Try, 3), (Step::TryHolding, 3), (Step::Run, 12)];

/// Tellers catch up for so long after a jam.
const RESPITE: Micros = Micros::from_millis(500);

/// How long a jam lasts, µs: about as long as a lease, or a gateway's patience.
const JAM: Range<u64> = 1_500_000..4_500_000;

#[derive(Debug, Default)]
pub(super) struct Ambushes {
    /// No jam lasts beyond this.
    pub(super) end: Time,
    /// The last one.
    jam: Option<Jam>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Jam {
    /// From the gateways' host to the other.
    way: Way,
    /// The end at which nothing arrives.
    to: Side,
    until: Time,
}

impl Ambushes {
    /// A gateway is about to send `bytes` to another node. Returns the jam that begins with them, if one does.
    pub(super) fn strike(
        &mut self,
        wire: Wire,
        bytes: &[u8],
        now: Time,
        network: &mut Network,
        random: &mut Rng,
    ) -> Option<Jam> {
        let way = network.way_of(wire).filter(|_| now < self.end)?;
        let is_due = self.jam.is_none_or(|jam| jam.until + RESPITE <= now);
        let begins = is_due
            && AMBUSHED_IN
                .iter()
                .any(|&(step, among)| has_step(bytes, step) && random.u32(..among) == 0);
        if begins {
            // A late reply matters only to a commit.
            let to = if !has_step(bytes, Step::Run) && random.bool() {
                Side::Caller
            } else {
                Side::Callee
            };
            self.jam = Some(Jam { way, to, until: self.end.min(now + Micros(random.u64(JAM))) });
        }
        let jam = self.jam.filter(|jam| jam.way == way && now < jam.until)?;
        network.hold_back(wire, jam.to, jam.until);
        begins.then_some(jam)
    }
}

/// Whether frames have such a step, and it is not its transaction's first.
fn has_step(bytes: &[u8], step: Step) -> bool {
    [step.head(), step.grouped_head()].iter().any(|head| {
        let at = bytes.windows(head.len()).position(|it| it == head);
        at.and_then(|at| transaction_step(&bytes[at..])).is_some_and(|(_, it)| it.fence != NO_FENCE)
    })
}
