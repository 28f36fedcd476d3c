//! Checks that replicas that applied the same entries hold the same state.
//!
//! # The problem
//! Replicas apply the same log, so they hold the same state; unless one of them has a bug that the others lack, or
//! corrupted memory. Nothing in Raft notices: such a replica votes, acknowledges and answers like any other, and its
//! answers are wrong.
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
//! **Cost.** Asked at most once in an election timeout, and only where there are new entries; an idle group sends nothing.
//!
//! A majority of the voters decides which hash is right. Without one, as between two voters, no
//! replica is quarantined and all log an error. `quarantine` says what becomes of a wrong replica.

use std::fmt;

use sunstar_base::collections::VecMap;
use sunstar_base::{Index, NodeId, Term, majority_size};
use sunstar_raft::Configuration;

/// How often a leader sends a hash request that some member has not answered, before it asks about a newer entry.
const REQUEST_SENDS_MAX: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct StateHashes {
    /// The hash request that this replica, as leader, sent last.
    last_hash_request: Option<StateHashRequest>,
    /// The unapplied index at which the state hash must be recorded. A later request replaces an earlier one.
    next_log_index_to_hash: Option<Index>,
    /// The last recorded state hash, with the index of the entry after which it was taken.
    last_index_and_hash: Option<(Index, u64)>,
    /// Members that this replica, leading, knows to hold another state than the majority.
    diverged_members: Vec<NodeId>,
    /// The last index at which all responding members had the same hash. Only this replica's own requests advance it.
    agreed_index: Index,
    /// The last difference between members that this replica found, or that its leader reported.
    last_mismatch: Option<HashMismatch>,
}

/// A leader's request for the members' hashes after one entry.
#[derive(Debug, Default)]
struct StateHashRequest {
    /// The leader's term, at whose end the request expires.
    term: Term,
    /// The entry after which the members note their hashes.
    index: Index,
    /// The number of times that the leader has sent this request.
    send_count: u32,
    /// The hashes that have arrived, by member, the leader's included.
    hashes_by_member: VecMap<NodeId, u64>,
    /// The members that have no valid hash because they are quarantined.
    quarantined_members: Vec<NodeId>,
    comparison_result: HashComparison,
}

/// The hashes of replicas whose states differ after the same entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HashMismatch {
    /// The entry after which the hashes differ.
    pub index: Index,
    /// The hash of each member, as far as it is known.
    pub hashes: VecMap<NodeId, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum HashComparison {
    #[default]
    Equal,
    /// A majority of the voters has one hash, and some members have another.
    Diverged {
        majority_hash: u64,
        /// The members with another hash, ascending.
        diverged_members: Vec<NodeId>,
    },
    NoMajority,
}

impl StateHashes {
    /// Returns the index at which the leader requests state hashes, and the members that have not answered; `None` if
    /// there is nothing to compare.
    pub(crate) fn next_request(
        &mut self,
        term: Term,
        last: Index,
        members: &[NodeId],
    ) -> Option<(Index, Vec<NodeId>)> {
        let is_open = |request: &StateHashRequest| {
            request.term == term
                && request.send_count < REQUEST_SENDS_MAX
                && members.iter().any(|&member| !request.has_answered(member))
        };
        if !self.last_hash_request.as_ref().is_some_and(is_open) {
            if !self.has_unchecked_entries(term, last) {
                return None;
            }
            self.last_hash_request =
                Some(StateHashRequest { term, index: last, ..StateHashRequest::default() });
        }
        let request = self.last_hash_request.as_mut().expect("there before, or made above");
        request.send_count += 1;
        let pending = members.iter().copied().filter(|&member| !request.has_answered(member));
        Some((request.index, pending.collect()))
    }

    /// Whether the leader of `term` has entries whose resulting state it has not compared yet.
    pub(crate) fn has_unchecked_entries(&self, term: Term, last: Index) -> bool {
        self.last_hash_request.as_ref().is_none_or(|asked| asked.term != term || asked.index < last)
    }

    /// Drops the last hash request, so that the members are asked again although the log has no new entry.
    pub(crate) fn forget_hash_request(&mut self) {
        self.last_hash_request = None;
    }

    /// Requests the state hash at entry `index`, and returns it if it is already known. `applied` is the last applied
    /// index with its state hash.
    pub(crate) fn request_hash(&mut self, index: Index, applied: (Index, u64)) -> Option<u64> {
        if applied.0 == index {
            self.last_index_and_hash = Some(applied);
        }
        if let Some(hash) = self.hash_at(index) {
            return Some(hash);
        }
        self.next_log_index_to_hash = (applied.0 < index).then_some(index);
        None
    }

