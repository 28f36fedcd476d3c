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
    current_search_id: u64,
    /// For each transaction, the ID of the last search that added it to `candidates`, to avoid duplicates.
    last_search_id_by_txn: Vec<u64>,
    /// For each key, the IDs of the last searches that added its readers and writers to `candidates`, to avoid repeats.
    last_search_ids_by_key: Vec<[u64; 2]>,
    candidates: Vec<usize>,
    /// The earliest end time among the transactions that are not yet in the serial order.
    deadline: u64,
    /// The keys that kept some transaction from being next in the serial order, in the last `find_candidates` call.
    pub(crate) blocking_keys: Vec<usize>,
    /// The work spent on finding candidate transactions, which counts toward the search's step limit.
    pub(crate) search_steps_used: u64,
}

impl CandidateFinder {
    pub(crate) fn new(order: &SerialOrder<'_>) -> Self {
        let history = order.accesses.history;
        let last_search_id_by_txn = vec![0; history.records.len()];
        let last_search_ids_by_key = vec![[0; 2]; history.keys.len()];
        Self { last_search_id_by_txn, last_search_ids_by_key, ..Self::default() }
    }

    /// Returns the transactions to try next in the serial order, most promising first. The result is deterministic.
    pub(crate) fn find_candidates(&mut self, order: &SerialOrder<'_>, due: usize) -> Vec<usize> {
        let accesses = order.accesses;
        self.current_search_id += 1;
        self.deadline = accesses.history.records[due].end;
        self.candidates.clear();
        self.blocking_keys.clear();
        self.add_candidate(order, due);
        let (mut possible, mut examined) = (Vec::new(), 0);
        while let Some(&member) = self.candidates.get(examined) {
            examined += 1;
            self.search_steps_used += accesses.txn_access_range(member).len() as u64;
            match order.block_reason(member) {
                Some(BlockReason::Predecessor) => self.add_predecessor(order, member),
                Some(BlockReason::EarlierKeyAccess(key, role)) => {
                    self.blocking_keys.push(key);
                    self.add_txns_accessing_key(order, key, role);
                }
                None if order.is_safe_to_place(member) => return vec![member],
                None => {
                    possible.push(member);
                    for access in accesses.of_transaction(member) {
                        for &role in order.conflicting_roles(access) {
                            self.add_txns_accessing_key(order, access.key, role);
                        }
                    }
                }
            }
        }
        possible.sort_by_cached_key(|&it| self.sort_key(order, it));
        possible
    }

    /// Returns the transaction's priority in the search; lowest is tried first. Known commits come first, by end time.
    /// Those of unknown outcome follow: first those whose writes explain the most reads, then the latest.
    fn sort_key(&mut self, order: &SerialOrder<'_>, transaction: usize) -> (usize, u64) {
        let records = &order.accesses.history.records;
        if order.accesses.is_committed[transaction] {
            return (0, records[transaction].deadline());
        }
        let awaited = order.accesses.of_transaction(transaction).iter().filter(|access| {
            let state = order.key_state_after_access(access);
            let readers = order.unplaced_accesses(access.key, AccessRole::Reader);
            readers.take_while(|it| records[it.transaction].start <= self.deadline).any(|reader| {
                self.search_steps_used += 1;
                reader.observed_state == state
            })
        });
        (usize::MAX - awaited.count(), u64::MAX - records[transaction].start)
    }

    /// Adds as a candidate one transaction that must precede `node` and is not yet in the serial order.
    fn add_predecessor(&mut self, order: &SerialOrder<'_>, mut node: usize) {
        loop {
            let predecessors = order.graph.predecessors(node);
            let at = predecessors.iter().position(|&it| !order.is_placed[it as usize]);
            let at = at.expect("a node that is held back has a predecessor that is not placed");
            self.search_steps_used += at as u64 + 1;
            node = predecessors[at] as usize;
            if !order.graph.is_auxiliary_node(node) {
                self.add_candidate(order, node);
                return;
            }
        }
    }

    fn add_txns_accessing_key(&mut self, order: &SerialOrder<'_>, key: usize, role: AccessRole) {
        let last_search = &mut self.last_search_ids_by_key[key][role as usize];
        if std::mem::replace(last_search, self.current_search_id) != self.current_search_id {
            for access in order.unplaced_accesses(key, role) {
                if !self.add_candidate(order, access.transaction) {
                    break;
                }
            }
        }
    }

    /// Adds `transaction` to the candidates for the next place in the serial order, unless a transaction that is not
    /// placed yet ended before it began. Returns whether it is a candidate.
    fn add_candidate(&mut self, order: &SerialOrder<'_>, transaction: usize) -> bool {
        self.search_steps_used += 1;
        let is_early = order.accesses.history.records[transaction].start <= self.deadline;
        if is_early && self.last_search_id_by_txn[transaction] != self.current_search_id {
            self.last_search_id_by_txn[transaction] = self.current_search_id;
            self.candidates.push(transaction);
        }
        is_early
    }
}
