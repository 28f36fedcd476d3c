//! Commands that are in no channel, and the callers who wait for them.

use sunstar_base::{Slot, Time};
use sunstar_wire::client::OperationKind;

use super::fields::{Fields, Owned};

/// One command, or several that happen all or not at all, on the way to a channel: before the shard map is
/// known, or again because their first channel certainly did not execute them. Off the steady path, so they
/// may own their bytes.
#[derive(Clone, Debug)]
pub(super) struct Stray {
    /// Not empty; of keys in one slot.
    commands: Vec<Owned>,
    /// Of the first command.
    pub(super) caller: Caller,
}

/// Who waits for a command's outcome. The commands of an atomic batch have tickets that follow one
/// another and a common deadline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// As given to `submit`.
    pub(super) ticket: u64,
    /// When patience ends; the same on whatever way the command takes.
    pub(super) deadline: Time,
    /// With `Options::in_order`, counts submissions: strays are routed in this order. Otherwise zero.
    pub(super) serial: u64,
    /// Commands of one stream keep their order within a slot, also if one of them waits for a lock.
    pub(super) stream: u64,
    /// It is sent only right behind the command with the serial before its own (`machine/chains`).
    pub(super) follows: bool,
    /// Its reply is that of a call, not a value.
    pub(super) is_call: bool,
}

/// A command that has had no effect, and is not sent until its caller resumes it.
#[derive(Debug)]
pub struct Parked(pub(super) Stray);

impl Parked {
    /// As given to `submit`.
    pub const fn ticket(&self) -> u64 {
        self.0.caller.ticket
    }

    /// The slot that it is sent to.
    pub fn slot(&self) -> Slot {
        self.0.slot()
    }

    /// It is a call that changes nothing, and is to be sent as a read.
    pub fn keep_out_of_log(&mut self) {
        self.0.commands[0].reads = true;
    }
}

impl Caller {
    /// Of this and the following commands of an atomic batch.
    pub(super) fn and_following(self) -> impl Iterator<Item = Self> {
        (self.ticket..).map(move |ticket| Self { ticket, ..self })
    }
}

impl Stray {
    pub(super) fn new(commands: &[Fields<'_>], caller: Caller) -> Self {
        Self { commands: commands.iter().map(Owned::of).collect(), caller }
    }

    pub(super) fn slot(&self) -> Slot {
        self.commands[0].fields().slot()
    }

    pub(super) fn fields(&self) -> Vec<Fields<'_>> {
        self.commands.iter().map(Owned::fields).collect()
    }

    /// How many commands.
    pub(super) const fn len(&self) -> usize {
        self.commands.len()
    }

    /// That of the first.
    pub(super) fn kind(&self) -> OperationKind {
        self.commands[0].kind
    }

    /// Its bytes, if it is a call.
    pub(super) fn call(&self) -> Option<&[u8]> {
        (self.kind() == OperationKind::Call).then(|| &self.commands[0].value[..])
    }

    pub(super) fn set_call(&mut self, call: Vec<u8>) {
        self.commands[0].value = call;
    }

    /// One for each command.
    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        self.caller.and_following().take(self.commands.len())
    }
}
