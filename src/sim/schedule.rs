//! The event queue. Virtual time jumps directly from one event to the next.

use std::collections::BTreeMap;

use sunstar_base::Time;

/// A priority queue of events, ordered by time and then by insertion.
#[derive(Debug)]
pub(super) struct Schedule<E> {
    events: BTreeMap<(Time, u64), E>,
    /// The number of events pushed so far, used to break ties.
    push_count: u64,
}

impl<E> Schedule<E> {
    pub(super) fn new() -> Self {
        Self { events: BTreeMap::new(), push_count: 0 }
    }

    pub(super) fn push(&mut self, at: Time, event: E) {
        self.push_count += 1;
        self.events.insert((at, self.push_count), event);
    }

    pub(super) fn pop(&mut self) -> Option<(Time, E)> {
        self.events.pop_first().map(|((at, _), event)| (at, event))
    }

    pub(super) fn next_at(&self) -> Option<Time> {
        self.events.first_key_value().map(|(&(at, _), _)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_insertion() {
        let mut schedule = Schedule::new();
        for (at, event) in [(5, "late"), (1, "first"), (3, "a"), (3, "b"), (3, "c")] {
            schedule.push(Time(at), event);
        }
        assert_eq!(schedule.next_at(), Some(Time(1)));
        let order: Vec<_> = std::iter::from_fn(|| schedule.pop()).map(|it| it.1).collect();
        assert_eq!(order, ["first", "a", "b", "c", "late"]);
    }
}
