//! The history of a list or a sorted set that clients share as a queue.

use std::collections::BTreeMap;
use std::ops::Range;

use sunstar_base::Time;

use crate::probes::Violation;

/// The time from a command's first attempt to its reply.
type TimeSpan = Range<Time>;

/// The pushes and pops of one queue. Elements are distinct numbers, and serve as their own scores in a sorted set.
#[derive(Debug, Default)]
pub(super) struct QueueHistory {
    pub(super) pushes: BTreeMap<u64, TimeSpan>,
    /// All answered pops, each with its element, if it got one.
    pub(super) pops: Vec<(Option<u64>, TimeSpan)>,
    /// The number of unanswered pops that were not exactly-once. Each may have removed an element, perhaps temporarily.
    pub(super) unanswered_pops: usize,
}

impl QueueHistory {
    /// Checks that every element was popped once and in order. The queue must have been emptied.
    pub(super) fn check(&self, is_list: bool) -> Result<(), Violation> {
        let mut popped = BTreeMap::new();
        for (element, pop) in self.pops.iter().filter_map(|(it, pop)| Some(((*it)?, pop))) {
            if popped.insert(element, pop).is_some() {
                return Err(("an element is popped twice", format!("{element}")));
            }
            if self.pushes.get(&element).is_none_or(|push| pop.end < push.start) {
                return Err(("an element is popped before it is pushed", format!("{element}")));
            }
        }
        let lost: Vec<_> = self.pushes.keys().filter(|it| !popped.contains_key(it)).collect();
        if lost.len() > self.unanswered_pops {
            let detail = format!("{lost:?}, by {} unanswered pops", self.unanswered_pops);
            return Err(("an element is lost", detail));
        }
        let mut spare_pops = self.unanswered_pops - lost.len();
        for (element, own) in &popped {
            let push = &self.pushes[element];
            let mut earlier = self.pops.iter().filter(|(_, pop)| pop.end < own.start);
            let overtaking = earlier.find(|(other, pop)| match other {
                Some(other) if is_list => push.end < self.pushes[other].start,
                Some(other) => push.end < pop.start && element < other,
                None => push.end < pop.start,
            });
            if let Some(pop) = overtaking {
                let passed = || ("a pop passes over an element", format!("{element}, by {pop:?}"));
                spare_pops = spare_pops.checked_sub(1).ok_or_else(passed)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a history that pushes 2 and 1, and then pops `pops` in sequence. Zero means an empty pop.
    fn check_pops(pops: &[u64], is_list: bool) -> &'static str {
        let span = |at| Time(at)..Time(at);
        let pops = pops.iter().zip(2..).map(|(&it, at)| ((it > 0).then_some(it), span(at)));
        let pushes = [(2, span(0)), (1, span(1))].into();
        let queue = QueueHistory { pushes, pops: pops.collect(), unanswered_pops: 0 };
        queue.check(is_list).map_or_else(|(what, _)| what, |()| "right")
    }

    #[test]
    fn each_kind_of_violation_is_detected() {
        assert_eq!([check_pops(&[2, 1, 0], true), check_pops(&[1, 2, 0], false)], ["right"; 2]);
        for (pops, is_list) in [([1, 2, 0], true), ([2, 1, 0], false), ([2, 0, 1], true)] {
            assert_eq!(check_pops(&pops, is_list), "a pop passes over an element");
        }
        assert_eq!(check_pops(&[2], true), "an element is lost");
        assert_eq!(check_pops(&[2, 1, 1], true), "an element is popped twice");
        assert_eq!(check_pops(&[2, 1, 3], true), "an element is popped before it is pushed");
    }
}
