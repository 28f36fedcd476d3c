//! Tracks the groups that may be unavailable. A cross-group command takes no locks elsewhere while it waits for one.
//!
//! The view reports an outage within about a second. But it misses groups whose nodes this node does not monitor, or
//! whose nodes are up but cannot reach each other. So a group also counts as down from a timed-out call until its next
//! response.

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Slot};
use sunstar_client::{Doubt, Outcome, Rejection};

use super::view::TopologyView;

#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The groups that lack a majority or a leader, according to this node's view of the cluster.
    groups_seen_as_down: VecSet<GroupId>,
    /// The groups whose last call has ended without an answer.
    unresponsive_groups: VecSet<GroupId>,
    /// Whether another group has gone down since the commands in flight last checked for outages.
    has_new_outage: bool,
    /// [`TopologyView::is_cut_off_from_leader`] of the groups that seem down.
    pub(crate) lacks_leader: bool,
}

impl Outages {
    /// Whether no group seems down.
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.groups_seen_as_down.is_empty() && self.unresponsive_groups.is_empty()
    }

    #[inline]
    pub(crate) fn is_slot_down(&self, view: &TopologyView, slot: Slot) -> bool {
        !self.is_empty() && self.is_down(view.group_of(slot))
    }

    fn is_down(&self, group: GroupId) -> bool {
        self.groups_seen_as_down.contains(&group) || self.unresponsive_groups.contains(&group)
    }

    pub(crate) fn update_topology(&mut self, view: &TopologyView) {
        self.unresponsive_groups.retain(|&group| view.map.group(group).is_some());
        let mut reported = VecSet::new();
        let groups = if view.has_node_down() { &view.map.groups[..] } else { &[] };
        for group in groups.iter().map(|it| it.id).filter(|&it| view.lacks_quorum(it)) {
            self.has_new_outage |= !self.is_down(group);
            reported.insert(group);
        }
        self.lacks_leader = view.is_cut_off_from_leader(&reported);
        self.groups_seen_as_down = reported;
    }

    /// Marks a group as responsive or not, from a request's outcome. `slot` is the request's destination, if known.
    #[inline]
    pub(crate) fn record_outcome(
        &mut self,
        view: &TopologyView,
        slot: Option<Slot>,
        outcome: &Outcome<'_>,
    ) {
        use Rejection::{NoLeader, TimedOut, Unreachable};
        match outcome {
            Outcome::Applied(applied) if !self.unresponsive_groups.is_empty() => {
                self.unresponsive_groups.remove(&applied.place.group);
            }
            Outcome::Rejected(Unreachable | NoLeader | TimedOut)
            | Outcome::Unknown(Doubt::TimedOut) => {
                let Some(slot) = slot else { return };
                let group = view.group_of(slot);
                self.has_new_outage |= !self.is_down(group);
                self.unresponsive_groups.insert(group);
            }
            _ => {}
        }
    }

    /// Returns whether another group has gone down since the last call.
    #[inline]
    pub(crate) const fn take_new_outage(&mut self) -> bool {
        std::mem::replace(&mut self.has_new_outage, false)
    }
}
