//! `MONITOR`: a monitoring client is sent every command that this node executes for Redis clients.
//!
//! Each core writes a line per command while any core has a monitor, and sends the lines of an event-loop turn
//! together. A monitor that does not read them is disconnected, under the limits of
//! `client-output-buffer-limit pubsub`.

use std::fmt::{Display, Write as _};

use sunstar_base::ConnectionId;
use sunstar_base::call::arguments_of;
use sunstar_commands::{Command, Flags};

use crate::connection::Connection;
use crate::context::{Context, MessageBody};
use crate::protocol::{Args, SharedBytes};

/// The maximum bytes of one command's arguments that `MONITOR` shows. The line says how much is omitted.
const SHOWN_BYTES_MAX: usize = (1 << 20) + (64 << 10);

/// The `MONITOR` clients of the node, and the lines that they have yet to get.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    local_clients: Vec<ConnectionId>,
    /// The other cores that have `MONITOR` clients.
    remote_cores: Vec<u16>,
    /// The lines that are not sent yet.
    lines: String,
}

impl Monitors {
    pub(crate) fn set_core_monitoring(&mut self, core: u16, listens: bool) {
        self.remote_cores.retain(|&other| other != core);
        if listens {
            self.remote_cores.push(core);
        }
    }

    pub(crate) const fn is_active(&self) -> bool {
        !self.local_clients.is_empty() || !self.remote_cores.is_empty()
    }

    pub(crate) fn begin_monitor(&mut self, cx: &mut Context, state: &mut Connection) {
        if !std::mem::replace(&mut state.client_modes.is_monitor, true) {
            self.local_clients.push(state.id);
            if self.local_clients.len() == 1 {
                cx.send_to_other_cores(|| MessageBody::HasMonitorClients(true));
            }
        }
    }

    pub(crate) fn end_monitor(&mut self, cx: &mut Context, connection: ConnectionId) {
        let before = self.local_clients.len();
        self.local_clients.retain(|&own| own != connection);
        if before > 0 && self.local_clients.is_empty() {
            cx.send_to_other_cores(|| MessageBody::HasMonitorClients(false));
        }
    }

    /// Writes the line for a command that is executed. Administrative commands are not shown. The
    /// commands of a transaction are shown as they are queued.
    #[inline]
    pub(crate) fn show_command(
        &mut self,
        cx: &mut Context,
        state: &Connection,
        command: &'static Command,
        args: Args<'_>,
    ) {
        if self.is_active() && !command.has(Flags::ADMIN) && !state.multi.is_in_exec {
            self.show_client_call(cx, state, args);
        }
    }

    #[cold]
    fn show_client_call(&mut self, cx: &Context, state: &Connection, args: Args<'_>) {
        let arguments: Vec<&[u8]> = args.iter_from(0).collect();
        self.write_line(cx, state.client_modes.database, &state.client.address, &arguments);
    }

    /// Writes the `MONITOR` line for a command that a script has run.
    pub(crate) fn show_script_call(&mut self, cx: &Context, database: u8, call: &[u8]) {
        if let Some(arguments) = arguments_of(call).filter(|_| self.is_active()) {
            self.write_line(cx, database, &"lua", &arguments);
        }
    }

    fn write_line(
        &mut self,
        cx: &Context,
        database: u8,
        origin: &dyn Display,
        arguments: &[&[u8]],
    ) {
        let ((seconds, micros), lines) = (cx.unix_time(), &mut self.lines);
        write!(lines, "+{seconds}.{micros:06} [{database} {origin}]").expect("fits");
        let mut remaining = SHOWN_BYTES_MAX;
        for (at, argument) in arguments.iter().enumerate() {
            if remaining == 0 {
                write!(lines, " \"... ({} more arguments)\"", arguments.len() - at).expect("fits");
                break;
            }
            lines.push_str(" \"");
            let (shown, more) = argument.split_at(argument.len().min(remaining));
            push_escaped(shown, lines);
            if !more.is_empty() {
                write!(lines, "... ({} more bytes)", more.len()).expect("fits");
            }
            remaining = remaining.saturating_sub(shown.len() + 1);
            lines.push('"');
        }
        lines.push_str("\r\n");
    }

    /// Sends the lines that were written to the `MONITOR` clients of all cores. Returns whether there were any.
    #[inline]
    pub(crate) fn flush(&mut self, cx: &mut Context) -> bool {
        if self.lines.is_empty() {
            return false;
        }
        let lines = std::mem::take(&mut self.lines).into_bytes();
        for core in self.remote_cores.clone() {
            cx.send_to_core(core, MessageBody::MonitorLines(lines.clone()));
        }
        self.deliver_lines(cx, &lines);
        true
    }

    pub(crate) fn deliver_lines(&mut self, cx: &mut Context, lines: &[u8]) {
        let shared = (self.local_clients.len() > 1)
            .then(|| SharedBytes::charged_as_pushed(lines.to_vec(), &cx.pool));
        for &connection in &self.local_clients {
            if let Some(state) = cx.connections.get_mut(connection) {
                match &shared {
                    Some(shared) => state.send_shared([shared.clone()]),
                    None => state.replies.out.extend_from_slice(lines),
                }
                cx.outbox.connections_to_flush.push(connection);
            }
        }
    }
}

/// Appends `bytes`, escaping quotes, line ends and unprintable bytes.
fn push_escaped(bytes: &[u8], text: &mut String) {
    for &byte in bytes {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b'"' => text.push_str("\\\""),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            0x07 => text.push_str("\\a"),
            0x08 => text.push_str("\\b"),
            b' '..=b'~' => text.push(char::from(byte)),
            _ => write!(text, "\\x{byte:02x}").expect("a string takes everything"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::push_escaped;

    #[test]
    fn unprintable_bytes_are_escaped() {
        let mut text = String::new();
        push_escaped(b"a \"b\\\r\n\t\x07\x08\x00\xff~", &mut text);
        assert_eq!(text, "a \\\"b\\\\\\r\\n\\t\\a\\b\\x00\\xff~");
    }
}
