//! The commands of many writes in one buffer, and how they are sent.

use std::fmt::Display;

use sunstar_cli::failure::Failure;
use sunstar_client::Command;
use sunstar_client::blocking::{Client, Ticket};

use super::skipped::quote_key;

pub(super) const BATCH_KEYS_MAX: usize = 16 << 10;
pub(super) const BATCH_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(super) struct WriteBatch {
    /// Each command's key, and then its value or call.
    bytes: Vec<u8>,
    commands: Vec<(CommandKind, [usize; 2])>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandKind {
    Put,
    Call,
    /// A call that must follow the command before it.
    NextCall,
}

impl WriteBatch {
    pub(super) fn push(&mut self, kind: CommandKind, key: &[u8], value_or_call: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value_or_call);
        self.commands.push((kind, [key.len(), value_or_call.len()]));
    }

    pub(super) const fn is_full(&self) -> bool {
        self.commands.len() >= BATCH_KEYS_MAX || self.bytes.len() >= BATCH_BYTES_MAX
    }

    pub(super) fn clear(&mut self) {
        self.commands.clear();
        self.bytes.clear();
        self.bytes.shrink_to(2 * BATCH_BYTES_MAX);
    }

    /// Sends the commands, and waits until they are durable.
    pub(super) fn send(&self, client: &mut Client) -> Result<(), Failure> {
        let (mut rest, mut pending) = (&self.bytes[..], Vec::with_capacity(self.commands.len()));
        for &(kind, lengths) in &self.commands {
            let [key, body] = lengths.map(|it| rest.split_off(..it).expect("it was pushed"));
            if let Some((key, ticket)) = pending.pop_if(|_| kind == CommandKind::NextCall) {
                await_result(client, key, ticket)?;
            }
            let ticket = client.submit(match kind {
                CommandKind::Put => Command::Put { key, value: body },
                _ => Command::Call { key, call: body, reads: false },
            });
            pending.push((key, ticket.map_err(|error| write_failure(key, error))?));
        }
        pending.into_iter().try_for_each(|(key, ticket)| await_result(client, key, ticket))
    }
}

fn await_result(client: &mut Client, key: &[u8], ticket: Ticket) -> Result<(), Failure> {
    let reply = client.wait(ticket).map_err(|error| write_failure(key, error))?.value;
    if reply.starts_with(b"-") {
        return Err(write_failure(key, reply.trim_ascii().escape_ascii()));
    }
    Ok(())
}

pub(super) fn write_failure(key: &[u8], cause: impl Display) -> Failure {
    Failure::general(format!("the import is incomplete; cannot write {}: {cause}", quote_key(key)))
}
