//! A partial serial order, which the search extends and truncates at its end.

use crate::accesses::{Access, Accesses, KeyEffect, index_to_key_state, key_state_to_index};
use crate::graph::Graph;
use crate::history::{KeyType, to_u32};

/// Whether a transaction reads or writes a key. One access may have both roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessRole {
    Reader,
    Writer,
}

/// Why a transaction cannot be appended to the serial order yet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BlockReason {
    /// A predecessor in the dependency graph is not yet in the serial order.
    Predecessor,
    /// The transaction cannot come next, because another that reads or writes (see the role) this key must precede it.
    EarlierKeyAccess(usize, AccessRole),
}

pub(crate) struct SerialOrder<'a> {
    pub(crate) accesses: &'a Accesses<'a>,
    pub(crate) graph: &'a Graph,
    /// The serial order so far, as graph nodes: transactions, and the helper nodes (junctions) between them.
    pub(crate) placed_nodes: Vec<usize>,
    pub(crate) is_placed: Vec<bool>,
    /// Each key's state after the transactions that are in the serial order so far.
    pub(crate) key_states: Vec<i64>,
    /// A hash that identifies this search state: the set of graph nodes ordered so far, and the registers' values.
    pub(crate) search_state_hash: u128,
    /// The work spent on building the serial order, which counts toward the search's step limit.
    pub(crate) search_steps_used: u64,
    /// For each graph node, the number of edges from nodes that are not yet in the serial order.
    remaining_in_degrees: Vec<u32>,
    /// For each value ID, how many transactions that read the value are not in the serial order yet. All readers of a
    /// list are counted under the ID of its key's absent value (`absent_value_id`).
    unplaced_reader_counts: Vec<u32>,
    /// The previous key state for each write in the serial order so far, restored when backtracking.
    undo_log: Vec<i64>,
    /// Circular lists of the accesses not yet in the serial order, by start time: one for each key's readers and one
    /// for its writers. Each entry holds its previous and next member, and keeps both when it is unlinked, so that it
    /// can be relinked in constant time.
    unplaced_access_lists: Vec<[u32; 2]>,
}

impl<'a> SerialOrder<'a> {
    /// Creates a partial serial order with all graph nodes that can be ordered without searching.
    pub(crate) fn new(accesses: &'a Accesses<'a>, graph: &'a Graph) -> Self {
        let keys = &accesses.history.keys;
        let initial = keys.iter().map(|key| match key.kind {
            KeyType::List | KeyType::Counter => 0,
            _ => index_to_key_state(key.absent_value_id),
        });
        let members = 2 * (accesses.all.len() + keys.len());
        let in_edges = (0..graph.node_count).map(|node| to_u32(graph.predecessors(node).len()));
        let mut schedule = Self {
            accesses,
            graph,
            placed_nodes: Vec::new(),
            is_placed: vec![false; graph.node_count],
            key_states: initial.collect(),
            search_state_hash: 0,
            search_steps_used: 0,
            remaining_in_degrees: in_edges.collect(),
            unplaced_reader_counts: vec![0; accesses.history.values.len()],
            undo_log: Vec::new(),
            unplaced_access_lists: (0..members).map(|member| [to_u32(member); 2]).collect(),
        };
        let relevant =
            accesses.txns_by_start.iter().filter(|&&it| is_search_candidate(accesses, it));
        for &transaction in relevant {
            for index in accesses.txn_access_range(transaction) {
                for role in access_roles(&accesses.all[index]) {
                    let head = schedule.list_head_index(accesses.all[index].key, role);
                    schedule.unplaced_access_lists[list_entry_index(index, role)] =
                        [schedule.unplaced_access_lists[head][0], to_u32(head)];
                }
                schedule.mark_access_unplaced(index);
            }
        }
        let ready = (0..graph.node_count).filter(|&it| graph.predecessors(it).is_empty()).collect();
        schedule.place_safe_nodes(ready);
        schedule
    }

