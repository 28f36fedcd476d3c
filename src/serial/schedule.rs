//! A partial serial order, which the search extends and truncates at its end.

use crate::accesses::{Access, Accesses, Effect, item_of, state_of};
use crate::graph::Graph;
use crate::history::{KeyType, to_u32};

/// The two ways in which an access can involve its key. One access may do both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Reader,
    Writer,
}

/// Why a transaction cannot come next.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Obstacle {
    /// A predecessor in the graph is not placed.
    Predecessor,
    /// Another access of this key, in this role, must come first.
    Key(usize, Role),
}

pub(crate) struct Schedule<'a> {
    pub(crate) accesses: &'a Accesses<'a>,
    pub(crate) graph: &'a Graph,
    /// The graph nodes that are in the order so far, including auxiliary junctions.
    pub(crate) placed: Vec<usize>,
    pub(crate) is_placed: Vec<bool>,
    /// Each key's state after the transactions in `placed`.
    pub(crate) states: Vec<i64>,
    /// A hash of the set `placed` and of the registers' values, which together determine all possible continuations.
    pub(crate) fingerprint: u128,
    /// The cumulative number of work steps.
    pub(crate) steps: u64,
    /// For each node, the number of edges from nodes that are not placed yet.
    blockers: Vec<u32>,
    /// For each value, the number of its readers that are not placed yet. A list's readers all count under its absent
    /// value.
    pending_readers: Vec<u32>,
    /// The key state before each effect of `placed`, for undoing it.
    undo_log: Vec<i64>,
    /// Circular lists of the unplaced accesses by start time, one per key and role. Each entry holds its previous and
    /// next member, and keeps both when it is unlinked, so that it can be relinked in constant time.
    unplaced: Vec<[u32; 2]>,
}

impl<'a> Schedule<'a> {
    /// Creates a schedule, and places all nodes that need no choice.
    pub(crate) fn new(accesses: &'a Accesses<'a>, graph: &'a Graph) -> Self {
        let keys = &accesses.history.keys;
        let initial = keys.iter().map(|key| match key.kind {
            KeyType::List | KeyType::Counter => 0,
            _ => state_of(key.nil_id),
        });
        let members = 2 * (accesses.all.len() + keys.len());
        let mut schedule = Self {
            accesses,
            graph,
            placed: Vec::new(),
            is_placed: vec![false; graph.nodes],
            states: initial.collect(),
            fingerprint: 0,
            steps: 0,
            blockers: (0..graph.nodes).map(|node| to_u32(graph.predecessors(node).len())).collect(),
            pending_readers: vec![0; accesses.history.items.len()],
            undo_log: Vec::new(),
            unplaced: (0..members).map(|member| [to_u32(member); 2]).collect(),
        };
        for &transaction in accesses.by_start.iter().filter(|&&it| may_be_needed(accesses, it)) {
            for index in accesses.indexes(transaction) {
                for role in roles(&accesses.all[index]) {
                    let head = schedule.ring_head(accesses.all[index].key, role);
                    schedule.unplaced[ring_index(index, role)] =
                        [schedule.unplaced[head][0], to_u32(head)];
                }
                schedule.relink(index);
            }
        }
        let ready = (0..graph.nodes).filter(|&node| schedule.blockers[node] == 0).collect();
        schedule.place_safe_nodes(ready);
        schedule
    }

    pub(crate) fn obstacle(&self, transaction: usize) -> Option<Obstacle> {
        if self.blockers[transaction] > 0 {
            return Some(Obstacle::Predecessor);
        }
        self.accesses.of_transaction(transaction).iter().find_map(|access| {
            let (key, state) = (access.key, self.states[access.key]);
            if access.observed.is_some_and(|found| found != state) {
                return Some(Obstacle::Key(key, Role::Writer));
            }
            let spoils_a_read = match access.effect? {
                Effect::Write { .. } => {
                    let own = u32::from(access.observed.is_some());
                    self.accesses.is_unique_state(key, state)
                        && self.pending_readers[item_of(state)] > own
                }
                // No read contains this uncommitted append, so all readers of the list must be placed before it.
                Effect::Append { .. } if !self.accesses.is_committed[transaction] => {
                    self.pending_readers[self.accesses.history.keys[key].nil_id] > 0
                }
                _ => false,
            };
            spoils_a_read.then_some(Obstacle::Key(key, Role::Reader))
        })
    }

