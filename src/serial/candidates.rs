//! Chooses the transactions that the search tries next.
//!
//! Of the remaining transactions, the one that ended first is *due*, and only those that began by then can
//! precede it. Among them, a set is grown from the due one. For a member with an obstacle it takes in all that
//! could remove the obstacle. For a member without one it takes in all that the member would harm by going first.
//!
//! In any valid order, the first member of that set has no obstacle now and can be moved to the front. So
//! trying the members without an obstacle loses no solution, and work on unrelated keys is not permuted. This
//! is a stubborn set, as in Valmari's reduction of state spaces.

use crate::schedule::{AccessRole, BlockReason, SerialOrder};

/// Finds the transactions that may come next in the serial order. Its buffers are reused between calls.
#[derive(Default)]
pub(crate) struct CandidateFinder {
    /// The ID of the current candidate search. Visited items are marked with it, so old marks need no clearing.
    search_number: u64,
    /// For each transaction, the ID of the last search that added it to `candidates`, to avoid duplicates.
    last_search_by_txn: Vec<u64>,
    /// For each key, the IDs of the last searches that added its readers and writers to `candidates`, to avoid repeats.
    last_search_by_key: Vec<[u64; 2]>,
    candidates: Vec<usize>,
    /// The earliest end time among the transactions that are not yet in the serial order.
    deadline: u64,
    /// The keys that blocked a transaction in the last search for candidates.
    pub(crate) blocking_keys: Vec<usize>,
    /// The work spent on finding candidate transactions, which counts toward the search's step limit.
    pub(crate) work_steps: u64,
}

impl CandidateFinder {
    pub(crate) fn new(schedule: &SerialOrder<'_>) -> Self {
        let history = schedule.accesses.history;
        let last_search_by_txn = vec![0; history.records.len()];
        let last_search_by_key = vec![[0; 2]; history.keys.len()];
        Self { last_search_by_txn, last_search_by_key, ..Self::default() }
    }

    /// Returns the transactions to try next in the serial order, most promising first. The result is deterministic.
    pub(crate) fn find_candidates(&mut self, schedule: &SerialOrder<'_>, due: usize) -> Vec<usize> {
        let accesses = schedule.accesses;
        self.search_number += 1;
        self.deadline = accesses.history.records[due].end;
        self.candidates.clear();
        self.blocking_keys.clear();
        self.add_candidate(schedule, due);
        let (mut possible, mut examined) = (Vec::new(), 0);
        while let Some(&member) = self.candidates.get(examined) {
            examined += 1;
            self.work_steps += accesses.index_range(member).len() as u64;
            match schedule.find_blocker(member) {
                Some(BlockReason::Predecessor) => self.add_predecessor(schedule, member),
                Some(BlockReason::Key(key, role)) => {
                    self.blocking_keys.push(key);
                    self.add_key_accessors(schedule, key, role);
                }
                None if schedule.is_safe_to_place(member) => return vec![member],
                None => {
                    possible.push(member);
                    for access in accesses.of_transaction(member) {
                        for &role in schedule.conflicting_roles(access) {
                            self.add_key_accessors(schedule, access.key, role);
                        }
                    }
                }
            }
        }
        possible.sort_by_cached_key(|&it| self.sort_key(schedule, it));
        possible
    }

    /// Returns a sort key; lowest is tried first. Transactions known to have committed come first, by end time. The
    /// others follow by how many of their effects a reader needs, and then latest first.
    fn sort_key(&mut self, schedule: &SerialOrder<'_>, transaction: usize) -> (usize, u64) {
        let records = &schedule.accesses.history.records;
        if schedule.accesses.is_committed[transaction] {
            return (0, records[transaction].deadline());
        }
        let awaited = schedule.accesses.of_transaction(transaction).iter().filter(|access| {
            let state = schedule.state_after(access);
            let readers = schedule.unplaced_accesses(access.key, AccessRole::Reader);
            readers.take_while(|it| records[it.transaction].start <= self.deadline).any(|reader| {
                self.work_steps += 1;
                reader.observed == state
            })
        });
        (usize::MAX - awaited.count(), u64::MAX - records[transaction].start)
    }

    /// Adds as a candidate one transaction that must precede `node` and is not yet in the serial order.
    fn add_predecessor(&mut self, schedule: &SerialOrder<'_>, mut node: usize) {
        loop {
            let predecessors = schedule.graph.predecessors(node);
            let at = predecessors.iter().position(|&it| !schedule.is_placed[it as usize]);
            let at = at.expect("a node that is held back has a predecessor that is not placed");
            self.work_steps += at as u64 + 1;
            node = predecessors[at] as usize;
            if !schedule.graph.is_junction(node) {
                self.add_candidate(schedule, node);
                return;
            }
        }
    }

    fn add_key_accessors(&mut self, schedule: &SerialOrder<'_>, key: usize, role: AccessRole) {
        if std::mem::replace(&mut self.last_search_by_key[key][role as usize], self.search_number)
            != self.search_number
        {
            for access in schedule.unplaced_accesses(key, role) {
                if !self.add_candidate(schedule, access.transaction) {
                    break;
                }
            }
        }
    }

    /// Makes `transaction` a candidate unless it started after an unordered one ended. Returns whether it is one.
    fn add_candidate(&mut self, schedule: &SerialOrder<'_>, transaction: usize) -> bool {
        self.work_steps += 1;
        let is_early = schedule.accesses.history.records[transaction].start <= self.deadline;
        if is_early
            && std::mem::replace(&mut self.last_search_by_txn[transaction], self.search_number)
                != self.search_number
        {
            self.candidates.push(transaction);
        }
        is_early
    }
}
