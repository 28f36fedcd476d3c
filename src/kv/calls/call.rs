//! A call whose name has been looked up, and how one command runs another.

use sunstar_base::Slot;
use sunstar_base::scope::{Scope, unscoped};
use sunstar_commands::{Command, Flags, Id};
use sunstar_txn::ReadKeys;
use sunstar_txn::envelope::{Envelope, Words, without_once};

use super::arguments::Args;
use super::failure::{Outcome, unknown_command};
use super::keyspace::{Handler, Keyspace};
use super::reply::Reply;

/// A call with its scope and its row in the table of commands.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) scope: Scope,
    /// The command's name and arguments, without the scope.
    pub(crate) args: &'a [&'a [u8]],
    /// `None` if the rules of the current entry know no such command.
    pub(crate) command: Option<&'static Command>,
}

impl<'a> Call<'a> {
    #[inline]
    pub(crate) fn resolve(space: &Keyspace<'_>, args: &'a [&'a [u8]]) -> Self {
        let (scope, args) = space.enter(args);
        Self { scope, args, command: Command::executed_for(args).filter(|it| space.knows(it)) }
    }

    /// The keys that the command names; none if it is unknown.
    pub(crate) fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        self.command.into_iter().flat_map(move |command| Args { command, all: self.args }.keys())
    }

    pub(crate) fn id(self) -> Option<Id> {
        self.command.map(|command| command.id)
    }

    /// Executes the call in its scope. A call that fails has changed nothing.
    #[inline]
    pub(crate) fn run(self, space: &mut Keyspace<'_>, reply: &mut Reply) -> Outcome {
        self.run_by(space.dispatcher, space, reply)
    }

    /// Like [`Self::run`], for a caller that can name the dispatcher, which saves the indirect call.
    #[inline]
    pub(crate) fn run_by(
        self,
        dispatcher: Handler,
        space: &mut Keyspace<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let command = self.command.ok_or_else(|| unknown_command(self.args))?;
        let args = Args { command, all: self.args };
        space.within(space.slot, self.scope, |space| dispatcher(space, args, reply))
    }

    /// Whether a command may wait for an element, alone or inside `ONCE`.
    pub(crate) fn blocks(self, space: &Keyspace<'_>) -> bool {
        let command = match self.id() {
            Some(Id::CALL_ONCE) if let [name, ..] = without_once(self.args) => {
                Command::of_call(name)
            }
            _ => self.command,
        };
        command.is_some_and(|it| it.has(Flags::BLOCKING) && space.knows(it))
    }

    /// Whether a call changes nothing, so that it may be executed between entries. Unknown commands of later cluster versions
    /// count too, so that they get the reply that an entry would give.
    pub(crate) fn reads(self) -> bool {
        let args = if self.command.is_some() { self.args } else { unscoped(self.args) };
        self.command.or_else(|| Command::executed_for(args)).is_some_and(|it| match (it.id, args) {
            (Id::CALL_SESSION, [_, sub, ..]) => sub.eq_ignore_ascii_case(b"INFO"),
            (Id::CALL_KEYSPACE, [_, name, ..]) => Command::named(name).is_some_and(Command::reads),
            _ => it.reads(),
        })
    }

    /// Fails unless the group serves all the call's keys.
    pub(crate) fn check_served(self, space: &Keyspace<'_>) -> Outcome {
        self.keys().try_for_each(|key| space.check_served(Slot::of_key(key)))
    }
}

impl Keyspace<'_> {
    /// If a call begins with `READS`: notes from now on what its scripts read. Returns the rest.
    #[inline]
    pub(crate) fn maybe_note_reads<'a>(&mut self, args: Words<'a>) -> Words<'a> {
        match Envelope::read(args) {
            Some(Envelope::Reads(call)) if self.rules().reports_read_keys() => {
                self.read_keys = Some(ReadKeys::default());
                call
            }
            _ => args,
        }
    }

    /// Appends the keys that were read to the reply, if the call began with `READS`.
    #[inline]
    pub(crate) fn append_read_keys(&mut self, reply: &mut Reply) {
        if let Some(keys) = self.read_keys.take() {
            reply.encoded(&keys.into_bytes());
        }
    }

    /// Looks a call up and executes it.
    pub(crate) fn call(&mut self, args: &[&[u8]], reply: &mut Reply) -> Outcome {
        Call::resolve(self, args).run(self, reply)
    }

    /// Executes a command in the present scope. It may leave the keyspace at another slot.
    pub(crate) fn dispatch(&mut self, args: Args<'_>, reply: &mut Reply) -> Outcome {
        (self.dispatcher)(self, args, reply)
    }
}
