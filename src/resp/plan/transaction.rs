//! `MULTI`, `EXEC`, `DISCARD`.
//!
//! Queued commands stay at the gateway until `EXEC`. Then it is one call, and so one entry of one group's log, which
//! has the *signs* of the watched keys with it: whether they changed is decided where the entry is
//! applied. Keys of several slots take the routes that the planner chooses.
//!
//! ```text
//! WATCH ──▶ signs ─────────────┐
//! MULTI … queued calls ────────┴─EXEC─▶ one call: signs, calls ──▶ all replies, or null
//! ```
//!
//! Commands without keys cannot be part of that call: they are executed here, one after another, each answered in
//! its place (`ExecProgress`). Those queued before the first one with a key come before the call, all others behind it. If
//! keys are watched or a message is published, the call comes first of all: it decides whether anything happens.
//!
//! ```text
//! EXEC ─▶ *4  PING  ─call─▶ SET, GET  DBSIZE
//! ```

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_commands::{Command, Flags, Id};

use super::route::Plan;
use super::sources::ScriptSource;
use super::summary::Traits;
use super::watch::{WatchedKey, Watchlist};
use super::work::OwnedCommand;
use crate::protocol::{Args, Failure, Rope};

/// A connection's state of `WATCH`, `MULTI` and `EXEC`.
#[derive(Debug, Default)]
pub(crate) struct MultiState {
    pub(crate) watched: Watchlist,
    /// The commands that were queued since `MULTI`.
    pub(crate) queued: Option<Box<Transaction>>,
    /// The rest of a transaction that is being executed and answered piece by piece.
    pub(crate) running_exec: Option<Box<ExecProgress>>,
    /// The current command comes from the transaction that `EXEC` is executing.
    pub(crate) is_in_exec: bool,
}

/// The commands that a client has queued since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The queued commands that groups execute.
    pub(crate) key_commands: OwnedCommand,
    /// The current database, after the `SELECT`s that are queued so far.
    pub(crate) database: u8,
    /// The number of queued commands, with or without keys.
    pub(crate) command_count: usize,
    /// The commands without keys, each with its position in the transaction.
    pub(crate) keyless_commands: VecDeque<(usize, Vec<u8>)>,
    /// The queued commands that only read the whole keyspace, such as `DBSIZE`, each with its position in the
    /// transaction. They are also in `key_commands`.
    pub(crate) whole_keyspace_reads: Vec<(usize, Vec<u8>)>,
    /// The size in bytes of `keyless_commands` and `keyspace_reads` together.
    pub(crate) keyless_command_bytes: usize,
    /// The bytes of the large commands queued since `MULTI`. They already count against the clients' memory limit.
    pub(crate) long_command_bytes: usize,
    /// The commands that groups execute, for statistics.
    pub(crate) command_ids: Vec<Id>,
    /// A queued command may write.
    pub(crate) may_write: bool,
    /// A queued command publishes a message, which must follow the writes and depends on their success.
    pub(crate) has_publish: bool,
    /// A command was rejected while it was queued, so `EXEC` will answer `EXECABORT`.
    pub(crate) is_aborted: bool,
}

impl Transaction {
    pub(crate) const fn len(&self) -> usize {
        self.command_count
    }

    /// The arguments of each queued command that has keys.
    pub(crate) fn key_command_args(&self) -> impl Iterator<Item = Vec<&[u8]>> {
        let calls = &self.key_commands.calls;
        let arguments = move |call| calls.arguments(call).map(|range| calls.get(range)).collect();
        calls.arguments(0..calls.len()).map(arguments)
    }

    pub(crate) fn size(&self) -> usize {
        self.key_commands.calls.len()
            + self.key_commands.script_sources.encoded_size()
            + self.keyless_command_bytes
    }

    /// Whether the transaction may write or publish.
    pub(crate) const fn writes(&self) -> bool {
        self.may_write || self.has_publish
    }

    /// Marks the transaction as aborted, and frees its queued commands.
    pub(crate) fn abort(&mut self) {
        *self = Self { command_count: self.command_count, is_aborted: true, ..Self::default() };
    }

