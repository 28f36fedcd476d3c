//! Bytes that wait to become commands.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_wire::resp::{Passing, RequestParser};

/// Bytes of an incomplete command, at most (`client-query-buffer-limit`): past it the rest is thrown away, and the
/// command is rejected. Any that can be executed is shorter.
pub const QUERY_MAX: usize = 8 << 20;

/// Bytes of commands that wait for a burst to end, more or less: past it the socket is not read.
pub const AHEAD_MAX: usize = 64 << 10;

/// What a client has sent and the gateway has not executed.
#[derive(Debug, Default)]
pub(crate) struct Input {
    /// Begins at a command.
    pub(crate) query: Vec<u8>,
    pub(crate) parser: RequestParser,
    /// What is still to come of a command that is too large, and what it is answered.
    pub(crate) passing: Option<(Passing, &'static str)>,
    /// Where the command that is being executed begins in the bytes of its burst.
    pub(crate) command_offset: usize,
    /// Slots of which it was told that they are elsewhere (`MOVED`), with what was said, until `query` is empty.
    pub(crate) moved: BTreeMap<Slot, String>,
    /// The socket is not read until the gateway says so.
    pub(crate) is_paused: bool,
    /// The client sends nothing more. What it has sent is executed, and then the connection is closed.
    pub(crate) has_ended: bool,
}
