//! A timer table of the core: when each replica wants a tick.

use std::collections::BTreeSet;

use sunstar_base::Time;

use crate::state::ReplicaIndex;

/// The replicas' deadlines in time order, so that an idle group costs nothing until its deadline.
#[derive(Debug, Default)]
pub(crate) struct Timers(BTreeSet<(Time, ReplicaIndex)>);

impl Timers {
    pub(crate) fn insert(&mut self, at: Time, replica: ReplicaIndex) {
        self.0.insert((at, replica));
    }

    pub(crate) fn remove(&mut self, at: Time, replica: ReplicaIndex) {
        self.0.remove(&(at, replica));
    }

    pub(crate) fn contains(&self, at: Time, replica: ReplicaIndex) -> bool {
        self.0.contains(&(at, replica))
    }

    pub(crate) fn earliest(&self) -> Option<Time> {
        self.0.first().map(|(at, _)| *at)
    }

    pub(crate) fn pop_expired(&mut self, now: Time) -> Option<ReplicaIndex> {
        if self.earliest()? <= now { self.0.pop_first().map(|(_, replica)| replica) } else { None }
    }
}
