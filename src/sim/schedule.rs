//! The event queue. Virtual time jumps directly from one event to the next.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use sunstar_base::Time;

/// A priority queue of events, ordered by time and then by insertion.
#[derive(Debug)]
pub(super) struct Schedule<E> {
    heap: BinaryHeap<ScheduledEvent<E>>,
    /// The number of events pushed so far, used to break ties.
    push_count: u64,
}

#[derive(Debug)]
struct ScheduledEvent<E> {
    at: Time,
    sequence: u64,
    event: E,
}

impl<E> Schedule<E> {
    pub(super) fn new() -> Self {
        Self { heap: BinaryHeap::new(), push_count: 0 }
    }

    pub(super) fn push(&mut self, at: Time, event: E) {
        self.push_count += 1;
        self.heap.push(ScheduledEvent { at, sequence: self.push_count, event });
    }

    pub(super) fn pop(&mut self) -> Option<(Time, E)> {
        self.heap.pop().map(|planned| (planned.at, planned.event))
    }

    pub(super) fn next_at(&self) -> Option<Time> {
        self.heap.peek().map(|planned| planned.at)
    }
}

impl<E> Ord for ScheduledEvent<E> {
    /// Reverses the order, so that the max-heap yields the earliest event.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.sequence).cmp(&(self.at, self.sequence))
    }
}

impl<E> PartialOrd for ScheduledEvent<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> PartialEq for ScheduledEvent<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<E> Eq for ScheduledEvent<E> {}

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