    /// Returns the roles of other accesses that may conflict with placing the unblocked `access` before them.
    pub(crate) fn conflicting_roles(&self, access: &Access) -> &'static [Role] {
        // No conflict is possible for a state that never repeats: the graph puts its other readers first, and no writer
        // can precede.
        if access.observed.is_some_and(|found| self.accesses.is_unique_state(access.key, found)) {
            return &[];
        }
        match access.effect {
            None | Some(Effect::Append { .. }) => &[],
            Some(Effect::Add { .. }) => &[Role::Reader],
            Some(Effect::Write { .. }) => &[Role::Reader, Role::Writer],
        }
    }

    /// Whether placing this unblocked transaction next cannot rule out a valid order.
    pub(crate) fn is_safe_to_place(&self, transaction: usize) -> bool {
        let mut own = self.accesses.of_transaction(transaction).iter();
        self.accesses.is_committed[transaction]
            && own.all(|access| self.conflicting_roles(access).is_empty())
    }

    /// The accesses of `key` in `role` that are not placed, by start.
    pub(crate) fn remaining(&self, key: usize, role: Role) -> impl Iterator<Item = &Access> {
        let head = self.ring_head(key, role);
        let next = move |&at: &usize| Some(self.unplaced[at][1] as usize).filter(|&it| it != head);
        std::iter::successors(next(&head), next).map(|member| &self.accesses.all[member / 2])
    }

    /// Appends an unblocked transaction, and then all nodes that need no choice.
    pub(crate) fn place(&mut self, transaction: usize) {
        let mut ready = Vec::new();
        self.push(transaction, &mut ready);
        self.place_safe_nodes(ready);
    }

    /// Removes all but the first `length` nodes, and undoes their effects.
    pub(crate) fn truncate(&mut self, length: usize) {
        while self.placed.len() > length {
            let node = self.placed.pop().expect("longer than something");
            self.is_placed[node] = false;
            self.fingerprint ^= hash128(2 * node);
            for edge in self.graph.edges_from(node) {
                self.blockers[edge.to()] += 1;
            }
            for index in self.indexes(node).rev() {
                self.relink(index);
                if self.accesses.all[index].effect.is_some() {
                    let state = self.undo_log.pop().expect("one for each effect");
                    self.set_state(&self.accesses.all[index], state);
                }
            }
        }
    }

    fn place_safe_nodes(&mut self, mut ready: Vec<usize>) {
        while let Some(node) = ready.pop() {
            if self.graph.is_junction(node)
                || self.is_safe_to_place(node) && self.obstacle(node).is_none()
            {
                self.push(node, &mut ready);
            }
        }
    }

    fn push(&mut self, node: usize, ready: &mut Vec<usize>) {
        self.placed.push(node);
        self.is_placed[node] = true;
        self.fingerprint ^= hash128(2 * node);
        for edge in self.graph.edges_from(node) {
            self.steps += 1;
            self.blockers[edge.to()] -= 1;
            if self.blockers[edge.to()] == 0 {
                ready.push(edge.to());
            }
        }
        for index in self.indexes(node) {
            self.steps += 1;
            self.unlink(index);
            let access = &self.accesses.all[index];
            if let Some(state) = self.state_after(access) {
                self.undo_log.push(self.states[access.key]);
                self.set_state(access, state);
            }
        }
    }

    /// The state that `access` would leave if it came next, unless it only reads.
    pub(crate) fn state_after(&self, access: &Access) -> Option<i64> {
        Some(match access.effect? {
            Effect::Append { count } => self.states[access.key] + state_of(count),
            Effect::Write { item } => state_of(item),
            Effect::Add { by } => self.states[access.key] + by,
        })
    }

    fn set_state(&mut self, access: &Access, state: i64) {
        let old = std::mem::replace(&mut self.states[access.key], state);
        if matches!(access.effect, Some(Effect::Write { .. })) {
            self.fingerprint ^= hash128(2 * item_of(old) + 1) ^ hash128(2 * item_of(state) + 1);
        }
    }

    fn relink(&mut self, index: usize) {
        for role in roles(&self.accesses.all[index]) {
            let [previous, next] = self.unplaced[ring_index(index, role)];
            self.unplaced[previous as usize][1] = to_u32(ring_index(index, role));
            self.unplaced[next as usize][0] = to_u32(ring_index(index, role));
        }
        if let Some(item) = self.item_read(index) {
            self.pending_readers[item] += 1;
        }
    }

    fn unlink(&mut self, index: usize) {
        for role in roles(&self.accesses.all[index]) {
            let [previous, next] = self.unplaced[ring_index(index, role)];
            self.unplaced[previous as usize][1] = next;
            self.unplaced[next as usize][0] = previous;
        }
        if let Some(item) = self.item_read(index) {
            self.pending_readers[item] -= 1;
        }
    }

    fn item_read(&self, index: usize) -> Option<usize> {
        let access = &self.accesses.all[index];
        let key = &self.accesses.history.keys[access.key];
        access.observed.map(|found| match key.kind {
            KeyType::List | KeyType::Counter => key.nil_id,
            _ => item_of(found),
        })
    }

    fn indexes(&self, node: usize) -> std::ops::Range<usize> {
        if self.graph.is_junction(node) { 0..0 } else { self.accesses.indexes(node) }
    }

    fn ring_head(&self, key: usize, role: Role) -> usize {
        ring_index(self.accesses.all.len() + key, role)
    }
}

/// Whether an order may need `transaction`. One of unknown outcome is needed only to explain a read, and a
/// read of a unique value would have shown that it committed.
fn may_be_needed(accesses: &Accesses<'_>, transaction: usize) -> bool {
    let is_anonymous = |access: &Access| match access.effect {
        Some(Effect::Add { .. }) => true,
        Some(Effect::Write { item }) => !accesses.is_unique_state(access.key, state_of(item)),
        _ => false,
    };
    accesses.is_committed[transaction]
        || accesses.of_transaction(transaction).iter().any(is_anonymous)
}

fn roles(access: &Access) -> impl Iterator<Item = Role> + use<> {
    access.observed.map(|_| Role::Reader).into_iter().chain(access.effect.map(|_| Role::Writer))
}

const fn ring_index(index: usize, role: Role) -> usize {
    2 * index + role as usize
}

/// Hashes `number` to 128 pseudorandom bits. Two schedules' fingerprints collide with a probability of about 2^-128.
fn hash128(number: usize) -> u128 {
    let mut random =
        fastrand::Rng::with_seed((number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    random.u128(..)
}
