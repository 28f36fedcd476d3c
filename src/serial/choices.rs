//! Which transactions are worth trying next.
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
pub(crate) struct Choices {
    /// Counts the calls. A mark that equals it was made in this call.
    round: u64,
    /// By transaction: it is in `members`.
    member_marks: Vec<u64>,
    /// By key and role: those accesses were taken in.
    key_marks: Vec<[u64; 2]>,
    members: Vec<usize>,
    /// The end of the due transaction.
    deadline: u64,
    /// The keys on which the last call met an obstacle.
    pub(crate) obstructed: Vec<usize>,
    /// The work done. It only grows.
    pub(crate) steps: u64,
}

impl Choices {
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
        self.obstructed.clear();
        self.take(schedule, due);
        let (mut possible, mut looked_at) = (Vec::new(), 0);
        while let Some(&member) = self.members.get(looked_at) {
            looked_at += 1;
            self.steps += accesses.indexes(member).len() as u64;
            match schedule.obstacle(member) {
                Some(Obstacle::Predecessor) => self.take_predecessor(schedule, member),
                Some(Obstacle::Key(key, role)) => {
                    self.obstructed.push(key);
                    self.take_key(schedule, key, role);
                }
                None if schedule.is_harmless(member) => return vec![member],
                None => {
                    possible.push(member);
                    for access in accesses.of_transaction(member) {
                        for &role in schedule.rivals(access) {
                            self.take_key(schedule, access.key, role);
                        }
                    }
                }
            }
        }
        possible.sort_by_cached_key(|&it| self.rank(schedule, it));
        possible
    }

    /// The lowest is tried first: transactions that are known to have committed, by their end, and then the
    /// others, by how many of their effects a reader is waiting for, the latest first.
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
                reader.found == state
            })
        });
        (usize::MAX - awaited.count(), u64::MAX - records[transaction].start)
    }

    /// Takes in one transaction that the graph puts before `node`.
    fn take_predecessor(&mut self, schedule: &Schedule<'_>, mut node: usize) {
        loop {
            let predecessors = schedule.graph.predecessors(node);
            let at = predecessors.iter().position(|&it| !schedule.is_placed[it as usize]);
            let at = at.expect("a node that is held back has a predecessor that is not placed");
            self.steps += at as u64 + 1;
            node = predecessors[at] as usize;
            if !schedule.graph.is_junction(node) {
                self.take(schedule, node);
                return;
            }
        }
    }

    fn take_key(&mut self, schedule: &Schedule<'_>, key: usize, role: Role) {
        if std::mem::replace(&mut self.key_marks[key][role as usize], self.round) != self.round {
            for access in schedule.remaining(key, role) {
                if !self.take(schedule, access.transaction) {
                    break;
                }
            }
        }
    }

    /// Returns whether `transaction` began early enough to be a member.
    fn take(&mut self, schedule: &Schedule<'_>, transaction: usize) -> bool {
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
