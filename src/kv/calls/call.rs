//! Resolves a call's command name, and lets one command run another.

use sunstar_base::Slot;
use sunstar_base::scope::{Scope, unscoped};
use sunstar_commands::{Command, Flags, Id};
use sunstar_txn::ReadKeys;
use sunstar_txn::envelope::{CallArgs, Envelope, strip_at_most_once_envelope};

use super::arguments::Args;
use super::failure::{Outcome, unknown_command};
use super::keyspace::{Handler, Keyspace};
use super::reply::Reply;

/// A command invocation: its arguments, its command table row, and its scope (the database and slots it may use).
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) scope: Scope,
    /// The command's name and arguments, without the prefix that selects the database and slots.
    pub(crate) args: &'a [&'a [u8]],
    /// The command's entry in the command table; `None` if the current cluster version does not have the command.
    pub(crate) command: Option<&'static Command>,
}

impl<'a> Call<'a> {
    #[inline]
    pub(crate) fn from_args(space: &Keyspace<'_>, args: &'a [&'a [u8]]) -> Self {
        let (scope, args) = space.split_scope_prefix(args);
        let command = Command::from_call(args).filter(|it| space.supports_command(it));
        Self { scope, args, command }
    }

    /// Returns the keys that the command names; none if it is unknown.
    pub(crate) fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        self.command.into_iter().flat_map(move |command| Args { command, all: self.args }.keys())
    }

    pub(crate) fn id(self) -> Option<Id> {
        self.command.map(|command| command.id)
    }

    /// Executes the command in its database and permitted slots. A command that fails has changed nothing.
    #[inline]
    pub(crate) fn run(self, space: &mut Keyspace<'_>, reply: &mut Reply) -> Outcome {
        self.run_with_dispatcher(space.dispatcher, space, reply)
    }

    /// Like [`Self::run`], but takes the dispatch function as an argument, which avoids an indirect call.
    #[inline]
    pub(crate) fn run_with_dispatcher(
        self,
        dispatcher: Handler,
        space: &mut Keyspace<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let command = self.command.ok_or_else(|| unknown_command(self.args))?;
        let args = Args { command, all: self.args };
        space.in_scope(space.slot, self.scope, |space| dispatcher(space, args, reply))
    }

    /// Returns whether a command may wait for an element, alone or inside `ONCE`.
    pub(crate) fn may_block(self, space: &Keyspace<'_>) -> bool {
        let command = match self.id() {
            Some(Id::CALL_ONCE) if let [name, ..] = strip_at_most_once_envelope(self.args) => {
                Command::by_call_name(name)
            }
            _ => self.command,
        };
        command.is_some_and(|it| it.has(Flags::BLOCKING) && space.supports_command(it))
    }

    /// Returns whether a command is read-only, and so needs no log entry. The cluster version is ignored here: a read
    /// that is too new for the cluster is still run, and fails with the same error as it would through the log.
    pub(crate) fn is_read_only(self) -> bool {
        let args = if self.command.is_some() { self.args } else { unscoped(self.args) };
        self.command.or_else(|| Command::from_call(args)).is_some_and(|it| match (it.id, args) {
            (Id::CALL_SESSION, [_, sub, ..]) => sub.eq_ignore_ascii_case(b"INFO"),
            (Id::CALL_KEYSPACE, [_, name, ..]) => {
                Command::for_client(name).is_some_and(Command::is_read)
            }
            _ => it.is_read(),
        })
    }

    /// Fails unless the group serves all the call's keys.
    pub(crate) fn check_keys_served(self, space: &Keyspace<'_>) -> Outcome {
        self.keys().try_for_each(|key| space.check_slot_served(Slot::of_key(key)))
    }
}

impl Keyspace<'_> {
    /// If the command has the internal `READS` prefix, strips it and starts recording the keys that its scripts read.
    #[inline]
    pub(crate) fn maybe_track_reads<'a>(&mut self, args: CallArgs<'a>) -> CallArgs<'a> {
        match Envelope::read(args) {
            Some(Envelope::TrackReads(call)) if self.rules().reports_read_keys() => {
                self.read_keys = Some(ReadKeys::default());
                call
            }
            _ => args,
        }
    }

    /// Appends to the reply the keys that the call's scripts have read, if the client asked for that list.
    #[inline]
    pub(crate) fn append_read_keys(&mut self, reply: &mut Reply) {
        if let Some(keys) = self.read_keys.take() {
            reply.push_raw(&keys.into_bytes());
        }
    }

    pub(crate) fn run_command(&mut self, args: &[&[u8]], reply: &mut Reply) -> Outcome {
        Call::from_args(self, args).run(self, reply)
    }

    /// Executes a command in the current database and slot scope. May change the keyspace's current slot.
    pub(crate) fn dispatch(&mut self, args: Args<'_>, reply: &mut Reply) -> Outcome {
        (self.dispatcher)(self, args, reply)
    }
}
