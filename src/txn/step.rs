//! The calls that a coordinator sends. Logs store them, so their names and bytes never change.

use sunstar_base::call::push_argument;
use sunstar_base::sources;

use crate::dating::StepParams;
use crate::encoding::take_argument;
use crate::locks::LOCKS_COMMAND;
use crate::transaction::Transaction;

/// The command name of every cross-group transaction step.
pub const CROSS: &[u8] = b"CROSS";

/// The prefix of a call that may use the whole keyspace. The next argument lists each locked range's first slot.
pub const RUNS: &[u8] = b"RUNS";

/// The prefix of a list of calls, one per argument, that share a transaction. Their replies form an array.
pub const EACH: &[u8] = b"EACH";

/// The prefix of a step that covers all of a transaction's slots in one group.
pub const GROUPED: &[u8] = b"GROUPED";

/// The wire name of [`Step::Within`], which executes a call under a pipeline's lock.
pub const WITHIN: &[u8] = b"IN";

/// The most keys that a pipeline may lock with one `CLAIM`, the lock request of cluster version 4.
pub const CLAIMED_MAX: usize = 4_096;

/// The length-prefixed name of `CROSS`, the internal command that carries every transaction step.
const CROSS_PREFIX: &[u8] = b"\x05\0\0\0CROSS";

/// A request from a transaction coordinator to a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Executes the wrapped command without two-phase commit, if this group has all its keys and none is locked.
    Local,
    /// Runs a read, and returns its reply with a combined version of its keys, by which later changes are detected.
    Peek,
    /// Returns only the combined version of a read's keys, as `Peek` would, without the read's reply.
    Stamp,
    /// Executes the transaction at its primary slot, if attached prepare results hold all it needs from other slots.
    Try,
    /// Like `Try`, but also locks the primary slot's keys if other slots still have to be prepared.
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
    /// Retries a multi-slot read once pipelines have released the locks that blocked its first attempt.
    Past,
    /// Reads for a trial run at the gateway: describes keys, and executes commands on scratch copies of them.
    Ask,
    /// Locks the keys of a trial run at the gateway, and reports whether they changed after the run read them.
    Prepare,
    /// Like `Prepare` at the primary slot, but executes the writes and so decides the transaction.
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
        call.extend_from_slice(CROSS_PREFIX);
        push_argument(&mut call, STEP_NAMES[self as usize].1);
        call
    }

    /// Encodes the start of a request to a slot: the command and step names, then `transaction`.
    pub fn of(self, transaction: &Transaction) -> Vec<u8> {
        let mut call = self.head();
        push_argument(&mut call, &transaction.to_bytes());
        call
    }

    /// Encodes a request to a slot up to its payload: the command and step names, `transaction` and `params`.
    pub fn on_terms(self, transaction: &Transaction, params: &StepParams) -> Vec<u8> {
        append_header(self.head(), transaction, params)
    }

    /// Encodes the start of this step's per-group call: `CROSS`, [`GROUPED`] and the step's name.
    pub fn grouped_head(self) -> Vec<u8> {
        let mut call = Vec::with_capacity(256);
        call.extend_from_slice(CROSS_PREFIX);
        push_argument(&mut call, GROUPED);
        push_argument(&mut call, STEP_NAMES[self as usize].1);
        call
    }

    /// Encodes a request header like [`Self::on_terms`], but for all of the transaction's slots in one group.
    pub fn grouped(self, transaction: &Transaction, params: &StepParams) -> Vec<u8> {
        append_header(self.grouped_head(), transaction, params)
    }

    /// Encodes the name of this request, followed by the ID (`nonce`) of the pipeline lock that it concerns.
    pub fn of_claim(self, nonce: u64) -> Vec<u8> {
        let mut call = self.head();
        push_argument(&mut call, &nonce.to_le_bytes());
        call
    }

    /// Returns whether a call may overtake commands that wait for a lock in its slot, as lock-releasing steps must.
    pub fn passes_holds(call: &[u8]) -> bool {
        let call = sources::split(call).map_or(call, |(_, rest)| rest);
        if take_argument(&mut &*call) == Some(LOCKS_COMMAND) {
            return true;
        }
        Self::split(call).is_some_and(|(step, _)| {
            !matches!(step, Self::Local | Self::Peek | Self::Stamp | Self::Age | Self::Past)
        })
    }

    /// Splits a coordinator's encoded request into its step type and the bytes after the step's name.
    pub(crate) fn split(call: &[u8]) -> Option<(Self, &[u8])> {
        let mut rest = call.strip_prefix(CROSS_PREFIX)?;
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
