//! The beginning of a serial order, which grows and shrinks at its end.

use crate::accesses::{Access, Accesses, Effect, item_of, state_of};
use crate::graph::Graph;
use crate::history::{Usage, narrow};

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
    /// The nodes so far, junctions included.
    pub(crate) placed: Vec<usize>,
    pub(crate) is_placed: Vec<bool>,
    /// By key, after `placed`.
    pub(crate) states: Vec<i64>,
    /// Of the set `placed` and the registers' values, which together determine all that can follow.
    pub(crate) fingerprint: u128,
    /// The work done. It only grows.
    pub(crate) steps: u64,
    /// By node: edges from nodes that are not placed.
    blockers: Vec<u32>,
    /// By item: readers that are not placed. All readers of a list count for its absence.
    awaiting: Vec<u32>,
    /// The state before each effect of `placed`.
    replaced: Vec<i64>,
    /// Rings of the accesses that are not placed, by start: one for each key and role. Each holds its
    /// previous and next member. A member that has left keeps both, so it can return in constant time.
    rings: Vec<[u32; 2]>,
}

impl<'a> Schedule<'a> {
    /// Begins with all that needs no choice.
    pub(crate) fn new(accesses: &'a Accesses<'a>, graph: &'a Graph) -> Self {
        let keys = &accesses.history.keys;
        let initial = keys.iter().map(|key| match key.usage {
            Usage::List | Usage::Counter => 0,
            _ => state_of(key.absent),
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
            blockers: (0..graph.nodes).map(|node| narrow(graph.predecessors(node).len())).collect(),
            awaiting: vec![0; accesses.history.items.len()],
            replaced: Vec::new(),
            rings: (0..members).map(|member| [narrow(member); 2]).collect(),
        };
        for &transaction in accesses.by_start.iter().filter(|&&it| can_matter(accesses, it)) {
            for index in accesses.indexes(transaction) {
                for role in roles(&accesses.all[index]) {
                    let head = schedule.head(accesses.all[index].key, role);
                    schedule.rings[member(index, role)] = [schedule.rings[head][0], narrow(head)];
                }
                schedule.enter(index);
            }
        }
        let ready = (0..graph.nodes).filter(|&node| schedule.blockers[node] == 0).collect();
        schedule.place_harmless(ready);
        schedule
    }

    pub(crate) fn obstacle(&self, transaction: usize) -> Option<Obstacle> {
        if self.blockers[transaction] > 0 {
            return Some(Obstacle::Predecessor);
        }
        self.accesses.of_transaction(transaction).iter().find_map(|access| {
            let (key, state) = (access.key, self.states[access.key]);
            if access.found.is_some_and(|found| found != state) {
                return Some(Obstacle::Key(key, Role::Writer));
            }
            let spoils_a_read = match access.effect? {
                Effect::Write { .. } => {
                    let own = u32::from(access.found.is_some());
                    self.accesses.is_unique(key, state) && self.awaiting[item_of(state)] > own
                }
                // No read shows this element, or its transaction would be known to have committed.
                Effect::Append { .. } if !self.accesses.is_committed[transaction] => {
                    self.awaiting[self.accesses.history.keys[key].absent] > 0
                }
                _ => false,
            };
            spoils_a_read.then_some(Obstacle::Key(key, Role::Reader))
        })
    }

    /// The roles in which others can be harmed if `access`, which has no obstacle, overtakes them.
    pub(crate) fn rivals(&self, access: &Access) -> &'static [Role] {
        // The graph has put the other readers of a unique state first, and no other writer can precede.
        if access.found.is_some_and(|found| self.accesses.is_unique(access.key, found)) {
            return &[];
        }
        match access.effect {
            None | Some(Effect::Append { .. }) => &[],
            Some(Effect::Add { .. }) => &[Role::Reader],
            Some(Effect::Write { .. }) => &[Role::Reader, Role::Writer],
        }
    }

    /// Whether a transaction without an obstacle can come next in some valid order, if there is any.
    pub(crate) fn is_harmless(&self, transaction: usize) -> bool {
        let mut own = self.accesses.of_transaction(transaction).iter();
        self.accesses.is_committed[transaction] && own.all(|access| self.rivals(access).is_empty())
    }

    /// The accesses of `key` in `role` that are not placed, by start.
    pub(crate) fn remaining(&self, key: usize, role: Role) -> impl Iterator<Item = &Access> {
        let head = self.head(key, role);
        let next = move |&at: &usize| Some(self.rings[at][1] as usize).filter(|&it| it != head);
        std::iter::successors(next(&head), next).map(|member| &self.accesses.all[member / 2])
    }