    pub(crate) fn block_reason(&self, transaction: usize) -> Option<BlockReason> {
        if self.remaining_in_degrees[transaction] > 0 {
            return Some(BlockReason::Predecessor);
        }
        self.accesses.of_transaction(transaction).iter().find_map(|access| {
            let (key, state) = (access.key, self.key_states[access.key]);
            if access.observed_state.is_some_and(|found| found != state) {
                return Some(BlockReason::EarlierKeyAccess(key, AccessRole::Writer));
            }
            let spoils_a_read = match access.effect? {
                KeyEffect::Write { .. } => {
                    let own_reads = u32::from(access.observed_state.is_some());
                    self.accesses.key_cannot_return_to_state(key, state)
                        && self.unplaced_reader_counts[key_state_to_index(state)] > own_reads
                }
                // No read saw this append, or it would be known to have committed. So every read of the list must come
                // first.
                KeyEffect::Append { .. } if !self.accesses.is_committed[transaction] => {
                    self.unplaced_reader_counts[self.accesses.history.keys[key].absent_value_id] > 0
                }
                _ => false,
            };
            spoils_a_read.then_some(BlockReason::EarlierKeyAccess(key, AccessRole::Reader))
        })
    }

    /// Returns which other users of the key (readers, writers) may no longer fit the serial order if `access` goes next.
    pub(crate) fn conflicting_roles(&self, access: &Access) -> &'static [AccessRole] {
        // If the key never holds the value read again, this access can safely go next: the dependency graph has already
        // ordered that value's other readers before it, and no other writer can come first.
        let never_recurs = |found| self.accesses.key_cannot_return_to_state(access.key, found);
        if access.observed_state.is_some_and(never_recurs) {
            return &[];
        }
        match access.effect {
            None | Some(KeyEffect::Append { .. }) => &[],
            Some(KeyEffect::Increment { .. }) => &[AccessRole::Reader],
            Some(KeyEffect::Write { .. }) => &[AccessRole::Reader, AccessRole::Writer],
        }
    }

    /// Whether appending this ready transaction to the serial order rules out no valid order, so needs no search.
    pub(crate) fn is_safe_to_place(&self, transaction: usize) -> bool {
        let mut txn_accesses = self.accesses.of_transaction(transaction).iter();
        self.accesses.is_committed[transaction]
            && txn_accesses.all(|access| self.conflicting_roles(access).is_empty())
    }

    /// Returns the readers or writers of `key` that are not yet in the serial order, by start time.
    pub(crate) fn unplaced_accesses(
        &self,
        key: usize,
        role: AccessRole,
    ) -> impl Iterator<Item = &Access> {
        let head = self.list_head_index(key, role);
        let links = &self.unplaced_access_lists;
        let next = move |&at: &usize| Some(links[at][1] as usize).filter(|&it| it != head);
        std::iter::successors(next(&head), next).map(|member| &self.accesses.all[member / 2])
    }

    /// Appends a transaction whose dependencies are all in the serial order, followed by every graph node that can then
    /// be appended without trying alternatives.
    pub(crate) fn place_transaction(&mut self, transaction: usize) {
        let mut ready = Vec::new();
        self.push_node(transaction, &mut ready);
        self.place_safe_nodes(ready);
    }

    /// Removes all but the first `length` nodes, and undoes their effects.
    pub(crate) fn truncate(&mut self, length: usize) {
        while self.placed_nodes.len() > length {
            let node = self.placed_nodes.pop().expect("longer than something");
            self.is_placed[node] = false;
            self.search_state_hash ^= hash128(2 * node);
            for edge in self.graph.edges_from(node) {
                self.remaining_in_degrees[edge.to()] += 1;
            }
            for index in self.access_range_of_txn(node).rev() {
                self.mark_access_unplaced(index);
                if self.accesses.all[index].effect.is_some() {
                    let state = self.undo_log.pop().expect("one for each effect");
                    self.set_key_state(&self.accesses.all[index], state);
                }
            }
        }
    }

    fn place_safe_nodes(&mut self, mut ready: Vec<usize>) {
        while let Some(node) = ready.pop() {
            if self.graph.is_auxiliary_node(node)
                || self.is_safe_to_place(node) && self.block_reason(node).is_none()
            {
                self.push_node(node, &mut ready);
            }
        }
    }

    fn push_node(&mut self, node: usize, ready: &mut Vec<usize>) {
        self.placed_nodes.push(node);
        self.is_placed[node] = true;
        self.search_state_hash ^= hash128(2 * node);
        for edge in self.graph.edges_from(node) {
            self.search_steps_used += 1;
            self.remaining_in_degrees[edge.to()] -= 1;
            if self.remaining_in_degrees[edge.to()] == 0 {
                ready.push(edge.to());
            }
        }
        for index in self.access_range_of_txn(node) {
            self.search_steps_used += 1;
            self.mark_access_placed(index);
            let access = &self.accesses.all[index];
            if let Some(state) = self.key_state_after_access(access) {
                self.undo_log.push(self.key_states[access.key]);
                self.set_key_state(access, state);
            }
        }
    }

    /// Returns the key's state if `access` were executed next, or `None` if `access` only reads.
    pub(crate) fn key_state_after_access(&self, access: &Access) -> Option<i64> {
        Some(match access.effect? {
            KeyEffect::Append { count } => self.key_states[access.key] + index_to_key_state(count),
            KeyEffect::Write { value_id } => index_to_key_state(value_id),
            KeyEffect::Increment { delta } => self.key_states[access.key] + delta,
        })
    }

    fn set_key_state(&mut self, access: &Access, state: i64) {
        let old = std::mem::replace(&mut self.key_states[access.key], state);
        if matches!(access.effect, Some(KeyEffect::Write { .. })) {
            self.search_state_hash ^= hash128(2 * key_state_to_index(old) + 1)
                ^ hash128(2 * key_state_to_index(state) + 1);
        }
    }

    fn mark_access_unplaced(&mut self, index: usize) {
        for role in access_roles(&self.accesses.all[index]) {
            let [previous, next] = self.unplaced_access_lists[list_entry_index(index, role)];
            self.unplaced_access_lists[previous as usize][1] =
                to_u32(list_entry_index(index, role));
            self.unplaced_access_lists[next as usize][0] = to_u32(list_entry_index(index, role));
        }
        if let Some(item) = self.observed_value_id(index) {
            self.unplaced_reader_counts[item] += 1;
        }
    }

    fn mark_access_placed(&mut self, index: usize) {
        for role in access_roles(&self.accesses.all[index]) {
            let [previous, next] = self.unplaced_access_lists[list_entry_index(index, role)];
            self.unplaced_access_lists[previous as usize][1] = next;
            self.unplaced_access_lists[next as usize][0] = previous;
        }
        if let Some(item) = self.observed_value_id(index) {
            self.unplaced_reader_counts[item] -= 1;
        }
    }

    fn observed_value_id(&self, index: usize) -> Option<usize> {
        let access = &self.accesses.all[index];
        let key = &self.accesses.history.keys[access.key];
        access.observed_state.map(|found| match key.kind {
            KeyType::List | KeyType::Counter => key.absent_value_id,
            _ => key_state_to_index(found),
        })
    }

    fn access_range_of_txn(&self, node: usize) -> std::ops::Range<usize> {
        if self.graph.is_auxiliary_node(node) { 0..0 } else { self.accesses.txn_access_range(node) }
    }

    fn list_head_index(&self, key: usize, role: AccessRole) -> usize {
        list_entry_index(self.accesses.all.len() + key, role)
    }
}

/// Whether the search must consider `transaction`: it committed, or its outcome is unknown and it wrote a value that is
/// not unique. Had anyone read a unique value of it, it would already be marked as committed.
fn is_search_candidate(accesses: &Accesses<'_>, transaction: usize) -> bool {
    let is_anonymous = |access: &Access| match access.effect {
        Some(KeyEffect::Increment { .. }) => true,
        Some(KeyEffect::Write { value_id }) => {
            !accesses.key_cannot_return_to_state(access.key, index_to_key_state(value_id))
        }
        _ => false,
    };
    accesses.is_committed[transaction]
        || accesses.of_transaction(transaction).iter().any(is_anonymous)
}

fn access_roles(access: &Access) -> impl Iterator<Item = AccessRole> + use<> {
    let reader = access.observed_state.map(|_| AccessRole::Reader);
    reader.into_iter().chain(access.effect.map(|_| AccessRole::Writer))
}

const fn list_entry_index(index: usize, role: AccessRole) -> usize {
    2 * index + role as usize
}

/// Hashes `number` to 128 pseudorandom bits. Two schedules' fingerprints collide with a probability of about 2^-128.
fn hash128(number: usize) -> u128 {
    fastrand::Rng::with_seed((number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)).u128(..)
}
