//! Chooses the transactions that the search tries next.
//!
//! Of the remaining transactions, the one that ended first is *due*, and only those that began by then can
//! precede it. Among them, a set is grown from the due one. For a member with an obstacle it takes in all that
//! could remove the obstacle. For a member without one it takes in all that the member would harm by going first.
//!
//! In any valid order, the first member of that set has no obstacle now and can be moved to the front. So
//! trying the members without an obstacle loses no solution, and work on unrelated keys is not permuted. This
//! is a stubborn set, as in Valmari's reduction of state spaces.

use crate::schedule::{Obstacle, Role, Schedule};

/// Scratch space that is kept between calls, so that one call costs only what it looks at.
#[derive(Default)]
pub(crate) struct CandidateFinder {
    /// The number of the current call to `list`. A mark with this value was set in this call.
    round: u64,
    /// For each transaction, the last `round` in which it was added to `members`.
    member_marks: Vec<u64>,
    /// For each key and role, the last `round` in which its accesses were added to `members`.
    key_marks: Vec<[u64; 2]>,
    members: Vec<usize>,
    /// The earliest end time among the remaining transactions.
    deadline: u64,
    /// The keys that blocked a transaction in the last call to `list`.
    pub(crate) blocking_keys: Vec<usize>,
    /// The cumulative number of work steps.
    pub(crate) steps: u64,
}

impl CandidateFinder {
    pub(crate) fn new(schedule: &Schedule<'_>) -> Self {
        let history = schedule.accesses.history;
        Self {
            member_marks: vec![0; history.records.len()],
            key_marks: vec![[0; 2]; history.keys.len()],
            ..Self::default()
        }
    }

    /// The transactions to try, the most promising first. Equal schedules give equal lists.
    pub(crate) fn list(&mut self, schedule: &Schedule<'_>, due: usize) -> Vec<usize> {
        let accesses = schedule.accesses;
        self.round += 1;
        self.deadline = accesses.history.records[due].end;
        self.members.clear();
        self.blocking_keys.clear();
        self.add_member(schedule, due);
        let (mut possible, mut looked_at) = (Vec::new(), 0);
        while let Some(&member) = self.members.get(looked_at) {
            looked_at += 1;
            self.steps += accesses.indexes(member).len() as u64;
            match schedule.obstacle(member) {
                Some(Obstacle::Predecessor) => self.add_predecessor(schedule, member),
                Some(Obstacle::Key(key, role)) => {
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
        possible.sort_by_cached_key(|&it| self.rank(schedule, it));
        possible
    }

    /// Returns a sort key; lowest is tried first. Transactions known to have committed come first, by end time. The
    /// others follow by how many of their effects a reader needs, and then latest first.
    fn rank(&mut self, schedule: &Schedule<'_>, transaction: usize) -> (usize, u64) {
        let records = &schedule.accesses.history.records;
        if schedule.accesses.is_committed[transaction] {
            return (0, records[transaction].deadline());
        }
        let awaited = schedule.accesses.of_transaction(transaction).iter().filter(|access| {
            let state = schedule.state_after(access);
            let readers = schedule.remaining(access.key, Role::Reader);
            readers.take_while(|it| records[it.transaction].start <= self.deadline).any(|reader| {
                self.steps += 1;
                reader.observed == state
            })
        });
        (usize::MAX - awaited.count(), u64::MAX - records[transaction].start)
    }

    /// Adds one unplaced predecessor of `node` to `members`.
    fn add_predecessor(&mut self, schedule: &Schedule<'_>, mut node: usize) {
        loop {
            let predecessors = schedule.graph.predecessors(node);
            let at = predecessors.iter().position(|&it| !schedule.is_placed[it as usize]);
            let at = at.expect("a node that is held back has a predecessor that is not placed");
            self.steps += at as u64 + 1;
            node = predecessors[at] as usize;
            if !schedule.graph.is_junction(node) {
                self.add_member(schedule, node);
                return;
            }
        }
    }

    fn add_key_accessors(&mut self, schedule: &Schedule<'_>, key: usize, role: Role) {
        if std::mem::replace(&mut self.key_marks[key][role as usize], self.round) != self.round {
            for access in schedule.remaining(key, role) {
                if !self.add_member(schedule, access.transaction) {
                    break;
                }
            }
        }
    }

    /// Adds `transaction` to `members` if it started early enough, and returns whether it did.
    fn add_member(&mut self, schedule: &Schedule<'_>, transaction: usize) -> bool {
        self.steps += 1;
        let is_early = schedule.accesses.history.records[transaction].start <= self.deadline;
        if is_early
            && std::mem::replace(&mut self.member_marks[transaction], self.round) != self.round
        {
            self.members.push(transaction);
        }
        is_early
    }
}
