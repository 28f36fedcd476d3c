//! The history of a list or a sorted set that clients share as a queue.

use std::collections::BTreeMap;
use std::ops::Range;

use sunstar_base::Time;

use crate::witness::Broken;

/// From the first attempt of a command to its reply.
type Span = Range<Time>;

/// Elements are distinct numbers, and in a sorted set their own scores.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) pushes: BTreeMap<u64, Span>,
    /// With the element, if there was one.
    pub(super) pops: Vec<(Option<u64>, Span)>,
    /// Pops without `ONCE` that had no reply. Each may have taken one element, for good or until it went back.
    pub(super) unanswered: usize,
}

impl Queue {
    /// Judges a queue that was emptied in the end.
    pub(super) fn check(&self, is_list: bool) -> Result<(), Broken> {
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
        if lost.len() > self.unanswered {
            return Err((
                "an element is lost",
                format!("{lost:?}, by {} unanswered pops", self.unanswered),
            ));
        }
        let mut excuses = self.unanswered - lost.len();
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
                excuses = excuses.checked_sub(1).ok_or_else(passed)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes 2 and then 1, and pops these one after another; zero is no element.
    fn verdict(pops: &[u64], is_list: bool) -> &'static str {
        let span = |at| Time(at)..Time(at);
        let pops = pops.iter().zip(2..).map(|(&it, at)| ((it > 0).then_some(it), span(at)));
        let queue = Queue {
            pushes: [(2, span(0)), (1, span(1))].into(),
            pops: pops.collect(),
            unanswered: 0,
        };
        queue.check(is_list).map_or_else(|(what, _)| what, |()| "right")
    }

    #[test]
    fn each_rule_can_be_broken() {
        assert_eq!([verdict(&[2, 1, 0], true), verdict(&[1, 2, 0], false)], ["right"; 2]);
        for (pops, is_list) in [([1, 2, 0], true), ([2, 1, 0], false), ([2, 0, 1], true)] {
            assert_eq!(verdict(&pops, is_list), "a pop passes over an element");
        }
        assert_eq!(verdict(&[2], true), "an element is lost");
        assert_eq!(verdict(&[2, 1, 1], true), "an element is popped twice");
        assert_eq!(verdict(&[2, 1, 3], true), "an element is popped before it is pushed");
    }
}
