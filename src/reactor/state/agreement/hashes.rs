//! Whether replicas that applied the same entries hold the same state.
//!
//! # The problem
//! Replicas apply the same log, so they hold the same state; unless one of them has a bug that the others
//! have not, or memory that changed by itself. Nothing in Raft notices: such a replica votes, acknowledges
//! and answers like any other, and its answers are wrong.
//!
//! # The model
//! A state machine keeps a hash of its state (`kv::Machine::state_hash`). Now and then the leader names
//! an entry, its last one; every member, the leader too, notes its hash right after having applied it, and
//! tells the leader.
//!
//! ```text
//!   leader  ── asks: after entry 812? ──▶ members       every replica passes 812 at its own time
//!           ◀── answers: 9f3c…, 9f3c…, 07aa… ──         what it holds then is a function of the log
//!           ── verdict: 812 is 9f3c… ──▶ the odd one: quarantined
//!           ── undecided ──▶ everyone, if no hash has a majority of the voters
//! ```
//!
//! **No false alarm.** What is committed at an index is the same everywhere and for ever, whoever leads;
//! a hash is noted right after that entry, or after a snapshot that ends with it, and nowhere else. Which
//! member applied it when, what it went through before, and which leader asked do not matter. A member
//! that has passed the entry before it was asked says nothing.
//!
//! **Cost.** Asked at most once in an election timeout, and only where there are new entries; a group in
//! which all has been compared says nothing.
//!
//! A majority of the voters decides which hash is right. Without one, as between two voters, no
//! replica is quarantined and all log an error. `quarantine` says what becomes of a wrong replica.

use std::fmt;

use sunstar_base::collections::VecMap;
use sunstar_base::{Index, NodeId, Term};
use sunstar_raft::Configuration;

use crate::planted::{PlantedBug, is_planted};

/// How often a leader repeats a question that some member has not answered, before it asks about a
/// newer entry.
const ROUNDS_MAX: u32 = 10;

/// One group's comparisons, as one replica sees them.
#[derive(Debug, Default)]
pub(crate) struct Hashes {
    /// The question that this replica is asking as leader.
    question: Option<Question>,
    /// The entry after which the hash is to be noted, until that entry is applied. A later request
    /// replaces an earlier one.
    wanted: Option<Index>,
    /// The hash noted last, and after which entry.
    noted: Option<(Index, u64)>,
    /// Members that this replica, leading, knows to hold another state than the majority.
    distrusted: Vec<NodeId>,
    /// The last entry after which all members that answered had the same hash. Only this replica's
    /// own questions advance it.
    agreed: Index,
    /// The last difference between members that this replica found, or that its leader reported.
    difference: Option<Difference>,
}

/// A leader's request for the members' hashes after one entry.
#[derive(Debug)]
struct Question {
    /// The leader's term: the question ends with it.
    term: Term,
    /// The entry after which the members note their hashes.
    index: Index,
    /// How often the leader has sent the question.
    rounds: u32,
    /// The hashes that have arrived, by member, the leader's included.
    hashes: VecMap<NodeId, u64>,
    /// Members that cannot answer because they are known to be wrong.
    quarantined: Vec<NodeId>,
    /// The judgement of the hashes that have arrived so far.
    judgement: Judgement,
}

/// The hashes of replicas whose states differ after the same entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    /// The entry after which the hashes differ.
    pub index: Index,
    /// The hash of each member, as far as it is known.
    pub hashes: VecMap<NodeId, u64>,
}

/// The result of comparing the members' hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Judgement {
    /// All known hashes are equal.
    #[default]
    Equal,
    /// A majority of the voters has one hash, and some members have another.
    Wrong {
        /// The majority's hash.
        right: u64,
        /// The members with another hash, ascending.
        members: Vec<NodeId>,
    },
    /// The hashes differ, and none has a majority of the voters.
    Undecided,
}

impl Hashes {
    /// Returns the entry that a leader asks about next, and the members that have not answered;
    /// `None` if there is nothing to compare.
    pub(crate) fn ask(
        &mut self,
        term: Term,
        last: Index,
        members: &[NodeId],
    ) -> Option<(Index, Vec<NodeId>)> {
        let is_open = |question: &Question| {
            question.term == term
                && question.rounds < ROUNDS_MAX
                && members.iter().any(|&member| !question.has_heard(member))
        };
        if !self.question.as_ref().is_some_and(is_open) {
            if !self.has_news(term, last) {
                return None;
            }
            self.question = Some(Question::new(term, last));
        }
        let question = self.question.as_mut().expect("there before, or made above");
        question.rounds += 1;
        let unheard = members.iter().copied().filter(|&member| !question.has_heard(member));
        Some((question.index, unheard.collect()))
    }

    /// Whether a leader of this term has entries that it has not asked about.
    pub(crate) fn has_news(&self, term: Term, last: Index) -> bool {
        self.question.as_ref().is_none_or(|asked| asked.term != term || asked.index < last)
    }

