//! `MULTI`, `EXEC`, `DISCARD`.
//!
//! What a client queues stays here until `EXEC`. Then it is one call, and so one entry of one group's log, which
//! has the *signs* (version tokens) of the watched keys with it: whether they changed is decided where the entry is applied.
//! Keys of several slots take the routes that the planner chooses.
//!
//! ```text
//! WATCH ──▶ signs ─────────────┐
//! MULTI … queued calls ────────┴─EXEC─▶ one call: signs, calls ──▶ all replies, or null
//! ```
//!
//! Commands without keys cannot be part of that call: they are executed here, one after another, each answered in
//! its place (`Exec`). Those queued before the first one with a key come before the call, all others behind it. If
//! keys are watched or a message is published, the call comes first of all: it decides whether anything happens.
//!
//! ```text
//! EXEC ─▶ *4  PING  ─call─▶ SET, GET  DBSIZE
//! ```

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_commands::{Command, Flags, Id};

use super::outline::Traits;
use super::route::Plan;
use super::sources::Source;
use super::watch::{Watched, Watchlist};
use super::work::Work;
use crate::protocol::{Args, Failure, Rope};

/// A connection's state of `WATCH`, `MULTI` and `EXEC`.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    pub(crate) watched: Watchlist,
    /// The commands that were queued since `MULTI`.
    pub(crate) queued: Option<Box<Transaction>>,
    /// The rest of a transaction that is being executed and answered piece by piece.
    pub(crate) exec: Option<Box<Exec>>,
    /// The current command comes from the transaction that `EXEC` is executing.
    pub(crate) is_in_exec: bool,
}

/// What a client has queued since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The queued commands that groups execute.
    pub(crate) work: Work,
    /// The current database, after the `SELECT`s that are queued so far.
    pub(crate) database: u8,
    /// The number of queued commands, with or without keys.
    pub(crate) count: usize,
    /// The commands without keys, each with its position in the transaction.
    pub(crate) plain: VecDeque<(usize, Vec<u8>)>,
    /// The commands in `work` that only read the whole keyspace, such as `DBSIZE`, in the same form as `plain`.
    pub(crate) keyspace_reads: Vec<(usize, Vec<u8>)>,
    /// The size in bytes of `plain` and `keyspace_reads` together.
    pub(crate) plain_bytes: usize,
    /// The size in bytes of the queued long commands, whose buffers already count against the budget.
    pub(crate) shared_bytes: usize,
    /// The commands that groups execute, for statistics.
    pub(crate) called: Vec<Id>,
    /// A queued command may write.
    pub(crate) writes: bool,
    /// A queued command publishes a message, which must follow the writes and depends on their success.
    pub(crate) publishes: bool,
    /// A command was rejected while it was queued, so `EXEC` will answer `EXECABORT`.
    pub(crate) is_spoiled: bool,
}

impl Transaction {
    /// How many commands are queued.
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    /// The arguments of each queued command that has keys.
    pub(crate) fn calls(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        let calls = &self.work.calls;
        let arguments = move |call| calls.arguments(call).map(|place| calls.get(place)).collect();
        calls.arguments(0..calls.len()).map(arguments)
    }

    /// The bytes of memory that the queued commands take.
    pub(crate) fn held(&self) -> usize {
        self.work.calls.len() + self.work.sources.bytes() + self.plain_bytes
    }

    /// Whether the transaction may write or publish.
    pub(crate) const fn writes(&self) -> bool {
        self.writes || self.publishes
    }

    /// Marks the transaction as aborted, and frees its queued commands.
    pub(crate) fn spoil(&mut self) {
        *self = Self { count: self.count, is_spoiled: true, ..Self::default() };
    }

    /// Adds the source of the script whose call is added next.
    pub(crate) fn add_source(&mut self, source: Rc<Source>) {
        self.work.sources.add(self.work.key_counts.len(), source);
    }

    /// Adds the call that is `head` and `args`, for the command `called` with all its arguments.
    pub(crate) fn add_call(
        &mut self,
        called: &'static Command,
        all: Args<'_>,
        head: &[u8],
        args: Args<'_>,
        slots: impl Iterator<Item = Slot>,
    ) {
        self.called.push(called.id);
        let before = self.work.slots.len();
        self.work.slots.extend(slots);
        self.work.key_counts.push(self.work.slots.len() - before);
        self.work.traits |= Traits::across(called, all, &self.work.slots[before..])
            | Traits::ANY_KEYS.when(called.runs_script())
            | Traits::of(called, all) & Traits::ANY_KEYS
            | Traits::KEYSPACE.when(called.has(Flags::KEYSPACE));
        self.work.calls.push_length(head.len() + args.size());
        self.work.calls.end().extend_from_slice(head);
        args.append_to(&mut self.work.calls);
        self.shared_bytes += if args.is_long() { args.size() } else { 0 };
    }

    /// Completes the work for `EXEC`, which may have to wait and then calls this again. Calls without any key go to `any_slot`.
    pub(crate) fn seal(&mut self, watched: &[Watched], any_slot: impl FnOnce() -> Slot) {
        self.detach_keyspace_reads();
        let work = &mut self.work;
        work.slots.truncate(work.key_counts.iter().sum());
        work.slots.extend(watched.iter().map(|it| Slot::of_key(&it.key)));
        work.watched = watched.to_vec();
        work.traits |= Traits::TRANSACTION | Traits::DIRECT.when(!self.plain.is_empty());
        if work.slots.is_empty() && !work.calls.is_empty() {
            work.traits |= Traits::KEYLESS;
            work.slots.push(any_slot());
        }
    }

    /// If all calls only read the whole keyspace, turns them into commands without keys, which run one by one. The
    /// `DBSIZE` of a monitoring tool then locks no slot, and needs no disk.
    fn detach_keyspace_reads(&mut self) {
        if !self.keyspace_reads.is_empty()
            && self.keyspace_reads.len() == self.work.key_counts.len()
        {
            (self.work, self.called) = Default::default();
            self.plain.extend(self.keyspace_reads.drain(..));
            self.plain.make_contiguous().sort_by_key(|(place, _)| *place);
        }
    }

    pub(crate) fn into_exec(self, calls: ExecCall, is_in_doubt: bool) -> Exec {
        Exec { count: self.count, place: 0, plain: self.plain, calls, is_in_doubt }
    }
}

/// The rest of a transaction that is answered piece by piece, because some of its commands run at the gateway.
#[derive(Debug)]
pub(crate) struct Exec {
    /// The number of the transaction's commands; `place` is how many of them are answered.
    pub(crate) count: usize,
    pub(crate) place: usize,
    /// The remaining commands without keys, each with its position in the transaction.
    pub(crate) plain: VecDeque<(usize, Vec<u8>)>,
    /// The one call that holds the commands with keys.
    pub(crate) calls: ExecCall,
    /// The head of the reply is not sent yet, because the call may still abort the transaction.
    pub(crate) is_in_doubt: bool,
}

/// The state of the one call that holds a transaction's commands with keys.
#[derive(Debug)]
pub(crate) enum ExecCall {
    /// The call is yet to be sent.
    Due(&'static Command, Plan, Box<Work>),
    /// The call is in flight.
    Awaited,
    /// The call has succeeded, and these replies are not sent to the client yet.
    Answered(std::vec::IntoIter<Rope>),
    /// The call has failed, and each of its commands is answered with this error.
    Failed(Failure),
}
