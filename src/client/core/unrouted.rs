//! Commands that are not assigned to a group's channel, and the callers waiting for them.

use sunstar_base::{Slot, Time};
use sunstar_wire::client::OperationKind;

use super::wire_fields::{OwnedWireFields, WireFields};

/// A command or atomic batch that awaits routing, because the shard map is not known yet or because its previous group
/// definitely did not execute it. This is a slow path, so it owns its bytes.
#[derive(Clone, Debug)]
pub(super) struct UnroutedCommand {
    /// One or more commands, all for the same slot.
    commands: Vec<OwnedWireFields>,
    /// The ticket and deadline of the first command.
    pub(super) caller: Caller,
}

/// The ticket, deadline and ordering of a submitted command. The commands of an atomic batch have consecutive tickets
/// and share a deadline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// The ticket passed to `submit`.
    pub(super) ticket: u64,
    /// The command's deadline, which rerouting does not change.
    pub(super) deadline: Time,
    /// The submission number, which orders rerouted commands if `Options::in_order` is set. Otherwise zero.
    pub(super) submit_order: u64,
    /// The ID of an ordered command sequence. Its commands keep their order within a slot, even if one waits for a lock.
    pub(super) order_stream: u64,
    /// Whether the command may only be sent directly after the previously submitted one (`machine/chains`).
    pub(super) follows_previous: bool,
    /// Whether the command is a Redis command, whose reply is RESP instead of a raw value.
    pub(super) is_call: bool,
    pub(super) role: CommandRole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandRole {
    Ordinary,
    /// A piece of a long command or reply that is sent within a window, in a frame of its own.
    Piece,
    /// A read that is aborted instead of being submitted again.
    Speculative,
}

/// A command that was held back to preserve order. It has had no effect, and is sent once its caller resumes it.
#[derive(Debug)]
pub struct Parked(pub(super) UnroutedCommand);

impl Parked {
    /// Returns the ticket that was passed to `submit`.
    pub const fn ticket(&self) -> u64 {
        self.0.caller.ticket
    }

    /// Returns the command's target slot.
    pub fn slot(&self) -> Slot {
        self.0.slot()
    }

    /// Marks this held-back command as read-only, so that it is sent as a read and bypasses the Raft log.
    pub fn keep_out_of_log(&mut self) {
        self.0.commands[0].is_read = true;
    }
}

impl Caller {
    /// Yields a copy of this caller for each command of an atomic batch, counting the request ID (`ticket`) up.
    pub(super) fn with_consecutive_tickets(self) -> impl Iterator<Item = Self> {
        (self.ticket..).map(move |ticket| Self { ticket, ..self })
    }
}

impl UnroutedCommand {
    pub(super) fn new(commands: &[WireFields<'_>], caller: Caller) -> Self {
        Self { commands: commands.iter().map(OwnedWireFields::from_fields).collect(), caller }
    }

    pub(super) fn slot(&self) -> Slot {
        self.commands[0].wire_fields().slot()
    }

    pub(super) fn fields(&self) -> Vec<WireFields<'_>> {
        self.commands.iter().map(OwnedWireFields::wire_fields).collect()
    }

    pub(super) const fn len(&self) -> usize {
        self.commands.len()
    }

    /// Returns the operation kind of the first command.
    pub(super) fn kind(&self) -> OperationKind {
        self.commands[0].kind
    }

    /// Returns the encoded arguments if this is a `Call` operation.
    pub(super) fn call(&self) -> Option<&[u8]> {
        (self.kind() == OperationKind::Call).then(|| &self.commands[0].value[..])
    }

    pub(super) fn set_call(&mut self, call: Vec<u8>) {
        self.commands[0].value = call;
    }

    /// Returns the ticket and deadline of each command.
    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        self.caller.with_consecutive_tickets().take(self.commands.len())
    }
}
