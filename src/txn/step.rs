//! The calls that a coordinator sends. Logs store them, so their names and bytes never change.

use sunstar_base::call::push_argument;
use sunstar_base::sources;

use crate::dating::StepParams;
use crate::encoding::take_argument;
use crate::locks::LOCKS_COMMAND;
use crate::transaction::Transaction;

/// The command name of every cross-group transaction step.
pub const CROSS: &[u8] = b"CROSS";

/// The wrapper for a command that may use any key. Its first argument lists where each locked slot range starts.
pub const RUNS: &[u8] = b"RUNS";

/// The prefix that runs several commands, one per argument, in one transaction. Their replies form an array.
pub const EACH: &[u8] = b"EACH";

/// The prefix of a step that covers all of a transaction's slots in one group.
pub const GROUPED: &[u8] = b"GROUPED";

/// The wire name of [`Step::Within`], which runs a pipelined command on keys that its pipeline has already locked.
pub const WITHIN: &[u8] = b"IN";

/// The most keys that a pipeline may lock with one `CLAIM`, the lock request of cluster version 4.
pub const CLAIMED_MAX: usize = 4_096;

/// The length-prefixed name of `CROSS`, the internal command that carries every transaction step.
const ENCODED_CROSS_PREFIX: &[u8] = b"\x05\0\0\0CROSS";

/// A request from a transaction coordinator to a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Executes the wrapped command without two-phase commit, if this group has all its keys and none is locked.
    Local,
    /// Runs a read, and returns its reply with a combined version of its keys, by which later changes are detected.
    Peek,
    /// Returns one combined version of a read's keys, but no data, to check whether they changed since a `Peek`.
    Stamp,
    /// Runs the transaction in the slot that decides its commit. Succeeds only if the request carries every reply that
    /// the transaction needs from other slots.
    Try,
    /// Like `Try`, but if other slots must be prepared first, the home slot locks its own keys meanwhile.
    TryHolding,
    /// Prepare: locks the keys of some requests in a slot, and returns the replies that they will get.
    Hold,
    /// Commit: executes a prepared slot's requests, and releases its locks.
    Run,
    /// Abort: releases a prepared slot's locks.
    Drop,
    /// Returns the transaction's decision, and aborts the transaction if there is none.
    Resolve,
    /// Removes the record of the transaction's commit decision.
    Forget,
    /// Locks whole slots for pipelined commands, skipping keys that are already locked. Only in cluster version 4.
    Claim,
    /// Executes a pipelined command on keys that its pipeline has already locked.
    Within,
    /// Releases a pipeline's lock.
    Release,
    /// Runs a read, and also returns the index of the last log entry that may have changed its keys.
    Age,
    /// Retries a multi-slot read that found keys locked by clients' pipelines, once those locks are released.
    Past,
    /// A read for a gateway that is executing a cross-group transaction before committing it. Returns the state of
    /// keys, and runs commands on temporary copies of them.
    Ask,
    /// Locks the keys that a gateway used to run a transaction tentatively, and reports whether they have changed since.
    Prepare,
    /// Sent instead of `Prepare` to the slot that decides the transaction: executes the writes, and so commits it.
    Commit,
}

const STEP_NAMES: [(Step, &[u8]); 18] = [
    (Step::Local, b"LOCAL"),
    (Step::Peek, b"PEEK"),
    (Step::Stamp, b"STAMP"),
    (Step::Try, b"TRY"),
    (Step::TryHolding, b"TRYHOLD"),
    (Step::Hold, b"HOLD"),
    (Step::Run, b"RUN"),
    (Step::Drop, b"DROP"),
    (Step::Resolve, b"RESOLVE"),
    (Step::Forget, b"FORGET"),
    (Step::Claim, b"CLAIM"),
    (Step::Within, WITHIN),
    (Step::Release, b"RELEASE"),
    (Step::Age, b"AGE"),
    (Step::Past, b"PAST"),
    (Step::Ask, b"ASK"),
    (Step::Prepare, b"PREPARE"),
    (Step::Commit, b"COMMIT"),
];

impl Step {
    /// Looks up a step by its wire name.
    pub fn named(name: &[u8]) -> Option<Self> {
        STEP_NAMES.iter().find(|(_, step_name)| *step_name == name).map(|&(step, _)| step)
    }

