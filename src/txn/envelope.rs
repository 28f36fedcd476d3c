//! The calls that wrap a client's command or carry a step of a transaction, decoded in one place (`schema/across.md`).
//!
//! ```text
//! CROSS step …       a step of a transaction, a read across groups, or a command under a pipeline's lock
//! CROSS GROUPED …    a step for all of a transaction's slots in one group
//! LOCKS verb …       a call of the lock table
//! RUNS, EACH, READS  what may precede the client's call within a step
//! SERVE id …         a pop that also serves other blocked clients
//! SOURCES list …     a call with the scripts that it needs
//! UNTOUCHED …        a read that eviction does not count as a use of its keys
//! ONCE, BLOCK        a command that runs at most once, or that may wait for an element
//! ```
//!
//! Decoding borrows the arguments and allocates nothing. It checks only their shape: whether a group's cluster version knows
//! a call, and whether the call has come to the right slot, is for the state machine to say. Logs store these calls, so what
//! counts as well formed never changes. That includes ignoring the bytes after a number.

#[cfg(test)]
mod tests;

use sunstar_base::Slot;
use sunstar_base::eviction::UNTOUCHED;
use sunstar_base::sources::SOURCES;

use crate::dating::StepParams;
use crate::encoding::{take_argument, take_slot, take_word};
use crate::guests::SERVE_WAITERS_COMMAND;
use crate::locks::{LOCKS_COMMAND, LockOp};
use crate::reads::TRACK_READS_PREFIX;
use crate::step::{CROSS, EACH, GROUPED, RUNS, Step};
use crate::transaction::Transaction;

