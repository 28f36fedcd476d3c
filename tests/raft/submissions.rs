//! Tracks submitted commands and checks their reported outcomes.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{Index, NodeId, Term};
use sunstar_raft::{Entry, Outcome, Raft, WaitFor};

/// The submissions of all nodes, across restarts.
#[derive(Default)]
pub(crate) struct Submissions {
    /// The wait condition and payload of each pending submission, by node and context.
    waiting: BTreeMap<(NodeId, u64), (WaitFor, Vec<u8>)>,
    /// Payloads submitted, each once, and where they were committed.
    places: BTreeMap<Vec<u8>, Option<(Term, Index)>>,
    /// The payloads that were reported as rejected, and so must never commit.
    rejected: BTreeSet<Vec<u8>>,
}

impl Submissions {
    /// Records a new submission. A command needs a unique payload; a configuration change passes none.
    pub(crate) fn begins(&mut self, key: (NodeId, u64), wait_for: WaitFor, payload: Option<&[u8]>) {
        let text = payload.unwrap_or_default().to_vec();
        let begun = self.waiting.insert(key, (wait_for, text.clone()));
        assert!(begun.is_none(), "context {key:?} is taken");
        if payload.is_some() {
            let known = self.places.insert(text, None);
            assert!(known.is_none(), "{key:?}: submitted before");
        }
    }

    /// Forgets the pending submissions of a crashed node.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.waiting.retain(|key, _| key.0 != node);
    }

    /// Returns whether every submission has received its outcome.
    pub(crate) fn nobody_waits(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Records the first commit of an entry.
    pub(crate) fn committed(&mut self, entry: &Entry) {
        let Some(place) = self.places.get_mut(&entry.payload[..]) else { return };
        let before = place.replace((entry.term, entry.index));
        assert_eq!(before, None, "happened twice: {entry:?}");
        assert!(!self.rejected.contains(&entry.payload[..]), "was rejected: {entry:?}");
    }

    /// Checks that an outcome is true and is reported only once. Returns the name of its counter.
    pub(crate) fn told(
        &mut self,
        raft: &Raft,
        key: (NodeId, u64),
        outcome: Outcome,
    ) -> &'static str {
        let (wait_for, payload) = self.waiting.remove(&key).expect("submitted, and not told yet");
        let place = self.places.get(&payload).copied();
        match outcome {
            Outcome::Done { term, index } => {
                let is_there = place.is_none_or(|place| place == Some((term, index)));
                assert!(is_there, "{key:?} {place:?}");
                assert_eq!(raft.term_at(index).unwrap_or(term), term, "{key:?} {outcome:?}");
                let reached = match wait_for {
                    WaitFor::Committed => raft.commit_index(),
                    WaitFor::Applied => raft.applied_index(),
                };
                assert!(reached >= index, "{key:?} {outcome:?}, but {wait_for:?} {reached}");
                "submissions done"
            }
            Outcome::Rejected(_) => {
                assert!(place.is_none_or(|place| place.is_none()), "{key:?} {place:?}");
                self.rejected.extend(place.map(|_| payload));
                "submissions rejected"
            }
            Outcome::Unknown => "submissions unknown",
        }
    }
}
