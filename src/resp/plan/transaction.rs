//! `MULTI`, `EXEC`, `DISCARD`.
//!
//! What a client queues stays here until `EXEC`. Then it is one call, and so one entry of one group's log, which
//! has the signs of the watched keys with it (`watch`): whether they changed is decided where the entry is applied.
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

/// What a connection has of transactions.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    pub(crate) watched: Watchlist,
    /// What is queued since `MULTI`.
    pub(crate) queued: Option<Box<Transaction>>,
    /// What is left of one that is being executed piece by piece.
    pub(crate) exec: Option<Box<Exec>>,
    /// The current command was queued.
    pub(crate) is_in_exec: bool,
}

/// What a client has queued since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// What groups execute.
    pub(crate) work: Work,
    /// As the queued `SELECT`s leave it.
    pub(crate) database: u8,
    /// How many commands there are, those without keys included.
    pub(crate) count: usize,
    /// Commands without keys, by their places among all.
    pub(crate) plain: VecDeque<(usize, Vec<u8>)>,
    /// Those of its calls that only read the whole keyspace, in the same form.
    pub(crate) surveys: Vec<(usize, Vec<u8>)>,
    /// Bytes of both.
    pub(crate) plain_bytes: usize,
    /// Bytes of its long commands, whose buffers are charged by themselves.
    pub(crate) shared_bytes: usize,
    /// The commands that groups execute, for statistics.
    pub(crate) called: Vec<Id>,
    /// One of them may change something.
    pub(crate) writes: bool,
    /// One of them is a message, which must follow the writes and depends on their success.
    pub(crate) publishes: bool,
    /// A command was rejected: nothing of it will be executed.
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

    /// Bytes held for it.
    pub(crate) fn held(&self) -> usize {
        self.work.calls.len() + self.work.sources.bytes() + self.plain_bytes
    }

    /// Whether it may change something.
    pub(crate) const fn writes(&self) -> bool {
        self.writes || self.publishes
    }

    /// Nothing of it will be executed, so nothing need be kept.
    pub(crate) fn spoil(&mut self) {
        *self = Self { count: self.count, is_spoiled: true, ..Self::default() };
    }

    /// The call that is added next names this source.
    pub(crate) fn add_source(&mut self, source: Rc<Source>) {
        self.work.sources.add(self.work.key_counts.len(), source);
    }

    /// Adds the call that is `head` and `args`, for the command `called` with all its arguments.
    pub(crate) fn add_call(
        &mut self,
        (called, all): (&'static Command, Args<'_>),
        (head, args): (&[u8], Args<'_>),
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

    /// Completes the work for `EXEC`, which may have to wait and then comes here again. Calls without any key go to `any_slot`.
    pub(crate) fn seal(&mut self, watched: &[Watched], any_slot: impl FnOnce() -> Slot) {
        self.release_surveys();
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

    /// If no call has a key or changes anything, they are executed like the other commands without keys. A monitor's
    /// `DBSIZE` then locks no slot, and needs no disk.
    fn release_surveys(&mut self) {
        if !self.surveys.is_empty() && self.surveys.len() == self.work.key_counts.len() {
            (self.work, self.called) = Default::default();
            self.plain.extend(self.surveys.drain(..));
            self.plain.make_contiguous().sort_by_key(|(place, _)| *place);
        }
    }

    pub(crate) fn into_script(self, calls: Calls, is_in_doubt: bool) -> Exec {
        Exec { count: self.count, place: 0, plain: self.plain, calls, is_in_doubt }
    }
}

/// A transaction of which not all is one call: what is left of it.
#[derive(Debug)]
pub(crate) struct Exec {
    /// Commands, and how many of them are answered.
    pub(crate) count: usize,
    pub(crate) place: usize,
    /// Commands without keys, by their places among all.
    pub(crate) plain: VecDeque<(usize, Vec<u8>)>,
    /// The others.
    pub(crate) calls: Calls,
    /// How many there are is not said yet: a key that is watched may have changed.
    pub(crate) is_in_doubt: bool,
}

/// The call that the commands with keys are.
#[derive(Debug)]
pub(crate) enum Calls {
    /// It is to be sent.
    Due(&'static Command, Plan, Box<Work>),
    /// It is in flight.
    Awaited,
    /// Replies that are not told yet.
    Answered(std::vec::IntoIter<Rope>),
    /// All of them are answered with this.
    Failed(Failure),
}