    #[inline]
    pub(crate) fn needs_hash_at(&self, index: Index) -> bool {
        self.next_log_index_to_hash == Some(index)
    }

    pub(crate) fn record_own_hash(&mut self, index: Index, hash: u64) {
        self.next_log_index_to_hash = None;
        self.last_index_and_hash = Some((index, hash));
    }

    /// Forgets all hashes and hash requests, because the replica's state was replaced.
    pub(crate) fn reset(&mut self) {
        (self.next_log_index_to_hash, self.last_index_and_hash, self.last_hash_request) =
            (None, None, None);
    }

    /// Returns the last recorded hash, if it was taken after the entry `index`.
    pub(crate) fn hash_at(&self, index: Index) -> Option<u64> {
        self.last_index_and_hash.filter(|recorded| recorded.0 == index).map(|(_, hash)| hash)
    }

    /// Records a member's hash, which is `None` for a quarantined member. Returns the result of comparing all hashes if
    /// it has changed. Members that are down are not waited for.
    pub(crate) fn add_hash(
        &mut self,
        from: NodeId,
        index: Index,
        hash: Option<u64>,
        configuration: &Configuration,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Option<HashComparison> {
        let request = self.last_hash_request.as_mut().filter(|request| request.index == index)?;
        match hash {
            Some(hash) => _ = request.hashes_by_member.insert(from, hash),
            None if request.quarantined_members.contains(&from) => {}
            None => request.quarantined_members.push(from),
        }
        let comparison = compare_hashes(&request.hashes_by_member, configuration);
        let mut expected = configuration.members().filter(|&member| is_up(member));
        let complete = expected.all(|member| request.has_answered(member));
        if comparison == HashComparison::Equal && complete {
            self.agreed_index = index;
        }
        if comparison == HashComparison::NoMajority && !complete {
            // A member that has not answered yet may still make a majority.
            return None;
        }
        self.diverged_members.clone_from(&request.quarantined_members);
        if let HashComparison::Diverged { diverged_members, .. } = &comparison {
            self.diverged_members.extend(diverged_members);
        }
        if comparison == request.comparison_result {
            return None;
        }
        request.comparison_result = comparison.clone();
        let hashes = request.hashes_by_member.clone();
        self.last_mismatch = Some(HashMismatch { index, hashes });
        Some(comparison)
    }

    pub(crate) fn record_mismatch(&mut self, index: Index, hashes: VecMap<NodeId, u64>) {
        self.last_mismatch = Some(HashMismatch { index, hashes });
    }

    pub(super) fn has_diverged(&self, member: NodeId) -> bool {
        self.diverged_members.contains(&member)
    }

    pub(crate) fn last_mismatch(&self) -> Option<&HashMismatch> {
        self.last_mismatch.as_ref()
    }

    /// The last entry after which this replica, as leader, found all hashes equal.
    pub(crate) fn agreed_index(&self) -> Index {
        self.agreed_index
    }
}

/// Lists each member with its hash, for the log.
impl fmt::Display for HashMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (node, hash)) in self.hashes.iter().enumerate() {
            let separator = if position == 0 { "" } else { ", " };
            write!(f, "{separator}{node} {hash:016x}")?;
        }
        Ok(())
    }
}

impl StateHashRequest {
    fn has_answered(&self, member: NodeId) -> bool {
        self.hashes_by_member.contains_key(&member) || self.quarantined_members.contains(&member)
    }
}

/// Compares the hashes of a group's members. Only voters count towards a majority.
fn compare_hashes(hashes: &VecMap<NodeId, u64>, configuration: &Configuration) -> HashComparison {
    let mut support: VecMap<u64, usize> = VecMap::new();
    for (node, &hash) in hashes {
        *support.entry(hash).or_default() += usize::from(configuration.is_voter(*node));
    }
    if support.len() < 2 {
        return HashComparison::Equal;
    }
    let voters = configuration.members().filter(|&node| configuration.is_voter(node)).count();
    match support.into_iter().find(|(_, count)| *count >= majority_size(voters)) {
        Some((majority_hash, _)) => {
            let wrong = hashes.iter().filter(|(_, hash)| **hash != majority_hash);
            let diverged_members = wrong.map(|(node, _)| *node).collect();
            HashComparison::Diverged { majority_hash, diverged_members }
        }
        None => HashComparison::NoMajority,
    }
}

#[cfg(test)]
mod tests;
