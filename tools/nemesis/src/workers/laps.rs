//! Checks that pipelines keep their order across slots.
//!
//! A *lap* writes one number under its worker's name into several sorted sets, its *legs*, and then reads them in reverse.
//! Whoever finds a number in one leg must find it in the legs before, as far as those writes were acknowledged.

use std::collections::BTreeSet;

use sunstar_testbed::resp::Reply;

use super::{Link, WORKERS};
use crate::transactions::key;

/// Enough slots for a gateway to claim them.
const LEGS: u64 = 6;

/// The observed pipeline writes, each identified by its number and its sorted set (leg).
#[derive(Debug, Default)]
pub(super) struct Laps {
    acknowledged: BTreeSet<(u64, u64)>,
    /// The writes that a read missed, although it ran after a later command of their pipeline.
    missed: BTreeSet<(u64, u64)>,
    /// Pipelines all of whose reads were answered.
    count: u64,
}

impl Laps {
    /// Sends one pipeline. Some are read-only, because those take a different code path.
    pub(super) fn work(&mut self, link: &mut Link, generation: u64) {
        let name = |leg| format!("{{{}}}leg", key(generation, leg));
        let number = (link.random.u8(..3) > 0).then(|| link.next_serial());
        // `GT`, because a write whose outcome is unknown may come late.
        let write = |leg| Some(format!("ZADD {} GT {} {}", name(leg), number?, link.worker));
        let workers: Vec<_> = (0..WORKERS).map(|worker| worker.to_string()).collect();
        let read = |leg| format!("ZMSCORE {} {}", name(leg), workers.join(" "));
        let lines: Vec<_> = (0..LEGS).filter_map(write).chain((0..LEGS).rev().map(read)).collect();
        self.note(number, &link.exchange(&lines).unwrap_or_default());
    }

    /// Merges the results of another worker.
    pub(super) fn absorb(&mut self, other: Self) {
        self.acknowledged.extend(other.acknowledged);
        self.missed.extend(other.missed);
        self.count += other.count;
    }

    /// How many pipelines were checked, or what is wrong.
    pub(super) fn check(&self) -> Result<u64, String> {
        let overtaken = self.missed.intersection(&self.acknowledged).next();
        let Some((number, leg)) = overtaken else { return Ok(self.count) };
        Err(format!("the write of {number} to leg {leg} ran after a command behind it"))
    }

    fn note(&mut self, number: Option<u64>, replies: &[Reply]) {
        let (mut replies, mut seen, mut reads) = (replies.iter(), BTreeSet::new(), 0);
        if let Some(number) = number {
            let written =
                (0..LEGS).zip(&mut replies).filter(|it| matches!(it.1, Reply::Integer(_)));
            self.acknowledged.extend(written.map(|(leg, _)| (number, leg)));
            seen.insert(number);
        }
        for (leg, reply) in (0..LEGS).rev().zip(replies) {
            reads += u64::from(matches!(reply, Reply::Array(_)));
            for (worker, score) in (0..).zip(reply.elements()) {
                let found: u64 = score.to_string().parse().unwrap_or(0);
                let later = seen.range(found + 1..).filter(|&number| number % WORKERS == worker);
                self.missed.extend(later.map(|&number| (number, leg)));
                seen.insert(found);
            }
        }
        self.count += u64::from(reads == LEGS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledged_write_must_not_be_overtaken() {
        for (scores, is_right) in [("448888", true), ("888848", true), ("488884", false)] {
            let mut laps = Laps::default();
            let mut writes = vec![Reply::Integer(0); 6];
            writes[1] = Reply::Error("TRYAGAIN".to_owned());
            laps.note(Some(8), &writes);
            let reads = scores.bytes().map(|digit| Reply::Array(vec![Reply::Bulk(vec![digit])]));
            laps.note(None, &reads.collect::<Vec<_>>());
            assert_eq!(laps.check().is_ok(), is_right, "{scores}");
        }
    }
}
