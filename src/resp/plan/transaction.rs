//! `MULTI`, `EXEC`, `DISCARD`.
//!
//! Queued commands stay at the gateway until `EXEC`. Then it is one call, and so one entry of one group's log, which
//! has the *signs* (version tokens) of the watched keys with it: whether they changed is decided where the entry is
//! applied. Keys of several slots take the routes that the planner chooses.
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
use super::sources::ScriptSource;
use super::watch::{WatchedKey, Watchlist};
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

/// The commands that a client has queued since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The queued commands that groups execute.
    pub(crate) work: Work,
    /// The current database, after the `SELECT`s that are queued so far.
    pub(crate) database: u8,
    /// The number of queued commands, with or without keys.
    pub(crate) count: usize,
    /// The commands without keys, each with its position in the transaction.
    pub(crate) keyless: VecDeque<(usize, Vec<u8>)>,
    /// The commands in `work` that only read the whole keyspace, such as `DBSIZE`, in the same form as `keyless`.
    pub(crate) keyspace_reads: Vec<(usize, Vec<u8>)>,
    /// The size in bytes of `keyless` and `keyspace_reads` together.
    pub(crate) keyless_bytes: usize,
    /// The size in bytes of the queued long commands, whose buffers already count against the budget.
    pub(crate) shared_bytes: usize,
    /// The commands that groups execute, for statistics.
    pub(crate) command_ids: Vec<Id>,
    /// A queued command may write.
    pub(crate) writes: bool,
    /// A queued command publishes a message, which must follow the writes and depends on their success.
    pub(crate) publishes: bool,
    /// A command was rejected while it was queued, so `EXEC` will answer `EXECABORT`.
    pub(crate) is_aborted: bool,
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

    pub(crate) fn size(&self) -> usize {
        self.work.calls.len() + self.work.sources.bytes() + self.keyless_bytes
    }

    /// Whether the transaction may write or publish.
    pub(crate) const fn writes(&self) -> bool {
        self.writes || self.publishes
    }

    /// Marks the transaction as aborted, and frees its queued commands.
    pub(crate) fn abort(&mut self) {
        *self = Self { count: self.count, is_aborted: true, ..Self::default() };
    }

    /// Adds the source of the script whose call is added next.
    pub(crate) fn add_source(&mut self, source: Rc<ScriptSource>) {
        self.work.sources.add(self.work.key_counts.len(), source);
    }

    /// Queues a call made of `head` and `args`. `called` and `all` are the original command and its arguments.
    pub(crate) fn add_call(
        &mut self,
        called: &'static Command,
        all: Args<'_>,
        head: &[u8],
        args: Args<'_>,
        slots: impl Iterator<Item = Slot>,
    ) {
        self.command_ids.push(called.id);
        let before = self.work.slots.len();
        self.work.slots.extend(slots);
        self.work.key_counts.push(self.work.slots.len() - before);
        self.work.traits |= Traits::from_slots(called, all, &self.work.slots[before..])
            | Traits::ANY_KEYS.only_if(called.runs_script())
            | Traits::from_command(called, all) & Traits::ANY_KEYS
            | Traits::KEYSPACE.only_if(called.has(Flags::KEYSPACE));
        self.work.calls.push_length(head.len() + args.size());
        self.work.calls.tail().extend_from_slice(head);
        args.append_to(&mut self.work.calls);
        self.shared_bytes += if args.is_long() { args.size() } else { 0 };
    }

    /// Completes the work for `EXEC`, which may have to wait and then calls this again. Calls without any key go to `any_slot`.
    pub(crate) fn seal(&mut self, watched: &[WatchedKey], any_slot: impl FnOnce() -> Slot) {
        self.detach_keyspace_reads();
        let work = &mut self.work;
        work.slots.truncate(work.key_counts.iter().sum());
        work.slots.extend(watched.iter().map(|it| Slot::of_key(&it.key)));
        work.watched = watched.to_vec();
        work.traits |= Traits::TRANSACTION | Traits::DIRECT.only_if(!self.keyless.is_empty());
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
            (self.work, self.command_ids) = Default::default();
            self.keyless.extend(self.keyspace_reads.drain(..));
            self.keyless.make_contiguous().sort_by_key(|(place, _)| *place);
        }
    }

    pub(crate) fn into_exec(self, calls: ExecCall, may_abort: bool) -> Exec {
        Exec { count: self.count, answered: 0, keyless: self.keyless, calls, may_abort }
    }
}

/// The rest of a transaction that is answered piece by piece, because some of its commands run at the gateway.
#[derive(Debug)]
pub(crate) struct Exec {
    /// The number of commands in the transaction.
    pub(crate) count: usize,
    pub(crate) answered: usize,
    /// The remaining commands without keys, each with its position in the transaction.
    pub(crate) keyless: VecDeque<(usize, Vec<u8>)>,
    /// The one call that holds the commands with keys.
    pub(crate) calls: ExecCall,
    /// The head of the reply is not sent yet, because the call may still abort the transaction.
    pub(crate) may_abort: bool,
}

/// The state of the one call that holds a transaction's commands with keys.
#[derive(Debug)]
pub(crate) enum ExecCall {
    Unsent(&'static Command, Plan, Box<Work>),
    InFlight,
    /// The call has succeeded, and these replies are not sent to the client yet.
    Answered(std::vec::IntoIter<Rope>),
    /// The call has failed, and each of its commands is answered with this error.
    Failed(Failure),
}
