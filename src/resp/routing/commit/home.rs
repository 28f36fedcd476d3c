//! Chooses a transaction's home slot by the distance to its groups' leaders.
//!
//! The other groups prepare together, then the home commits, and after the reply the others unlock.
//!
//! - With three groups or more, the nearest home gives the earliest reply: all far groups then share one round.
//! - With two, the reply takes as long either way. The farther home leaves the unlocking to the nearer group, so the
//!   client's next command on these keys waits less.

use std::cmp::Reverse;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{Micros, NodeId, Slot};

use crate::context::Context;
use crate::node::TopologyView;

/// Round trips are compared in these steps. Smaller differences tell more about a node's load than about its distance.
const DISTANCE_STEP: Micros = Micros::from_millis(10);

/// The nodes that are at least one [`DISTANCE_STEP`] away, each with its number of steps.
#[derive(Debug, Default)]
pub(crate) struct DistantNodes(VecMap<NodeId, u64>);

impl DistantNodes {
    /// Returns what the client core has measured so far.
    pub(crate) fn of(cx: &Context) -> Self {
        let measured = cx.topology.map.nodes.iter().filter_map(|node| {
            Some((node.id, cx.calls.client.round_trip_to(node.id)?.0 / DISTANCE_STEP.0))
        });
        Self(measured.filter(|&(_, distance)| distance > 0).collect())
    }

    /// Returns the best home among `candidates`, which are some of the transaction's `slots`. Ties go to the first.
    pub(super) fn best_home(
        &self,
        candidates: &[Slot],
        slots: &[Slot],
        view: &TopologyView,
    ) -> Option<Slot> {
        let mut candidates = candidates.iter().copied();
        if self.0.is_empty() {
            return candidates.next();
        }
        let groups: VecSet<_> = slots.iter().map(|&slot| view.group_of(slot)).collect();
        let distance = |slot: &Slot| self.0.get(&view.leader(view.group_of(*slot))?);
        if groups.len() == 2 {
            candidates.min_by_key(|slot| Reverse(distance(slot)))
        } else {
            candidates.min_by_key(distance)
        }
    }
}
