//! Jobs that are pushed to queues of several groups, and popped or moved by blocking commands.
//!
//! A pop whose reply is lost may take one job with it, so the queues form small *pools*, each with its own account. Half
//! of the pools see only moves, and may lose nothing at all.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_testbed::resp::Reply;

use super::Link;
use crate::transactions::{is_refusal, key};

/// The queues per pool. There are more than initial groups, so that some share a group.
const QUEUES: u64 = 4;

/// The odds that a worker sends a transaction on the queues instead of a push, pop or move.
const COUNT_ONE_IN: u8 = 4;

/// A script that reads all queues atomically, because a move with an unknown outcome may still run.
const READ: &str = "local all = {} for _, key in ipairs(KEYS) do
    for _, job in ipairs(redis.call('LRANGE', key, 0, -1)) do all[#all + 1] = job end end return all";

/// The pools of queues, by generation and by whether they get pops.
#[derive(Debug, Default)]
pub(super) struct Jobs(BTreeMap<(u64, bool), Pool>);

#[derive(Debug, Default)]
struct Pool {
    /// The jobs whose push was not refused, each with whether it was acknowledged.
    pushed: BTreeMap<String, bool>,
    popped: Vec<String>,
    moves: usize,
    /// Pops whose outcome is unknown.
    doubts: usize,
    /// The jobs left in the pool's queues at the end; `None` until they are read.
    rest: Option<Vec<String>>,
}

impl Jobs {
    /// Sends one command or transaction.
    pub(super) fn work(&mut self, link: &mut Link, generation: u64) {
        let (has_pops, job) = (link.random.bool(), link.next_serial().to_string());
        let mut queues = queues_of((generation, has_pops));
        link.random.shuffle(&mut queues);
        let (one, other) = (&queues[0], &queues[1]);
        if link.random.u8(..COUNT_ONE_IN) == 0 {
            return count_in_transaction(link, &queues);
        }
        let command = match link.random.u8(..if has_pops { 9 } else { 5 }) {
            0..3 => format!("RPUSH {one} {job}"),
            3 => format!("BLMOVE {one} {other} LEFT RIGHT 0.06"),
            4 => format!("BRPOPLPUSH {one} {other} 0.06"),
            5 | 6 => format!("BLPOP {one} {other} 0.06"),
            7 => format!("BRPOP {} 0.06", queues.join(" ")),
            _ => format!("BLMPOP 0.06 2 {one} {other} LEFT"),
        };
        let Some(replies) = link.exchange(std::slice::from_ref(&command)) else { return };
        let pool = self.0.entry((generation, has_pops)).or_default();
        match (command.split(' ').next(), &replies[..]) {
            (_, [reply]) if is_refusal(reply) => {}
            (Some("RPUSH"), all) => _ = pool.pushed.insert(job, matches!(all, [Reply::Integer(_)])),
            (Some("BLMOVE" | "BRPOPLPUSH"), all) => {
                pool.moves += usize::from(matches!(all, [Reply::Bulk(_)]));
            }
            (_, [] | [Reply::Error(_)]) => pool.doubts += 1,
            (_, [reply, ..]) => pool.popped.extend(reply.elements().get(1).map(Reply::to_string)),
        }
    }

    /// Merges the results of another worker.
    pub(super) fn absorb(&mut self, other: Self) {
        for (name, theirs) in other.0 {
            let pool = self.0.entry(name).or_default();
            pool.pushed.extend(theirs.pushed);
            pool.popped.extend(theirs.popped);
            pool.moves += theirs.moves;
            pool.doubts += theirs.doubts;
        }
    }

    /// Reads the pools that were not read yet, and returns whether all are now.
    pub(super) fn maybe_read_rest(&mut self, link: &mut Link) -> bool {
        self.0.iter_mut().filter(|(_, pool)| pool.rest.is_none()).all(|(&name, pool)| {
            let (source, keys) = (READ.replace(' ', "\t"), queues_of(name).join(" "));
            let replies = link.exchange(&[format!("EVAL {source} {QUEUES} {keys}")]);
            if let Some([Reply::Array(jobs)]) = replies.as_deref() {
                pool.rest = Some(jobs.iter().map(Reply::to_string).collect());
            }
            pool.rest.is_some()
        })
    }

    /// How many jobs were popped or moved, or what is wrong.
    pub(super) fn check(&self) -> Result<u64, String> {
        let check = |(&name, pool): (_, &Pool)| {
            pool.check().map_err(|why| format!("{why}, in {:?}", queues_of(name)))
        };
        self.0.iter().map(check).sum()
    }
}

impl Pool {
    fn check(&self) -> Result<u64, String> {
        let mut found = BTreeSet::new();
        for job in self.popped.iter().chain(self.rest.iter().flatten()) {
            if !self.pushed.contains_key(job) {
                return Err(format!("job {job} was refused or never pushed"));
            }
            if !found.insert(job) {
                return Err(format!("job {job} was doubled"));
            }
        }
        let acknowledged = self.pushed.iter().filter_map(|(job, is)| is.then_some(job));
        let lost: Vec<_> = acknowledged.filter(|job| !found.contains(job)).collect();
        if lost.len() > self.doubts {
            return Err(format!("jobs {lost:?} were lost, and {} pops had no reply", self.doubts));
        }
        Ok((self.popped.len() + self.moves) as u64)
    }
}

/// Counts the queues' jobs in a transaction that also writes. It changes no queue, but moves and pops meet its locks and
/// share its commit.
fn count_in_transaction(link: &mut Link, queues: &[String]) {
    let mut lines = vec!["MULTI".to_owned(), format!("SET {}:counted 1", queues[0])];
    lines.extend(queues.iter().map(|it| format!("LLEN {it}")).chain(["EXEC".to_owned()]));
    link.exchange(&lines);
}

fn queues_of((generation, has_pops): (u64, bool)) -> Vec<String> {
    let kind = if has_pops { "popped" } else { "moved" };
    (0..QUEUES).map(|queue| format!("{{{}}}{kind}", key(generation, queue))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pop_without_a_reply_explains_a_missing_job() {
        let jobs = |names: &str| names.chars().map(String::from).collect::<Vec<_>>();
        for (popped, rest, doubts, is_right) in [
            ("a", "b", 0, true),
            ("ac", "b", 0, true),
            ("a", "", 1, true),
            ("a", "c", 0, false),
            ("", "", 1, false),
            ("ab", "b", 1, false),
            ("ab", "d", 1, false),
        ] {
            let pushed = jobs("abc").into_iter().zip([true, true, false]).collect();
            let pool =
                Pool { pushed, popped: jobs(popped), moves: 0, doubts, rest: Some(jobs(rest)) };
            assert_eq!(pool.check().is_ok(), is_right, "{pool:?}");
        }
    }
}
