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

use crate::dating::Terms;
use crate::encoding::{take_argument, take_slot, take_word};
use crate::guests::SERVE;
use crate::locks::{LOCKS, Verb};
use crate::reads::READS;
use crate::step::{CROSS, EACH, GROUPED, RUNS, Step};
use crate::transaction::Transaction;

/// The arguments of a call, the name first.
pub type Words<'a> = &'a [&'a [u8]];

/// A call that is not an ordinary command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Envelope<'a> {
    /// `CROSS step …`.
    Step(StepCall<'a>),
    /// `LOCKS verb …`.
    Locks(LockCall<'a>),
    /// `RUNS firsts call…`: a call that may use the whole keyspace, after the first slots of its ranges.
    Ranges(&'a [u8], Words<'a>),
    /// `EACH call…`: the calls of several clients that share one transaction, each as an argument.
    Each(Words<'a>),
    /// `READS call…`: a call whose reply is followed by the keys that its scripts have read.
    Reads(Words<'a>),
    /// `SERVE id call…`: a blocked client's ID and its pop, which also serves the clients queued behind it.
    Serve(&'a [u8], Words<'a>),
    /// `SOURCES list call…`: the encoded list of scripts that a call needs, and the call.
    Sources(&'a [u8], Words<'a>),
    /// `UNTOUCHED call…`: a read that eviction does not count as a use of its keys.
    Untouched(Words<'a>),
    /// `ONCE key token sequence call…`: a call that runs at most once.
    Once(Words<'a>),
    /// `BLOCK step id call…`: starts, renews or ends the wait of a blocking command.
    Block {
        /// The action, such as `START` or `CANCEL`.
        step: &'a [u8],
        /// The ID of the blocked client.
        id: &'a [u8],
        /// The blocking command. For `JOIN`, the client's place in the queue precedes it.
        call: Words<'a>,
    },
}

/// A [`Step`] with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepCall<'a> {
    /// [`Step::Local`] of this call.
    Local(Words<'a>),
    /// [`Step::Peek`] of this call.
    Peek(Words<'a>),
    /// [`Step::Stamp`] of this call.
    Stamp(Words<'a>),
    /// [`Step::Age`] of this call.
    Age(Words<'a>),
    /// [`Step::Past`].
    Past {
        /// The nonces of the pipeline locks to wait for: empty on the first try, and `None` if the call is all there is.
        earlier: Option<&'a [u8]>,
        /// The read.
        call: Words<'a>,
    },
    /// [`Step::Within`].
    Within {
        /// The nonce of the pipeline's lock. `None` if it is cut short, which the group refuses.
        nonce: Option<u64>,
        /// The command.
        call: Words<'a>,
    },
    /// [`Step::Release`] of the pipeline's lock with this nonce.
    Release(u64),
    /// [`Step::Claim`] with this nonce, of these encoded keys.
    Claim(u64, &'a [u8]),
    /// [`Step::Try`] or [`Step::TryHolding`].
    Try {
        /// The transaction.
        header: Header,
        /// Whether the primary slot locks its keys if receipts are missing.
        locks_primary: bool,
        /// The receipts of the other slots, each as an argument.
        receipts: &'a [u8],
        /// The transaction's [`Keepers`](crate::Keepers), encoded. Empty unless the step is grouped.
        keepers: &'a [u8],
        /// The transaction's call.
        call: Words<'a>,
    },
    /// [`Step::Hold`] of these requests, each as an argument.
    Hold(Header, &'a [u8], Extent),
    /// [`Step::Ask`] with this body.
    Ask(Header, &'a [u8], Extent),
    /// [`Step::Prepare`] with this body.
    Prepare(Header, &'a [u8], Extent),
    /// [`Step::Commit`].
    Commit {
        /// The transaction.
        header: Header,
        /// The other slots that have writes, encoded.
        writers: &'a [u8],
        /// The calls that the primary slot runs after its writes, each as an argument.
        closing: &'a [u8],
        /// The primary slot's own body, as in `Prepare`.
        body: &'a [u8],
        /// The slots that the step locks.
        extent: Extent,
    },
    /// [`Step::Run`].
    Run(Transaction),
    /// [`Step::Drop`].
    Drop(Transaction),
    /// [`Step::Resolve`].
    Resolve(Transaction),
    /// [`Step::Forget`].
    Forget(Transaction),
    /// The arguments do not suit this step, or no step has the name.
    Malformed(Option<Step>),
}

/// The argument by which a step names its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The attempt that the step belongs to.
    pub transaction: Transaction,
    /// The ticket and the date. Coordinators before cluster version 5 send none.
    pub terms: Option<Terms>,
    /// The step follows [`GROUPED`].
    pub is_grouped: bool,
}

/// The slots that a step is about, from the one that it is sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Only that slot.
    Slot,
    /// The range up to this slot.
    Range(Slot),
    /// A range whose end is no slot. `COMMIT` checks its fence first, so this is not yet a malformed step.
    Malformed,
}

/// A [`Verb`] with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockCall<'a> {
    /// [`Verb::Queue`] with this ticket, for these encoded keys.
    Queue(u64, &'a [u8]),
    /// [`Verb::Await`] with this ticket, for these encoded keys.
    Await(u64, &'a [u8]),
    /// [`Verb::Leave`] with this ticket.
    Leave(u64),
    /// [`Verb::Take`].
    Take {
        /// Names the lock.
        nonce: u64,
        /// Names the place in the queue that the pipelines may have.
        ticket: u64,
        /// The keys to lock, encoded.
        keys: &'a [u8],
        /// The keys among `keys` that several commands use.
        recurring: &'a [u8],
    },
    /// [`Verb::Watch`] for a blocking command.
    Watch {
        /// Names the watcher.
        id: &'a [u8],
        /// When the client began to wait.
        since: u64,
        /// The milliseconds until the client's timeout.
        left_ms: u64,
        /// The command, on those of its keys that are in this group.
        command: Words<'a>,
    },
    /// [`Verb::Watch`] for the record of a `ONCE`, which another copy of the command may settle.
    WatchOnce {
        /// Names the watcher.
        id: &'a [u8],
        /// The milliseconds until the client's timeout.
        left_ms: u64,
        /// The token of the `ONCE`.
        token: &'a [u8],
        /// The sequence of the `ONCE`, in decimal.
        sequence: &'a [u8],
    },
    /// [`Verb::Unwatch`] of the watcher with this ID.
    Unwatch(&'a [u8]),
    /// The arguments do not suit this verb, or no verb has the name.
    Malformed(Option<Verb>),
}

impl<'a> Envelope<'a> {
    /// Decodes a call. `None` for an ordinary command, which costs only a look at its name.
    #[inline]
    pub fn read(args: Words<'a>) -> Option<Self> {
        Some(match args {
            [CROSS, rest @ ..] => Self::Step(StepCall::read(rest)),
            [LOCKS, rest @ ..] => Self::Locks(LockCall::read(rest)),
            [RUNS, firsts, call @ ..] if !call.is_empty() => Self::Ranges(firsts, call),
            [EACH, calls @ ..] => Self::Each(calls),
            [READS, call @ ..] if !call.is_empty() => Self::Reads(call),
            [SERVE, id, call @ ..] => Self::Serve(id, call),
            [SOURCES, list, call @ ..] => Self::Sources(list, call),
            [UNTOUCHED, call @ ..] if !call.is_empty() => Self::Untouched(call),
            [b"ONCE", _, _, _, call @ ..] => Self::Once(call),
            [b"BLOCK", step, id, call @ ..] => Self::Block { step, id, call },
            _ => return None,
        })
    }

    /// The client's call, if the envelope only says how to run it.
    pub const fn wrapped_call(&self) -> Option<Words<'a>> {
        use StepCall::{Age, Local, Peek, Within};
        match *self {
            Self::Ranges(_, call)
            | Self::Reads(call)
            | Self::Once(call)
            | Self::Step(Local(call) | Peek(call) | Age(call) | Within { call, .. }) => Some(call),
            _ => None,
        }
    }
}

impl<'a> StepCall<'a> {
    /// Decodes the arguments after `CROSS`.
    fn read(args: Words<'a>) -> Self {
        let Some(step) = args.first().and_then(|name| Step::named(name)) else {
            return Self::read_grouped(args).unwrap_or(Self::Malformed(None));
        };
        Self::read_step(step, &args[1..]).unwrap_or(Self::Malformed(Some(step)))
    }

    fn read_grouped(args: Words<'a>) -> Option<Self> {
        let [GROUPED, name, header, rest @ ..] = args else { return None };
        let (step, header) =
            (Step::named(name)?, Header { is_grouped: true, ..Header::read(header)? });
        match (step, rest) {
            (Step::Try | Step::TryHolding, [receipts, keepers, call @ ..]) if !call.is_empty() => {
                let locks_primary = step == Step::TryHolding;
                Some(Self::Try { header, locks_primary, receipts, keepers, call })
            }
            (Step::Hold | Step::Prepare, [_]) | (Step::Commit, [_, _, _]) => {
                Self::read_transaction_step(step, header, rest)
            }
            _ => None,
        }
    }

    /// How the step names its transaction, if it may lock keys for one.
    pub const fn header(&self) -> Option<&Header> {
        match self {
            Self::Try { header, .. }
            | Self::Hold(header, ..)
            | Self::Prepare(header, ..)
            | Self::Commit { header, .. } => Some(header),
            _ => None,
        }
    }

    fn read_step(step: Step, args: Words<'a>) -> Option<Self> {
        let (&first, rest) = args.split_first()?;
        Some(match (step, rest) {
            (Step::Local, _) => Self::Local(args),
            (Step::Peek, _) => Self::Peek(args),
            (Step::Stamp, _) => Self::Stamp(args),
            (Step::Age, _) => Self::Age(args),
            (Step::Past, []) => Self::Past { earlier: None, call: args },
            (Step::Past, call) => Self::Past { earlier: Some(first), call },
            (Step::Within, call @ [_, ..]) => Self::Within { nonce: number(first), call },
            (Step::Release, []) => Self::Release(number(first)?),
            (Step::Claim, [keys]) => Self::Claim(number(first)?, keys),
            _ => Self::read_transaction_step(step, Header::read(first)?, rest)?,
        })
    }

    fn read_transaction_step(step: Step, header: Header, args: Words<'a>) -> Option<Self> {
        Some(match (step, args) {
            (Step::Try | Step::TryHolding, [receipts, call @ ..]) if !call.is_empty() => {
                let locks_primary = step == Step::TryHolding;
                Self::Try { header, locks_primary, receipts, keepers: &[], call }
            }
            (Step::Hold, [requests, last @ ..]) if last.len() <= 1 => {
                Self::Hold(header, requests, Extent::read(last))
            }
            (Step::Ask, [body, last @ ..]) => Self::Ask(header, body, Extent::read(last)),
            (Step::Prepare, [body, last @ ..]) => Self::Prepare(header, body, Extent::read(last)),
            (Step::Commit, [writers, closing, body, last @ ..]) => {
                Self::Commit { header, writers, closing, body, extent: Extent::read(last) }
            }
            (Step::Run, []) => Self::Run(header.transaction),
            (Step::Drop, []) => Self::Drop(header.transaction),
            (Step::Resolve, []) => Self::Resolve(header.transaction),
            (Step::Forget, []) => Self::Forget(header.transaction),
            _ => return None,
        })
    }
}

impl Header {
    fn read(mut bytes: &[u8]) -> Option<Self> {
        let transaction = Transaction::take(&mut bytes)?;
        Some(Self { transaction, terms: Terms::take(&mut bytes), is_grouped: false })
    }
}

impl Extent {
    fn read(args: Words<'_>) -> Self {
        match *args {
            [] => Self::Slot,
            [mut last, ..] => take_slot(&mut last).map_or(Self::Malformed, Self::Range),
        }
    }
}

impl<'a> LockCall<'a> {
    /// Decodes the arguments after `LOCKS`.
    fn read(args: Words<'a>) -> Self {
        let verb = args.first().and_then(|name| Verb::named(name));
        verb.and_then(|verb| Self::read_verb(verb, &args[1..])).unwrap_or(Self::Malformed(verb))
    }

    fn read_verb(verb: Verb, args: Words<'a>) -> Option<Self> {
        Some(match (verb, args) {
            (Verb::Queue, [ticket, keys]) => Self::Queue(number(ticket)?, keys),
            (Verb::Await, [ticket, keys]) => Self::Await(number(ticket)?, keys),
            (Verb::Leave, [ticket]) => Self::Leave(number(ticket)?),
            (Verb::Take, [nonce, ticket, keys, recurring]) => {
                Self::Take { nonce: number(nonce)?, ticket: number(ticket)?, keys, recurring }
            }
            (Verb::Watch, [id, _, left_ms, b"ONCE", token, sequence]) => {
                Self::WatchOnce { id, left_ms: number(left_ms)?, token, sequence }
            }
            (Verb::Watch, [id, since, left_ms, command @ ..]) if !command.is_empty() => {
                Self::Watch { id, since: number(since)?, left_ms: number(left_ms)?, command }
            }
            (Verb::Unwatch, [id]) => Self::Unwatch(id),
            _ => return None,
        })
    }
}

/// The step and the transaction that encoded bytes begin with, whatever follows them. It is for callers that have not split
/// the call into its arguments.
pub fn transaction_step(call: &[u8]) -> Option<(Step, Transaction)> {
    let (step, mut rest) = Step::split(call)?;
    Some((step, Transaction::take(&mut take_argument(&mut rest)?)?))
}

/// The nonce and the call within an encoded `IN`, for a caller that has not split it into its arguments.
#[inline]
pub fn split_within(call: &[u8]) -> Option<(u64, &[u8])> {
    let (nonce, rest) =
        call.strip_prefix(b"\x05\0\0\0CROSS\x02\0\0\0IN\x08\0\0\0")?.split_first_chunk()?;
    Some((u64::from_le_bytes(*nonce), rest))
}

/// The call within an encoded `AGE`.
#[inline]
pub fn split_aged(call: &[u8]) -> Option<&[u8]> {
    call.strip_prefix(b"\x05\0\0\0CROSS\x03\0\0\0AGE")
}

/// The call within an encoded `LOCAL`.
#[inline]
pub fn split_local(call: &[u8]) -> Option<&[u8]> {
    call.strip_prefix(b"\x05\0\0\0CROSS\x05\0\0\0LOCAL")
}

/// Whether an encoded call is a read that [needs no proof](Terms::is_provisional) that its replica is up to date.
pub fn is_provisional_read(call: &[u8]) -> bool {
    let Some((Step::Ask, mut rest)) = Step::split(call) else { return false };
    let terms = take_argument(&mut rest).and_then(Header::read).and_then(|it| it.terms);
    terms.is_some_and(|it| it.is_provisional)
}

/// The ID that a call of `BLOCK` or `LOCKS` gives its waiting client, whatever the call asks for.
pub const fn waiter_id<'a>(args: &[&'a [u8]]) -> Option<&'a [u8]> {
    if let [b"BLOCK" | LOCKS, _, id, ..] = *args { Some(id) } else { None }
}

/// Returns the call inside a `ONCE` envelope, or `args` if there is no such envelope.
pub fn without_once(args: Words<'_>) -> Words<'_> {
    if let Some(Envelope::Once(call)) = Envelope::read(args) { call } else { args }
}

fn number(mut argument: &[u8]) -> Option<u64> {
    take_word(&mut argument)
}
