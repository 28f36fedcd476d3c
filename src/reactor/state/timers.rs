//! A timer table of the core: when each replica is due.

use std::collections::BTreeSet;

use sunstar_base::Time;

use super::ReplicaIndex;

/// The replicas' deadlines in time order, so that an idle group costs nothing until its deadline. `K` names a replica.
#[derive(Debug)]
pub(crate) struct Timers<K = ReplicaIndex>(BTreeSet<(Time, K)>);

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<K: Copy + Ord> Timers<K> {
    pub(crate) fn insert(&mut self, at: Time, replica: K) {
        self.0.insert((at, replica));
    }

    pub(crate) fn remove(&mut self, at: Time, replica: K) {
        self.0.remove(&(at, replica));
    }

    /// Moves a replica's timer. `None` stands for a timer that is not set.
    pub(crate) fn reschedule(&mut self, replica: K, from: Option<Time>, to: Option<Time>) {
        if from == to {
            return;
        }
        if let Some(at) = from {
            self.remove(at, replica);
        }
        if let Some(at) = to {
            self.insert(at, replica);
        }
    }

    pub(crate) fn contains(&self, at: Time, replica: K) -> bool {
        self.0.contains(&(at, replica))
    }

    pub(crate) fn earliest(&self) -> Option<Time> {
        self.0.first().map(|(at, _)| *at)
    }

    pub(crate) fn pop_expired(&mut self, now: Time) -> Option<K> {
        if self.earliest()? <= now { self.0.pop_first().map(|(_, replica)| replica) } else { None }
    }
}