    /// Adds the source of the script whose call is added next.
    pub(crate) fn add_script_source(&mut self, source: Rc<ScriptSource>) {
        self.key_commands.script_sources.add(self.key_commands.key_count_per_call.len(), source);
    }

    /// Queues `head` followed by `args`, for a group to run at `EXEC`. `command` and `all` are the client's original.
    pub(crate) fn add_call(
        &mut self,
        command: &'static Command,
        all: Args<'_>,
        head: &[u8],
        args: Args<'_>,
        slots: impl Iterator<Item = Slot>,
    ) {
        self.command_ids.push(command.id);
        let work = &mut self.key_commands;
        let before = work.slots.len();
        work.slots.extend(slots);
        work.key_count_per_call.push(work.slots.len() - before);
        work.traits |= Traits::from_key_slots(command, all, &work.slots[before..])
            | Traits::ANY_KEYS.only_if(command.runs_script())
            | Traits::from_command(command, all) & Traits::ANY_KEYS
            | Traits::KEYSPACE.only_if(command.has(Flags::KEYSPACE));
        work.calls.push_argument_length(head.len() + args.encoded_size());
        work.calls.tail_buffer().extend_from_slice(head);
        args.append_to(&mut work.calls);
        self.long_command_bytes += if args.is_long_command() { args.encoded_size() } else { 0 };
    }

    /// Finalizes the queued commands for `EXEC`; idempotent. A transaction without keys is sent to `any_slot`.
    pub(crate) fn prepare_exec(&mut self, watched: &[WatchedKey], any_slot: impl FnOnce() -> Slot) {
        self.make_keyspace_reads_keyless();
        let work = &mut self.key_commands;
        work.slots.truncate(work.key_count_per_call.iter().sum());
        work.slots.extend(watched.iter().map(|it| Slot::of_key(&it.key)));
        work.watched_keys = watched.to_vec();
        work.traits |=
            Traits::TRANSACTION | Traits::DIRECT.only_if(!self.keyless_commands.is_empty());
        if work.slots.is_empty() && !work.calls.is_empty() {
            work.traits |= Traits::KEYLESS;
            work.slots.push(any_slot());
        }
    }

    /// If a `MULTI` block accesses data only through keyspace-wide reads such as `DBSIZE`, runs these one by one rather
    /// than atomically. Monitoring tools that send such blocks then cause no locks and no disk writes.
    fn make_keyspace_reads_keyless(&mut self) {
        let keyspace_reads = self.whole_keyspace_reads.len();
        if keyspace_reads > 0 && keyspace_reads == self.key_commands.key_count_per_call.len() {
            (self.key_commands, self.command_ids) = Default::default();
            self.keyless_commands.extend(self.whole_keyspace_reads.drain(..));
            self.keyless_commands.make_contiguous().sort_by_key(|(position, _)| *position);
        }
    }

    pub(crate) fn into_exec_progress(
        self,
        key_commands_call: ExecCallState,
        may_abort: bool,
    ) -> ExecProgress {
        ExecProgress {
            command_count: self.command_count,
            answered_count: 0,
            keyless_commands: self.keyless_commands,
            key_commands_call,
            may_abort,
        }
    }
}

/// The progress of an `EXEC` whose reply is built in parts, because the gateway runs its keyless commands itself.
#[derive(Debug)]
pub(crate) struct ExecProgress {
    pub(crate) command_count: usize,
    pub(crate) answered_count: usize,
    /// The remaining commands without keys, each with its position in the transaction.
    pub(crate) keyless_commands: VecDeque<(usize, Vec<u8>)>,
    /// The one call that holds the commands with keys.
    pub(crate) key_commands_call: ExecCallState,
    /// Whether the group may still abort the transaction, so that the array header of the reply is not sent yet.
    pub(crate) may_abort: bool,
}

/// The progress of the single request in which `EXEC` sends all queued commands that access keys.
#[derive(Debug)]
pub(crate) enum ExecCallState {
    Unsent(&'static Command, Plan, Box<OwnedCommand>),
    InFlight,
    /// The transaction's commands with keys have run, and these replies are not sent to the client yet.
    Executed(std::vec::IntoIter<Rope>),
    /// The call has failed, and each of its commands is answered with this error.
    Failed(Failure),
}
