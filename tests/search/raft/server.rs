//! The Raft server's rules for resending commands, fed with a replica's output as the server feeds them.

#[path = "../../../src/raft_server/protocol/group/attempts.rs"]
mod attempts;

use sunstar_base::{Bytes, Index, NodeId, Term};
use sunstar_raft::{Entry, Outcome, SnapshotMeta};

use self::attempts::Attempts;

const LANE: u16 = 0;

/// The commands that were submitted on one server, since its start.
#[derive(Clone, Debug)]
pub(super) struct Submissions {
    node: NodeId,
    /// The payload of each attempt.
    attempts: Attempts<Bytes>,
    /// The commands that are to be sent again.
    unsent: Vec<Bytes>,
    committed_term: Term,
}

impl Submissions {
    pub(super) const fn new(node: NodeId, committed_term: Term) -> Self {
        Self { node, attempts: Attempts::new(), unsent: Vec::new(), committed_term }
    }

    pub(super) fn take_unsent(&mut self) -> Option<Bytes> {
        self.unsent.pop()
    }

    /// Returns the number and the payload of a new attempt.
    pub(super) fn begin(&mut self, command: &[u8], term: Term) -> (u64, Bytes) {
        let number = self.attempts.next_number();
        let payload = Bytes::copy_of(&[command, format!("#{number}").as_bytes()].concat());
        self.attempts.begin(payload.clone(), LANE, term);
        (number, payload)
    }

    pub(super) const fn install(&mut self, snapshot: &SnapshotMeta) {
        self.attempts.on_snapshot_installed();
        self.committed_term = snapshot.term;
    }

    /// Handles the results of one call of the replica. `applied` ends with `committed`.
    pub(super) fn handle(
        &mut self,
        outcomes: &[(u64, Outcome)],
        committed: &[Entry],
        applied: &[Entry],
        notes: &mut Vec<String>,
    ) {
        let node = self.node;
        for &(number, outcome) in outcomes {
            match outcome {
                Outcome::Rejected(_) => self.requeue(number),
                _ => self.attempts.mark_untracked_by_raft(number),
            }
        }
        for entry in committed {
            if entry.term > self.committed_term {
                self.committed_term = entry.term;
                for number in self.attempts.outlived_by(LANE, entry.term) {
                    notes.push(format!("{node} requeues a command"));
                    self.requeue(number);
                }
            }
            for own in self.attempts.sent.values_mut().filter(|it| it.batch == entry.payload) {
                own.index = Some(entry.index);
            }
        }
        for _ in self.attempts.sent.extract_if(.., |_, it| it.index.is_some()) {
            notes.push(format!("{node} answers a command"));
        }
        for number in self.attempts.maybe_in_snapshot(|_| Index(applied.len() as u64)) {
            self.attempts.sent.remove(&number);
            notes.push(format!("{node} gives a command up"));
        }
        for waiting in &self.unsent {
            let is_applied = applied.iter().any(|it| command_of(&it.payload) == &waiting[..]);
            assert!(
                !is_applied,
                "{node} would send {} again, which is applied",
                waiting.escape_ascii()
            );
        }
    }

    fn requeue(&mut self, number: u64) {
        let attempt = self.attempts.sent.remove(&number);
        self.unsent.extend(attempt.map(|it| Bytes::copy_of(command_of(&it.batch))));
    }
}

/// Returns a payload without the number of its attempt.
pub(super) fn command_of(payload: &[u8]) -> &[u8] {
    payload.split(|&it| it == b'#').next().unwrap_or_default()
}
