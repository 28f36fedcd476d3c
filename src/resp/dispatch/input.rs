//! From bytes to commands, one after another, as far as those in flight let the next ones begin.

use sunstar_base::ConnectionId;
use sunstar_base::limits::VALUE_MAX;
use sunstar_commands::Id;
use sunstar_wire::resp::{Limits, ProtocolError, RequestParser, Step};

use crate::connection::{AHEAD_MAX, Connection, QUERY_MAX};
use crate::context::Output;
use crate::gateway::Gateway;
use crate::protocol::{Args, LIMITS, Verdict};

/// The same before the client has logged in.
const STRANGERS_LIMITS: Limits = Limits { argument_max: 16 << 10, arguments_max: 10 };

const VALUE_TOO_LARGE: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";

const COMMAND_TOO_LARGE: &str =
    "ERR command exceeds maximum allowed size (client-query-buffer-limit)";

impl Gateway {
    /// Executes what was kept and `bytes`, and keeps the rest.
    fn take_commands(&mut self, state: &mut Connection, bytes: &[u8]) {
        if !bytes.is_empty() {
            state.client.heard = self.cx.now;
            if let Some(libraries) = &mut state.libraries {
                libraries.are_current = false;
            }
        }
        let mut query = std::mem::take(&mut state.input.query);
        if query.is_empty() {
            // Straight from where it was received: mostly nothing is left of it.
            let taken = self.take_burst(state, bytes);
            state.input.query.extend_from_slice(&bytes[taken..]);
        } else {
            query.extend_from_slice(bytes);
            let taken = self.take_burst(state, &query);
            query.drain(..taken);
            state.input.query = query;
        }
        if state.is_closing {
            state.input.query = Vec::new();
        } else if state.input.query.is_empty() {
            // An idle connection holds no buffer.
            state.input.query = Vec::new();
            state.input.moved.clear();
            state.burst.logged_reads.end_pipeline();
        } else if state.input.query.len() > QUERY_MAX && !state.is_waiting() {
            let query = std::mem::take(&mut state.input.query);
            let parser = std::mem::take(&mut state.input.parser);
            match parser.pass_over() {
                Some((taken, passing)) => {
                    state.input.passing = Some((passing, COMMAND_TOO_LARGE));
                    self.take_burst(state, &query[taken..]);
                }
                None => state.hang_up("its command does not end"),
            }
        }
    }

    /// Passes over what of `bytes` belongs to a command that is too large, which is answered at its end; how many
    /// bytes these were.
    fn pass_over(&mut self, state: &mut Connection, bytes: &[u8]) -> usize {
        let Some((passing, error)) = &mut state.input.passing else { return 0 };
        let error = *error;
        match passing.step(bytes) {
            Ok((taken, false)) => return taken,
            Ok((taken, true)) => {
                state.input.passing = None;
                state.spoil();
                state.replies.error(error);
                self.cx.stats.take_failure(state);
                return taken;
            }
            Err(error) => self.break_off(state, error),
        }
        bytes.len()
    }

    /// What came is no command, and where the next one begins nobody can say.
    fn break_off(&mut self, state: &mut Connection, error: ProtocolError) {
        let text = format!("ERR {error}");
        state.replies.error(&if state.auth.login.is_some() {
            text
        } else {
            text.replace("invalid", "unauthenticated")
        });
        self.cx.stats.take_failure(state);
        state.is_closing = true;
    }

    /// Executes commands until one has to wait; how many bytes these were.
    fn take_burst(&mut self, state: &mut Connection, bytes: &[u8]) -> usize {
        let mut taken = 0;
        if state.burst.in_flight > 0 {
            return taken;
        }
        let mut parser = std::mem::take(&mut state.input.parser);
        state.replies.is_full = false;
        while !state.is_closing {
            if state.input.passing.is_some() {
                taken += self.pass_over(state, &bytes[taken..]);
                if state.input.passing.is_some() {
                    state.run_dry();
                    break;
                }
                continue;
            }
            if state.replies.out.len() + state.replies.unsent >= self.cx.replies_max(state) {
                state.replies.is_full = true;
                break;
            }
            if state.multi.exec.is_some() {
                state.multi.is_in_exec = true;
                let verdict = self.resume_exec(state);
                state.multi.is_in_exec = false;
                state.maybe_release_pushes();
                match verdict {
                    Verdict::Wait => break,
                    _ => continue,
                }
            }
            let step = match state.auth.login {
                Some(_) => parse(&mut parser, &bytes[taken..]),
                None => parser.step(&bytes[taken..], &STRANGERS_LIMITS),
            };
            match step {
                Ok(Step::Incomplete) => {
                    state.run_dry();
                    break;
                }
                Ok(Step::Command(length)) => {
                    state.input.command_offset = taken;
                    let args = Args::new(&parser, &bytes[taken..]);
                    if !parser.is_empty() && self.execute(state, args) == Verdict::Wait {
                        // Looked at again from its beginning.
                        parser = RequestParser::default();
                        break;
                    }
                    taken += length;
                }
                Err(error) => match parser.pass_over() {
                    Some((passed, passing))
                        if error == ProtocolError::Length && state.auth.login.is_some() =>
                    {
                        taken += passed;
                        state.input.passing = Some((passing, VALUE_TOO_LARGE));
                        parser = RequestParser::default();
                    }
                    _ => self.break_off(state, error),
                },
            }
        }
        if taken == bytes.len() {
            parser.relax();
        }
        state.input.parser = parser;
        state.keep_for_fallback(&bytes[..taken]);
        taken
    }

    /// Executes what a client sent before and `bytes`, as far as that is possible now.
    pub(super) fn serve(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let Some(mut state) = self.cx.connections.take_out(connection) else { return };
        self.take_commands(&mut state, bytes);
        // The end of a waiting client's input lies behind whatever else it has sent.
        let ahead = state.input.query.len() >= AHEAD_MAX
            && state.is_waiting()
            && (state.input.query.len() >= QUERY_MAX / 2 || !state.awaits_element());
        if ahead != state.input.is_paused {
            state.input.is_paused = ahead;
            self.cx.outbox.emit(if ahead {
                Output::Pause { connection }
            } else {
                Output::Resume { connection }
            });
        }
        if let Some(bytes) = state.take_held() {
            self.cx.outbox.emit(Output::Hold { connection, bytes });
        }
        if !state.replies.out.is_empty() || state.is_closing {
            self.cx.outbox.touched.push(connection);
        }
        self.cx.connections.put_back(state);
    }
}

/// Only `RESTORE` may have an argument that is longer than a value.
#[inline]
fn parse(parser: &mut RequestParser, bytes: &[u8]) -> Result<Step, ProtocolError> {
    let step = parser.step(bytes, &Limits { argument_max: VALUE_MAX, ..LIMITS });
    let is_payload = matches!(step, Err(ProtocolError::Length))
        && parser.pass_over().is_some()
        && parser.len() == 3
        && Id::RESTORE.command().is_named(parser.argument(bytes, 0));
    if is_payload { parser.step(bytes, &LIMITS) } else { step }
}