    /// Adds a transaction that has no obstacle, and then all that needs no choice.
    pub(crate) fn place(&mut self, transaction: usize) {
        let mut ready = Vec::new();
        self.push(transaction, &mut ready);
        self.place_harmless(ready);
    }

    /// Takes back all but the first `length` nodes.
    pub(crate) fn truncate(&mut self, length: usize) {
        while self.placed.len() > length {
            let node = self.placed.pop().expect("longer than something");
            self.is_placed[node] = false;
            self.fingerprint ^= scatter(2 * node);
            for edge in self.graph.edges_from(node) {
                self.blockers[edge.to()] += 1;
            }
            for index in self.indexes(node).rev() {
                self.enter(index);
                if self.accesses.all[index].effect.is_some() {
                    let state = self.replaced.pop().expect("one for each effect");
                    self.set(&self.accesses.all[index], state);
                }
            }
        }
    }

    fn place_harmless(&mut self, mut ready: Vec<usize>) {
        while let Some(node) = ready.pop() {
            if self.graph.is_junction(node)
                || self.is_harmless(node) && self.obstacle(node).is_none()
            {
                self.push(node, &mut ready);
            }
        }
    }

    fn push(&mut self, node: usize, ready: &mut Vec<usize>) {
        self.placed.push(node);
        self.is_placed[node] = true;
        self.fingerprint ^= scatter(2 * node);
        for edge in self.graph.edges_from(node) {
            self.steps += 1;
            self.blockers[edge.to()] -= 1;
            if self.blockers[edge.to()] == 0 {
                ready.push(edge.to());
            }
        }
        for index in self.indexes(node) {
            self.steps += 1;
            self.leave(index);
            let access = &self.accesses.all[index];
            if let Some(state) = self.state_after(access) {
                self.replaced.push(self.states[access.key]);
                self.set(access, state);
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

    fn set(&mut self, access: &Access, state: i64) {
        let old = std::mem::replace(&mut self.states[access.key], state);
        if matches!(access.effect, Some(Effect::Write { .. })) {
            self.fingerprint ^= scatter(2 * item_of(old) + 1) ^ scatter(2 * item_of(state) + 1);
        }
    }

    fn enter(&mut self, index: usize) {
        for role in roles(&self.accesses.all[index]) {
            let [previous, next] = self.rings[member(index, role)];
            self.rings[previous as usize][1] = narrow(member(index, role));
            self.rings[next as usize][0] = narrow(member(index, role));
        }
        if let Some(item) = self.awaited(index) {
            self.awaiting[item] += 1;
        }
    }

    fn leave(&mut self, index: usize) {
        for role in roles(&self.accesses.all[index]) {
            let [previous, next] = self.rings[member(index, role)];
            self.rings[previous as usize][1] = next;
            self.rings[next as usize][0] = previous;
        }
        if let Some(item) = self.awaited(index) {
            self.awaiting[item] -= 1;
        }
    }

    fn awaited(&self, index: usize) -> Option<usize> {
        let access = &self.accesses.all[index];
        let key = &self.accesses.history.keys[access.key];
        access.found.map(|found| match key.usage {
            Usage::List | Usage::Counter => key.absent,
            _ => item_of(found),
        })
    }

    fn indexes(&self, node: usize) -> std::ops::Range<usize> {
        if self.graph.is_junction(node) { 0..0 } else { self.accesses.indexes(node) }
    }

    fn head(&self, key: usize, role: Role) -> usize {
        member(self.accesses.all.len() + key, role)
    }
}

/// Whether an order may need `transaction`. One of unknown outcome is needed only to explain a read, and a
/// read of a unique value would have shown that it committed.
fn can_matter(accesses: &Accesses<'_>, transaction: usize) -> bool {
    let is_anonymous = |access: &Access| match access.effect {
        Some(Effect::Add { .. }) => true,
        Some(Effect::Write { item }) => !accesses.is_unique(access.key, state_of(item)),
        _ => false,
    };
    accesses.is_committed[transaction]
        || accesses.of_transaction(transaction).iter().any(is_anonymous)
}

fn roles(access: &Access) -> impl Iterator<Item = Role> + use<> {
    access.found.map(|_| Role::Reader).into_iter().chain(access.effect.map(|_| Role::Writer))
}

const fn member(index: usize, role: Role) -> usize {
    2 * index + role as usize
}

/// 128 bits that look random. Two schedules share a fingerprint by accident about once in 2^128 pairs.
fn scatter(number: usize) -> u128 {
    let mut random =
        fastrand::Rng::with_seed((number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    random.u128(..)
}
