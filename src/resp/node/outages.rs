//! Which groups may be unable to answer. Work across groups takes no locks elsewhere while it waits for one of these.
//!
//! The view tells within a second or so. But it knows nothing of a group whose nodes are not watched from here, or are up and
//! cannot reach each other. So a group also counts from when a call has waited for it in vain until it answers another.

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Slot};
use sunstar_client::{Doubt, Outcome, Rejection};

use super::view::View;

#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The groups that the view shows to lack a majority or a leader.
    reported: VecSet<GroupId>,
    /// The groups whose last call has ended without an answer.
    silent: VecSet<GroupId>,
    /// A further group seems down, and the work in flight has not reacted yet.
    has_grown: bool,
}

impl Outages {
    /// Whether no group seems down.
    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.reported.is_empty() && self.silent.is_empty()
    }

    /// Whether the group of a slot seems down.
    #[inline]
    pub(crate) fn has_slot(&self, view: &View, slot: Slot) -> bool {
        !self.is_empty() && self.has(view.group_of(slot))
    }

    fn has(&self, group: GroupId) -> bool {
        self.reported.contains(&group) || self.silent.contains(&group)
    }

    /// Updates the groups that seem down from a new view.
    pub(crate) fn see(&mut self, view: &View) {
        self.silent.retain(|&group| view.map.group(group).is_some());
        let mut reported = VecSet::new();
        let groups = if view.has_node_down() { &view.map.groups[..] } else { &[] };
        for group in groups.iter().map(|it| it.id).filter(|&it| view.lacks_quorum(it)) {
            self.has_grown |= !self.has(group);
            reported.insert(group);
        }
        self.reported = reported;
    }

    /// Learns from a call's outcome whether its group answers. `slot`: where the call was sent, if that is known.
    #[inline]
    pub(crate) fn note(&mut self, view: &View, slot: Option<Slot>, outcome: &Outcome<'_>) {
        match (outcome, slot) {
            (Outcome::Applied(applied), _) if !self.silent.is_empty() => {
                self.silent.remove(&applied.place.group);
            }
            (
                Outcome::Rejected(
                    Rejection::Unreachable | Rejection::NoLeader | Rejection::TimedOut,
                )
                | Outcome::Unknown(Doubt::TimedOut),
                Some(slot),
            ) => {
                let group = view.group_of(slot);
                self.has_grown |= !self.has(group);
                self.silent.insert(group);
            }
            _ => {}
        }
    }

    /// Whether a further group seems down since this was last asked.
    #[inline]
    pub(crate) const fn take_growth(&mut self) -> bool {
        std::mem::replace(&mut self.has_grown, false)
    }
}