/// The arguments of a call, the name first.
pub type CallArgs<'a> = &'a [&'a [u8]];

/// An internal call that wraps or coordinates client commands, such as a transaction step or a lock request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Envelope<'a> {
    /// `CROSS step …`: a step of a cross-group transaction or read.
    TxnStep(StepCall<'a>),
    /// `LOCKS verb …`: a request to the group's lock table.
    LockRequest(LockCall<'a>),
    /// A command that may use any key, encoded as `RUNS firsts call…`. `firsts` lists where each locked slot range starts.
    WholeKeyspace(&'a [u8], CallArgs<'a>),
    /// `EACH call…`: the calls of several clients that share one transaction, each as an argument.
    MultiClientCalls(CallArgs<'a>),
    /// `READS call…`: a call whose reply is followed by the keys that its scripts have read.
    TrackReads(CallArgs<'a>),
    /// `SERVE id call…`: a blocked client's ID and its pop, which also serves the clients queued behind it.
    ServeWaiters(&'a [u8], CallArgs<'a>),
    /// `SOURCES list call…`: a command, preceded by the encoded source code of the scripts that it needs.
    ScriptSources(&'a [u8], CallArgs<'a>),
    /// `UNTOUCHED call…`: a read that eviction does not count as a use of its keys.
    NoTouch(CallArgs<'a>),
    /// `ONCE key token sequence call…`: a call that runs at most once.
    AtMostOnce(CallArgs<'a>),
    /// `BLOCK subcommand id call…`: starts, renews or ends the wait of a blocking command.
    BlockingWait {
        /// The `BLOCK` subcommand, such as `START` or `CANCEL`.
        subcommand: &'a [u8],
        /// The ID of the blocked client.
        id: &'a [u8],
        /// The blocking command. For `JOIN`, the client's place in the queue precedes it.
        call: CallArgs<'a>,
    },
}

/// A decoded request from a transaction coordinator: a [`Step`] with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepCall<'a> {
    /// [`Step::Local`]: executes the wrapped call if this group has all its keys.
    RunIfKeysInGroup(CallArgs<'a>),
    /// [`Step::Peek`]: runs the wrapped read, and also returns a combined version of its keys, to detect changes.
    ReadWithKeyVersion(CallArgs<'a>),
    /// [`Step::Stamp`]: instead of the wrapped read's reply, returns a hash of its keys' versions, to detect changes.
    ReadKeyVersion(CallArgs<'a>),
    /// [`Step::Age`]: runs the wrapped read, and also returns a log index after which its keys have not changed.
    ReadWithLastChangeIndex(CallArgs<'a>),
    /// [`Step::Past`]: a read of many slots that first waits for pipelines already running to release their locks.
    ReadAfterLockRelease {
        /// The IDs of the locks, held by client pipelines, that the read must wait for. Empty on the first try, and
        /// `None` if the argument is missing.
        awaited_pipeline_locks: Option<&'a [u8]>,
        /// The read command to run.
        call: CallArgs<'a>,
    },
    /// [`Step::Within`]: executes a command under a pipeline's lock.
    RunUnderLock {
        /// The nonce of the pipeline's lock. `None` if it is truncated, which the group rejects.
        lock_id: Option<u64>,
        /// The command to run under the lock.
        call: CallArgs<'a>,
    },
    /// [`Step::Release`]: unlocks the keys that a pipeline locked to keep its order. The number is the lock's ID.
    ReleasePipelineLock(u64),
    /// [`Step::Claim`]: locks keys to keep a client's pipeline in order. Holds the lock's ID and the encoded keys.
    AcquirePipelineLock(u64, &'a [u8]),
    /// [`Step::Try`] or [`Step::TryHolding`]: tries to execute the transaction in the slot that decides its commit.
    TryExecute {
        /// The ID and parameters of the transaction that this step belongs to.
        header: StepHeader,
        /// Whether the home slot locks its keys now, if other slots must prepare first.
        locks_home_slot_keys: bool,
        /// The other slots' responses to their prepare requests in two-phase commit, each encoded like a command argument.
        prepare_results: &'a [u8],
        /// For each group, the slot that stores the hold record for all of its slots, as encoded
        /// [`Keepers`](crate::Keepers). Empty if each slot prepares separately.
        keepers: &'a [u8],
        /// The encoded command that the transaction executes.
        call: CallArgs<'a>,
    },
    /// [`Step::Hold`]: prepares the given requests, each encoded as an argument.
    PrepareCommands(StepHeader, &'a [u8], CoveredSlots),
    /// [`Step::Ask`]: reads keys for a rehearsal at the gateway.
    ReadForRehearsal(StepHeader, &'a [u8], CoveredSlots),
    /// [`Step::Prepare`]: locks a transaction's keys, and checks that they are unchanged since the gateway read them.
    Prepare(StepHeader, &'a [u8], CoveredSlots),
    /// [`Step::Commit`]: the home slot validates and commits a transaction that ran at the gateway.
    Commit {
        /// The ID and parameters of the transaction that this step belongs to.
        header: StepHeader,
        /// The other slots that have writes, encoded.
        other_written_slots: &'a [u8],
        /// The calls that the transaction's home slot runs after its writes, each length-prefixed.
        calls_to_run_at_commit: &'a [u8],
        /// The reads to validate and the writes to apply at the home slot, encoded as for `Prepare`.
        body: &'a [u8],
        /// The slots that the step locks.
        slots_to_lock: CoveredSlots,
    },
    /// [`Step::Run`]: commits a prepared slot.
    CommitPrepared(Transaction),
    /// [`Step::Drop`]: aborts a prepared slot.
    Abort(Transaction),
    /// [`Step::Resolve`]: returns the transaction's decision, aborting it if there is none.
    ResolveDecision(Transaction),
    /// [`Step::Forget`]: removes the record of the transaction's decision.
    RemoveDecision(Transaction),
    /// The step's arguments are invalid, or (`None`) its name is unknown.
    Malformed(Option<Step>),
}

/// The header of a transaction step, which identifies the transaction and carries its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepHeader {
    /// The transaction attempt that this request belongs to.
    pub transaction: Transaction,
    /// The transaction's lock queue ticket and its proposed timestamp. `None` before cluster version 5.
    pub params: Option<StepParams>,
    /// Whether the request covers all of the transaction's slots in the group, as marked by the [`GROUPED`] prefix.
    pub covers_all_slots_in_group: bool,
}

/// The slots that a coordinator's request applies to, starting at the slot that it is sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoveredSlots {
    /// The request covers only the slot that it is sent to, not a range of slots.
    Slot,
    /// All slots from the one that receives the request up to the given slot, inclusive.
    Range(Slot),
    /// A slot range with an invalid end. Parsing accepts it, so that `COMMIT` checks its fencing token before failing.
    Malformed,
}

/// A decoded request to a group's lock table: the operation and its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockCall<'a> {
    /// [`LockOp::QueueUntilUnlocked`]: joins the queue for locked keys. Holds the queue entry's ID and the encoded keys.
    QueueUntilUnlocked(u64, &'a [u8]),
    /// [`LockOp::QueueForLock`]: joins the queue for locks. Holds the queue entry's ID and the encoded keys.
    QueueForLock(u64, &'a [u8]),
    /// [`LockOp::LeaveQueue`]: stops waiting for locks. Holds the ID of the queue entry to remove.
    LeaveQueue(u64),
    /// [`LockOp::Acquire`]: locks those keys of pipelined commands that nobody else has locked.
    Acquire {
        /// The lock's unique ID.
        lock_id: u64,
        /// The ID under which the requesting pipelines have been waiting in the lock queue, if they had to wait.
        queue_entry_id: u64,
        /// The keys to lock, encoded.
        keys: &'a [u8],
        /// The subset of `keys` that more than one of the pipelined commands uses.
        repeated_keys: &'a [u8],
    },
    /// [`LockOp::Wait`] for a blocking command: adds its client to the wait queues of its keys.
    WaitForKeys {
        /// The ID under which the blocked client is registered in the wait queues.
        id: &'a [u8],
        /// When the client began to wait.
        waiting_since: u64,
        /// The milliseconds until the client's timeout.
        remaining_ms: u64,
        /// The blocking command, restricted to its keys in this group.
        call: CallArgs<'a>,
    },
    /// Waits until an exactly-once (`ONCE`) command has a stored result, which a retry of the command may produce.
    WaitForOnceResult {
        /// The ID under which the blocked client is registered in the wait queues.
        id: &'a [u8],
        /// The milliseconds until the client's timeout.
        remaining_ms: u64,
        /// The idempotency token of the `ONCE` command.
        token: &'a [u8],
        /// The sequence number of the at-most-once (`ONCE`) command, in decimal.
        sequence: &'a [u8],
    },
    /// Removes the blocked client with this ID from its wait queues.
    CancelWait(&'a [u8]),
    /// The lock operation's arguments are invalid. Holds `None` if the operation itself is unknown.
    Malformed(Option<LockOp>),
}

impl<'a> Envelope<'a> {
    /// Decodes an internal wrapper command. Returns `None` for an ordinary command, after checking only its name.
    #[inline]
    pub fn read(args: CallArgs<'a>) -> Option<Self> {
        Some(match args {
            [CROSS, rest @ ..] => Self::TxnStep(StepCall::read(rest)),
            [LOCKS_COMMAND, rest @ ..] => Self::LockRequest(LockCall::read(rest)),
            [RUNS, firsts, call @ ..] if !call.is_empty() => Self::WholeKeyspace(firsts, call),
            [EACH, calls @ ..] => Self::MultiClientCalls(calls),
            [TRACK_READS_PREFIX, call @ ..] if !call.is_empty() => Self::TrackReads(call),
            [SERVE_WAITERS_COMMAND, id, call @ ..] => Self::ServeWaiters(id, call),
            [SOURCES, list, call @ ..] => Self::ScriptSources(list, call),
            [UNTOUCHED, call @ ..] if !call.is_empty() => Self::NoTouch(call),
            [b"ONCE", _, _, _, call @ ..] => Self::AtMostOnce(call),
            [b"BLOCK", subcommand, id, command @ ..] => {
                Self::BlockingWait { subcommand, id, call: command }
            }
            _ => return None,
        })
    }

    /// Returns the client's command inside this envelope, if the envelope is only a wrapper around one.
    pub const fn wrapped_call(&self) -> Option<CallArgs<'a>> {
        match *self {
            Self::WholeKeyspace(_, call)
            | Self::TrackReads(call)
            | Self::AtMostOnce(call)
            | Self::TxnStep(
                StepCall::RunIfKeysInGroup(call)
                | StepCall::ReadWithKeyVersion(call)
                | StepCall::ReadWithLastChangeIndex(call)
                | StepCall::RunUnderLock { call, .. },
            ) => Some(call),
            _ => None,
        }
    }
}

impl<'a> StepCall<'a> {
    /// Decodes the arguments of `CROSS`, the internal command that carries the steps of cross-group transactions.
    fn read(args: CallArgs<'a>) -> Self {
        let Some(step) = args.first().and_then(|name| Step::named(name)) else {
            return Self::read_group_step(args).unwrap_or(Self::Malformed(None));
        };
        Self::read_step_args(step, &args[1..]).unwrap_or(Self::Malformed(Some(step)))
    }

    fn read_group_step(args: CallArgs<'a>) -> Option<Self> {
        let [GROUPED, name, header, rest @ ..] = args else { return None };
        let step = Step::named(name)?;
        let header = StepHeader { covers_all_slots_in_group: true, ..StepHeader::read(header)? };
        match (step, rest) {
            (Step::Try | Step::TryHolding, _)
            | (Step::Hold | Step::Prepare, [_])
            | (Step::Commit, [_, _, _]) => Self::read_transaction_step(step, header, rest),
            _ => None,
        }
    }

    /// Returns the transaction's ID and parameters, if this is a request that may lock keys (try, prepare or commit).
    pub const fn header(&self) -> Option<&StepHeader> {
        match self {
            Self::TryExecute { header, .. }
            | Self::PrepareCommands(header, ..)
            | Self::Prepare(header, ..)
            | Self::Commit { header, .. } => Some(header),
            _ => None,
        }
    }

    fn read_step_args(step: Step, args: CallArgs<'a>) -> Option<Self> {
        let (&first, rest) = args.split_first()?;
        Some(match (step, rest) {
            (Step::Local, _) => Self::RunIfKeysInGroup(args),
            (Step::Peek, _) => Self::ReadWithKeyVersion(args),
            (Step::Stamp, _) => Self::ReadKeyVersion(args),
            (Step::Age, _) => Self::ReadWithLastChangeIndex(args),
            (Step::Past, []) => {
                Self::ReadAfterLockRelease { awaited_pipeline_locks: None, call: args }
            }
            (Step::Past, call) => {
                Self::ReadAfterLockRelease { awaited_pipeline_locks: Some(first), call }
            }
            (Step::Within, call @ [_, ..]) => Self::RunUnderLock { lock_id: to_u64(first), call },
            (Step::Release, []) => Self::ReleasePipelineLock(to_u64(first)?),
            (Step::Claim, [keys]) => Self::AcquirePipelineLock(to_u64(first)?, keys),
            _ => Self::read_transaction_step(step, StepHeader::read(first)?, rest)?,
        })
    }

    fn read_transaction_step(step: Step, header: StepHeader, args: CallArgs<'a>) -> Option<Self> {
        Some(match (step, args) {
            (Step::Try | Step::TryHolding, [prepare_results, rest @ ..]) => {
                let (keepers, call) = match (header.covers_all_slots_in_group, rest) {
                    (true, [keepers, call @ ..]) if !call.is_empty() => (*keepers, call),
                    (false, [_, ..]) => (&[][..], rest),
                    _ => return None,
                };
                let locks_home_slot_keys = step == Step::TryHolding;
                Self::TryExecute { header, locks_home_slot_keys, prepare_results, keepers, call }
            }
            (Step::Hold, [requests, last @ ..]) if last.len() <= 1 => {
                Self::PrepareCommands(header, requests, CoveredSlots::read(last))
            }
            (Step::Ask, [body, last @ ..]) => {
                Self::ReadForRehearsal(header, body, CoveredSlots::read(last))
            }
            (Step::Prepare, [body, last @ ..]) => {
                Self::Prepare(header, body, CoveredSlots::read(last))
            }
            (Step::Commit, [other_written_slots, calls_to_run_at_commit, body, last @ ..]) => {
                Self::Commit {
                    header,
                    other_written_slots,
                    calls_to_run_at_commit,
                    body,
                    slots_to_lock: CoveredSlots::read(last),
                }
            }
            (Step::Run, []) => Self::CommitPrepared(header.transaction),
            (Step::Drop, []) => Self::Abort(header.transaction),
            (Step::Resolve, []) => Self::ResolveDecision(header.transaction),
            (Step::Forget, []) => Self::RemoveDecision(header.transaction),
            _ => return None,
        })
    }
}

impl StepHeader {
    fn read(mut bytes: &[u8]) -> Option<Self> {
        let transaction = Transaction::take(&mut bytes)?;
        let params = StepParams::read(&mut bytes);
        Some(Self { transaction, params, covers_all_slots_in_group: false })
    }
}

impl CoveredSlots {
    fn read(args: CallArgs<'_>) -> Self {
        match *args {
            [] => Self::Slot,
            [mut last, ..] => take_slot(&mut last).map_or(Self::Malformed, Self::Range),
        }
    }
}

impl<'a> LockCall<'a> {
    /// Decodes the arguments of `LOCKS`, the internal command that carries requests to a group's lock table.
    fn read(args: CallArgs<'a>) -> Self {
        let verb = args.first().and_then(|name| LockOp::parse(name));
        verb.and_then(|verb| Self::read_operation(verb, &args[1..]))
            .unwrap_or(Self::Malformed(verb))
    }

    fn read_operation(verb: LockOp, args: CallArgs<'a>) -> Option<Self> {
        Some(match (verb, args) {
            (LockOp::QueueUntilUnlocked, [ticket, keys]) => {
                Self::QueueUntilUnlocked(to_u64(ticket)?, keys)
            }
            (LockOp::QueueForLock, [ticket, keys]) => Self::QueueForLock(to_u64(ticket)?, keys),
            (LockOp::LeaveQueue, [ticket]) => Self::LeaveQueue(to_u64(ticket)?),
            (LockOp::Acquire, [lock_id, ticket, keys, repeated_keys]) => {
                let (lock_id, queue_entry_id) = (to_u64(lock_id)?, to_u64(ticket)?);
                Self::Acquire { lock_id, queue_entry_id, keys, repeated_keys }
            }
            (LockOp::Wait, [id, _, left_ms, b"ONCE", token, sequence]) => {
                Self::WaitForOnceResult { id, remaining_ms: to_u64(left_ms)?, token, sequence }
            }
            (LockOp::Wait, [id, since, left_ms, call @ ..]) if !call.is_empty() => {
                let (waiting_since, remaining_ms) = (to_u64(since)?, to_u64(left_ms)?);
                Self::WaitForKeys { id, waiting_since, remaining_ms, call }
            }
            (LockOp::CancelWait, [id]) => Self::CancelWait(id),
            _ => return None,
        })
    }
}

/// Parses only the request type and transaction ID of a coordinator's request, without splitting its arguments.
pub fn peek_step_and_transaction(call: &[u8]) -> Option<(Step, Transaction)> {
    let (step, mut rest) = Step::parse_step_prefix(call)?;
    Some((step, Transaction::take(&mut take_argument(&mut rest)?)?))
}

/// Splits a `CROSS IN` request, which runs a command under a pipeline's lock, into the lock's ID and the command.
#[inline]
pub fn split_locked_call(call: &[u8]) -> Option<(u64, &[u8])> {
    let (nonce, rest) =
        call.strip_prefix(b"\x05\0\0\0CROSS\x02\0\0\0IN\x08\0\0\0")?.split_first_chunk()?;
    Some((u64::from_le_bytes(*nonce), rest))
}

/// Strips the `CROSS AGE` prefix, with which a read also asks at which log index its keys may last have changed.
#[inline]
pub fn strip_cross_age_prefix(call: &[u8]) -> Option<&[u8]> {
    call.strip_prefix(b"\x05\0\0\0CROSS\x03\0\0\0AGE")
}

/// Returns the command inside a `CROSS LOCAL` request, which runs it only if one group has all its keys.
#[inline]
pub fn strip_cross_local_prefix(call: &[u8]) -> Option<&[u8]> {
    call.strip_prefix(b"\x05\0\0\0CROSS\x05\0\0\0LOCAL")
}

/// Whether an encoded call is a read that [needs no proof](StepParams::allows_stale_read) that its replica is up to date.
pub fn allows_stale_read(call: &[u8]) -> bool {
    let Some((Step::Ask, mut rest)) = Step::parse_step_prefix(call) else { return false };
    let params = take_argument(&mut rest).and_then(StepHeader::read).and_then(|it| it.params);
    params.is_some_and(|it| it.allows_stale_read)
}

/// Returns the waiting client's ID from an internal blocking (`BLOCK`) or lock table (`LOCKS`) command.
pub const fn waiter_id<'a>(args: &[&'a [u8]]) -> Option<&'a [u8]> {
    if let [b"BLOCK" | LOCKS_COMMAND, _, id, ..] = *args { Some(id) } else { None }
}

/// Strips the at-most-once (`ONCE`) wrapper from a command's arguments, if they have one.
pub fn strip_at_most_once_envelope(args: CallArgs<'_>) -> CallArgs<'_> {
    if let Some(Envelope::AtMostOnce(call)) = Envelope::read(args) { call } else { args }
}

fn to_u64(mut argument: &[u8]) -> Option<u64> {
    take_word(&mut argument)
}