    /// Encodes the start of a request to a slot: the internal command name `CROSS` and this step's name.
    pub fn head(self) -> Vec<u8> {
        let mut call = Vec::with_capacity(160);
        call.extend_from_slice(ENCODED_CROSS_PREFIX);
        push_argument(&mut call, STEP_NAMES[self as usize].1);
        call
    }

    /// Encodes the start of a request to a slot: the command and step names, then `transaction`.
    pub fn of(self, transaction: &Transaction) -> Vec<u8> {
        let mut call = self.head();
        push_argument(&mut call, &transaction.to_bytes());
        call
    }

    /// Encodes the header of this step's request: `CROSS`, the step's name, `transaction` and `params`.
    pub fn on_terms(self, transaction: &Transaction, params: &StepParams) -> Vec<u8> {
        append_header(self.head(), transaction, params)
    }

    /// Encodes the prefix of a request that runs this step on a whole group: `CROSS`, [`GROUPED`], the step's name.
    pub fn grouped_head(self) -> Vec<u8> {
        let mut call = Vec::with_capacity(256);
        call.extend_from_slice(ENCODED_CROSS_PREFIX);
        push_argument(&mut call, GROUPED);
        push_argument(&mut call, STEP_NAMES[self as usize].1);
        call
    }

    /// Like [`Self::on_terms`], but the encoded request header addresses a whole group instead of a single slot.
    pub fn grouped(self, transaction: &Transaction, params: &StepParams) -> Vec<u8> {
        append_header(self.grouped_head(), transaction, params)
    }

    /// Encodes the name of this request, followed by the ID (`nonce`) of the pipeline lock that it concerns.
    pub fn of_claim(self, nonce: u64) -> Vec<u8> {
        let mut call = self.head();
        push_argument(&mut call, &nonce.to_le_bytes());
        call
    }

    /// Returns whether a request may overtake commands that wait for a lock. One that releases locks has to.
    pub fn passes_holds(call: &[u8]) -> bool {
        let call = sources::split(call).map_or(call, |(_, rest)| rest);
        if take_argument(&mut &*call) == Some(LOCKS_COMMAND) {
            return true;
        }
        Self::parse_step_prefix(call).is_some_and(|(step, _)| {
            !matches!(step, Self::Local | Self::Peek | Self::Stamp | Self::Age | Self::Past)
        })
    }

    /// Splits a coordinator's encoded request into its step type and the bytes after the step's name.
    pub(crate) fn parse_step_prefix(call: &[u8]) -> Option<(Self, &[u8])> {
        let mut rest = call.strip_prefix(ENCODED_CROSS_PREFIX)?;
        let first = take_argument(&mut rest)?;
        let name = if first == GROUPED { take_argument(&mut rest)? } else { first };
        Some((Self::named(name)?, rest))
    }
}

/// Appends the header argument, which encodes `transaction` and `params`.
fn append_header(mut call: Vec<u8>, transaction: &Transaction, params: &StepParams) -> Vec<u8> {
    let mut header = Vec::with_capacity(80);
    header.extend(transaction.to_bytes());
    params.write(&mut header);
    push_argument(&mut call, &header);
    call
}

#[cfg(test)]
mod tests {
    use sunstar_base::Slot;
    use sunstar_base::call::arguments_of;

    use super::*;

    const SAMPLE_SLOT: Slot = Slot::new(0x1234).expect("below the count");

    #[test]
    fn steps_round_trip() {
        let transaction =
            Transaction { since: 1, nonce: 2, home: SAMPLE_SLOT, fence: 3, lease_ms: 4, joins: 5 };
        for (step, _) in STEP_NAMES {
            let call = step.of(&transaction);
            let [_, name, mut bytes] = arguments_of(&call).unwrap()[..] else { panic!() };
            assert_eq!(Step::named(name), Some(step));
            assert_eq!(Transaction::take(&mut bytes), Some(transaction));
            let waits =
                matches!(step, Step::Local | Step::Peek | Step::Stamp | Step::Age | Step::Past);
            assert_eq!(Step::passes_holds(&call), !waits);
        }
    }
}
