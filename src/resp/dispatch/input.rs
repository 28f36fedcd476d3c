//! From bytes to commands, one after another, as far as those in flight let the next ones begin.

use sunstar_base::ConnectionId;
use sunstar_base::limits::VALUE_MAX;
use sunstar_wire::resp::{Limits, ProtocolError, RequestParser, Step};

use crate::connection::{AHEAD_MAX, Bounds, COMMAND_TOO_LARGE, Connection, LongCommand, SHORT_MAX};
use crate::context::{Flow, Output};
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::plan::Company;
use crate::protocol::{Args, LIMITS, Verdict};

/// The limits on a command's arguments before the client has logged in.
const NO_LOGIN_LIMITS: Limits = Limits { argument_max: 16 << 10, arguments_max: 10 };

impl Gateway {
    /// Executes the connection's buffered input and then `bytes`, and buffers what has to wait.
    fn take_commands(&mut self, state: &mut Connection, bytes: &[u8]) {
        // A client that is sent away may go on writing, which must not keep its connection open.
        let bytes = if state.input.has_ended { &[] } else { bytes };
        if !bytes.is_empty() {
            state.client.heard = self.cx.now;
            if state.burst.habit.come_back(self.cx.now) {
                self.router.sequencer.welcome_back(state.id);
            }
            if let Some(libraries) = &mut state.libraries {
                libraries.are_current = false;
            }
        }
        if state.input.ahead() == 0 {
            // Parse straight from the receive buffer: mostly no byte is left to be copied.
            let taken = self.take_burst(state, bytes);
            state.input.push(&bytes[taken..], &self.cx.budget);
        } else {
            state.input.push(bytes, &self.cx.budget);
            self.take_kept(state);
        }
        if state.is_closing {
            state.input.clear();
        } else if state.input.ahead() == 0 {
            // An idle connection holds no buffer.
            (state.input.query, state.input.start) = (Vec::new(), 0);
            if state.input.long.is_none() {
                state.input.moved.clear();
                state.burst.logged_reads.end_pipeline();
            }
        }
    }

    /// Executes the connection's buffered input, and as much of its backlog as one turn may.
    fn take_kept(&mut self, state: &mut Connection) {
        let mut is_dry = false;
        while state.burst.in_flight == 0 && !state.is_closing {
            let is_low = is_dry || state.input.query.len() - state.input.start < AHEAD_MAX;
            if is_low && !state.input.backlog.is_empty() && Flow::may_move(state) {
                let bytes = state.input.refill(&self.cx.budget);
                self.cx.flow.note_moved(state, bytes);
            } else if is_dry {
                return;
            }
            let input = &mut state.input;
            let (query, start) =
                (std::mem::take(&mut input.query), std::mem::take(&mut input.start));
            let taken = self.take_burst(state, &query[start..]);
            (state.input.query, state.input.start) = (query, start + taken);
            if state.is_waiting() {
                return;
            }
            is_dry = true;
        }
    }

