//! `MONITOR`: who watches is told of every command that clients of Redis have this node carry out.
//!
//! Each core writes a line per command while anybody watches on any core, and hands the lines of a turn over
//! together. Whoever does not take them is cut off, by the limits of `client-output-buffer-limit pubsub`.

use std::fmt::Write as _;

use sunstar_base::ConnectionId;

use super::connection::Connection;
use super::gateway::Gateway;
use super::inquiry::Content;
use super::notes::is_secret;
use super::table::{Args, Called, Verdict};

/// Who watches.
#[derive(Debug, Default)]
pub(super) struct Monitors {
    /// On this core.
    own: Vec<ConnectionId>,
    /// Other cores on which somebody does.
    cores: Vec<u16>,
    /// What they have not been told.
    lines: String,
}

impl Monitors {
    /// Somebody watches on another core, or nobody any more.
    pub(super) fn core_listens(&mut self, core: u16, listens: bool) {
        self.cores.retain(|&other| other != core);
        if listens {
            self.cores.push(core);
        }
    }

    const fn is_active(&self) -> bool {
        !self.own.is_empty() || !self.cores.is_empty()
    }
}

pub(super) fn monitor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    if !state.monitors {
        state.monitors = true;
        gateway.monitors.own.push(state.id);
        if gateway.monitors.own.len() == 1 {
            gateway.announce_monitors(true);
        }
    }
    state.ok();
    Verdict::Done
}

impl Gateway {
    /// A connection does not watch any more, if it did.
    pub(super) fn end_monitor(&mut self, connection: ConnectionId) {
        let before = self.monitors.own.len();
        self.monitors.own.retain(|&own| own != connection);
        if before > 0 && self.monitors.own.is_empty() {
            self.announce_monitors(false);
        }
    }

    fn announce_monitors(&mut self, listens: bool) {
        for core in self.other_cores() {
            self.tell(core, Content::Listens(listens));
        }
    }

    /// Writes the line for a command that is carried out. What administrators do is not shown, nor are
    /// passwords.
    #[inline]
    pub(super) fn show_command(&mut self, state: &Connection, called: Called, args: Args<'_>) {
        if self.monitors.is_active() && !called.has("admin") {
            let (seconds, micros) = self.wall();
            let lines = &mut self.monitors.lines;
            write!(lines, "+{seconds}.{micros:06} [{} {}]", state.database, state.address)
                .expect("fits");
            for (at, argument) in args.from(0).enumerate() {
                let argument = if is_secret(args, at) { b"(redacted)" } else { argument };
                lines.push_str(" \"");
                quote(argument, lines);
                lines.push('"');
            }
            lines.push_str("\r\n");
        }
    }

    /// Hands over the lines that were written; whether there were any.
    #[inline]
    pub(super) fn tell_monitors(&mut self) -> bool {
        if self.monitors.lines.is_empty() {
            return false;
        }
        let lines = std::mem::take(&mut self.monitors.lines).into_bytes();
        for core in self.monitors.cores.clone() {
            self.tell(core, Content::Heard(lines.clone()));
        }
        self.show(&lines);
        true
    }

    /// Sends lines to who watches on this core.
    pub(super) fn show(&mut self, lines: &[u8]) {
        for &connection in &self.monitors.own {
            if let Some(state) = self.connections.get_mut(connection) {
                state.out.extend_from_slice(lines);
                self.touched.push(connection);
            }
        }
    }
}

/// Appends bytes as a text in which nothing ends a line or the quotes.
fn quote(bytes: &[u8], text: &mut String) {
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
    use super::quote;

    #[test]
    fn whatever_is_no_plain_text_is_escaped() {
        let mut text = String::new();
        quote(b"a \"b\\\r\n\t\x07\x08\x00\xff~", &mut text);
        assert_eq!(text, "a \\\"b\\\\\\r\\n\\t\\a\\b\\x00\\xff~");
    }
}