    /// Drops the last question, so that the members are asked again although the log has no new
    /// entry.
    pub(crate) fn forget_question(&mut self) {
        self.question = None;
    }

    /// Requests the hash after the entry `index`, and returns it if it is known already. `applied`:
    /// the last applied entry and the hash after it.
    pub(crate) fn want(&mut self, index: Index, applied: (Index, u64)) -> Option<u64> {
        if applied.0 == index {
            self.noted = Some(applied);
        }
        if let Some((_, hash)) = self.noted.filter(|noted| noted.0 == index) {
            return Some(hash);
        }
        self.wanted = (applied.0 < index).then_some(index);
        None
    }

    /// Whether the hash after `index` is wanted.
    #[inline]
    pub(crate) fn is_wanted(&self, index: Index) -> bool {
        self.wanted == Some(index)
    }

    /// Notes a hash that was wanted.
    pub(crate) fn note(&mut self, index: Index, hash: u64) {
        self.wanted = None;
        self.noted = Some((index, hash));
    }

    /// Forgets all hashes and questions, because the replica's state was replaced.
    pub(crate) fn begin_anew(&mut self) {
        (self.wanted, self.noted, self.question) = (None, None, None);
    }

    /// The hash noted after `index`, if that is the one noted last.
    pub(crate) fn noted(&self, index: Index) -> Option<u64> {
        self.noted.filter(|noted| noted.0 == index).map(|(_, hash)| hash)
    }

    /// Records a member's hash, which is `None` for a quarantined member. Returns the judgement of
    /// all hashes if it has changed. Members that are down are not waited for.
    pub(crate) fn hear(
        &mut self,
        from: NodeId,
        index: Index,
        hash: Option<u64>,
        configuration: &Configuration,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<Judgement> {
        let question = self.question.as_mut().filter(|question| question.index == index)?;
        match hash {
            Some(hash) => _ = question.hashes.insert(from, hash),
            None if question.quarantined.contains(&from) => {}
            None => question.quarantined.push(from),
        }
        let judgement = judge(&question.hashes, configuration);
        let mut expected = configuration.members().filter(|&member| is_up(member));
        let complete = expected.all(|member| question.has_heard(member));
        if judgement == Judgement::Equal && complete {
            self.agreed = index;
        }
        if judgement == Judgement::Undecided && !complete {
            // A member that has not answered yet may still make a majority.
            return None;
        }
        self.distrusted.clone_from(&question.quarantined);
        if let Judgement::Wrong { members, .. } = &judgement {
            self.distrusted.extend(members);
        }
        if judgement == question.judgement {
            return None;
        }
        question.judgement = judgement.clone();
        let hashes = question.hashes.clone();
        self.difference = Some(Difference { index, hashes });
        Some(judgement)
    }

    /// Records a difference that the leader has reported.
    pub(crate) fn told(&mut self, index: Index, hashes: VecMap<NodeId, u64>) {
        self.difference = Some(Difference { index, hashes });
    }

    /// Whether `member` is known to hold another state than the majority.
    pub(super) fn distrusts(&self, member: NodeId) -> bool {
        self.distrusted.contains(&member)
    }

    /// The last difference between members that is known here.
    pub(crate) fn difference(&self) -> Option<&Difference> {
        self.difference.as_ref()
    }

    /// The last entry after which this replica, as leader, found all hashes equal.
    pub(super) fn agreed(&self) -> Index {
        self.agreed
    }
}

/// Lists each member with its hash, for the log.
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (node, hash)) in self.hashes.iter().enumerate() {
            let separator = if position == 0 { "" } else { ", " };
            write!(f, "{separator}{node} {hash:016x}")?;
        }
        Ok(())
    }
}

impl Question {
    fn new(term: Term, index: Index) -> Self {
        Self {
            term,
            index,
            rounds: 0,
            hashes: VecMap::new(),
            quarantined: Vec::new(),
            judgement: Judgement::default(),
        }
    }

    fn has_heard(&self, member: NodeId) -> bool {
        self.hashes.contains_key(&member) || self.quarantined.contains(&member)
    }
}

/// Compares the hashes of a group's members. Only voters count towards a majority.
fn judge(hashes: &VecMap<NodeId, u64>, configuration: &Configuration) -> Judgement {
    let mut support: VecMap<u64, usize> = VecMap::new();
    for (node, &hash) in hashes {
        *support.entry(hash).or_default() += usize::from(configuration.is_voter(*node));
    }
    if support.len() < 2 || is_planted(PlantedBug::StatesNotCompared) {
        return Judgement::Equal;
    }
    let voters = configuration.members().filter(|&node| configuration.is_voter(node)).count();
    match support.into_iter().find(|(_, count)| count * 2 > voters) {
        Some((right, _)) => {
            let wrong = hashes.iter().filter(|(_, hash)| **hash != right);
            Judgement::Wrong { right, members: wrong.map(|(node, _)| *node).collect() }
        }
        None => Judgement::Undecided,
    }
}

#[cfg(test)]
mod tests;