    fn bounds(&self) -> Bounds<'_> {
        let parameters = &self.cx.stats.parameters;
        let has_long_values = self.cx.rules.has_long_values();
        Bounds {
            argument_max: if has_long_values {
                parameters.size(Parameter::ArgumentMax)
            } else {
                VALUE_MAX
            },
            command_max: parameters.size(Parameter::QueryMax),
            budget: &self.cx.budget,
        }
    }

    /// Gives the command that `parser` has begun in `bytes` a buffer of its own. Returns how many bytes it has taken.
    #[cold]
    fn begin_long(
        &mut self,
        state: &mut Connection,
        parser: &RequestParser,
        bytes: &[u8],
    ) -> usize {
        let (taken, passing) = parser.pass_over().expect("the caller has looked");
        let (long, refusal) = LongCommand::begin(Args::new(parser, bytes), passing, self.bounds());
        state.input.long = Some(Box::new(long));
        if let Some(refusal) = refusal {
            self.refuse(state, refusal);
        }
        taken
    }

    /// Passes a long command its share of `bytes`. Returns how many bytes it took, and whether it has ended.
    #[cold]
    fn absorb(&mut self, state: &mut Connection, bytes: &[u8]) -> (usize, bool) {
        let mut rest = bytes;
        while let Some(long) = &mut state.input.long {
            match long.absorb(&mut rest, self.bounds()) {
                Ok(Some(refusal)) => self.refuse(state, refusal),
                Ok(None) => break,
                Err(error) => {
                    self.break_off(state, error);
                    return (bytes.len(), false);
                }
            }
        }
        let is_over = match state.input.long.as_deref() {
            Some(LongCommand::Whole(..)) => true,
            Some(LongCommand::Refused(passing)) if passing.is_over() => {
                state.input.long = None;
                true
            }
            _ => false,
        };
        (bytes.len() - rest.len(), is_over)
    }

    /// Executes a long command that is whole. Returns whether the commands behind it may go on.
    #[cold]
    fn execute_long(&mut self, state: &mut Connection) -> bool {
        let long = state.input.long.take().expect("the caller has looked");
        let LongCommand::Whole(places, buffer) = &*long else { unreachable!("it has ended") };
        if self.execute(state, Args::long(places, buffer)) == Verdict::Wait {
            state.input.long = Some(long);
        }
        state.input.long.is_none() && state.burst.in_flight == 0
    }

    /// Answers a command that is too large to be looked at.
    fn refuse(&mut self, state: &mut Connection, error: &str) {
        state.spoil();
        state.replies.error(error);
        self.cx.stats.take_failure(state);
    }

    /// Answers a protocol error and closes the connection, because the start of the next command cannot be found.
    fn break_off(&mut self, state: &mut Connection, error: ProtocolError) {
        let lacks_login = state.auth.login.is_none();
        state.replies.error(&match error {
            ProtocolError::Count if lacks_login => {
                "ERR Protocol error: unauthenticated multibulk length".to_owned()
            }
            ProtocolError::Length if lacks_login => {
                "ERR Protocol error: unauthenticated bulk length".to_owned()
            }
            _ => format!("ERR {error}"),
        });
        self.cx.stats.take_failure(state);
        state.is_closing = true;
    }

    /// Executes the commands in `bytes` until one has to wait. Returns how many bytes were consumed.
    fn take_burst(&mut self, state: &mut Connection, bytes: &[u8]) -> usize {
        let mut taken = 0;
        if state.burst.in_flight > 0 || state.is_at_barrier() {
            return taken;
        }
        let mut parser = std::mem::take(&mut state.input.parser);
        state.replies.is_full = false;
        let map = (!self.cx.has_one_owner).then_some(&self.cx.view.map);
        state.burst.open(self.router.order(&self.cx, state.mode()), map);
        self.cx.calls.core.share_stream(true);
        while !state.is_closing {
            self.cx.calls.core.chain(state.burst.is_chained());
            if state.input.long.is_some() {
                let (count, is_over) = self.absorb(state, &bytes[taken..]);
                taken += count;
                if !is_over {
                    state.run_dry();
                    break;
                }
            }
            if self.cx.is_full(state) {
                state.replies.is_full = true;
                break;
            }
            if state.input.long.is_some() {
                if self.execute_long(state) {
                    continue;
                }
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
            let (rest, is_known) = (&bytes[taken..], state.auth.login.is_some());
            let step = parser.step(rest, if is_known { &LIMITS } else { &NO_LOGIN_LIMITS });
            let is_long = match step {
                Ok(Step::Command(_)) => false,
                Ok(Step::Incomplete) => rest.len() > SHORT_MAX,
                Err(error) => error == ProtocolError::Length,
            };
            match step {
                _ if is_long && is_known && parser.pass_over().is_some() => {
                    let begun = std::mem::take(&mut parser);
                    // A long command is alone in its burst.
                    if state.burst.in_flight > 0 {
                        break;
                    }
                    taken += self.begin_long(state, &begun, rest);
                }
                Ok(Step::Incomplete) => {
                    state.run_dry();
                    break;
                }
                Ok(Step::Command(length)) => {
                    state.input.command_offset = taken;
                    let args = Args::new(&parser, rest);
                    if length > SHORT_MAX && args.size() > self.bounds().command_max {
                        self.refuse(state, COMMAND_TOO_LARGE);
                    } else if !parser.is_empty() && self.execute(state, args) == Verdict::Wait {
                        // The command will be parsed again from its beginning.
                        parser = RequestParser::default();
                        break;
                    }
                    taken += length;
                }
                Err(error) => self.break_off(state, error),
            }
        }
        self.cx.calls.core.chain(false);
        self.cx.calls.core.share_stream(false);
        state.input.executed += taken;
        self.cx.stats.pipelined += state.burst.ordered_across_slots() as u64;
        if taken == bytes.len() {
            parser.relax();
        }
        state.input.parser = parser;
        state.keep_for_fallback(&bytes[..taken]);
        state.burst.close();
        if state.burst.company() == Company::Locked {
            self.router.sequencer.add(state.id);
        }
        taken
    }

    /// Executes what a client sent before and `bytes`, as far as that is possible now.
    pub(super) fn serve(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let Some(mut state) = self.cx.connections.take_out(connection) else { return };
        self.take_commands(&mut state, bytes);
        self.cx.regulate_input(&mut state);
        if let Some(bytes) = state.take_held() {
            self.cx.outbox.emit(Output::Hold { connection, bytes });
        }
        if state.replies.has_output() || state.is_closing {
            self.cx.outbox.touched.push(connection);
        }
        self.cx.connections.put_back(state);
    }
}
