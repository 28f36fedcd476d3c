//! Parses and executes a connection's commands, until one has to wait for those in flight.

use sunstar_base::ConnectionId;
use sunstar_pool::Part;
use sunstar_wire::resp::{Limits, ParseStep, ProtocolError, RequestParser};

use super::abandoning::is_keyed_read;
use crate::connection::{
    COMMAND_TOO_LARGE, Connection, LongCommand, READ_AHEAD_MAX, SHORT_COMMAND_MAX, SizeLimits,
};
use crate::context::FlowControl;
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::plan::BatchRouting;
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, Verdict};

const UNAUTHENTICATED_LIMITS: Limits =
    Limits { argument_bytes_max: 16 << 10, argument_count_max: 10 };

impl Gateway {
    /// Executes the connection's buffered input and then `bytes`, and buffers what has to wait.
    fn execute_input(&mut self, state: &mut Connection, bytes: &[u8]) {
        // Ignore further input from a client that is being disconnected, or it could keep its connection open.
        let bytes = if state.input.has_ended { &[] } else { bytes };
        if !bytes.is_empty() {
            (state.client.last_active, state.pool_share.last_input_at) = (self.cx.now, self.cx.now);
            if state.batch.closed_loop.record_input(self.cx.now) {
                self.router.sequencer.on_client_input(state.id);
            }
            if let Some(libraries) = &mut state.libraries {
                libraries.are_current = false;
            }
        }
        if state.input.unexecuted_bytes() == 0 {
            // Parse directly from the receive buffer, and copy only the unparsed rest, which is usually empty.
            let taken = self.execute_batch(state, bytes);
            state.input.push(&bytes[taken..], &self.cx.pool);
        } else {
            state.input.push(bytes, &self.cx.pool);
            self.execute_buffered(state);
        }
        state.input.shrink();
        if state.is_closing {
            state.input.clear();
        } else if state.input.is_empty() {
            state.input.moved_error_by_slot.clear();
            state.batch.reads_via_log.stop_reads_via_log();
        }
    }

    /// Executes the connection's buffered input, and as much of its backlog as fits in one event-loop turn.
    fn execute_buffered(&mut self, state: &mut Connection) {
        let mut is_dry = false;
        while state.batch.in_flight == 0 && !state.is_closing {
            let is_low = is_dry || state.input.buffer.len() - state.input.offset < READ_AHEAD_MAX;
            if is_low && state.input.backlog.can_refill() && FlowControl::may_copy_more_bytes(state)
            {
                let bytes = state.input.refill(&self.cx.pool);
                self.cx.flow_control.record_copied_bytes(state, bytes);
            } else if is_dry {
                return;
            }
            let input = &mut state.input;
            let (query, start) =
                (std::mem::take(&mut input.buffer), std::mem::take(&mut input.offset));
            let taken = self.execute_batch(state, &query[start..]);
            (state.input.buffer, state.input.offset) = (query, start + taken);
            if state.is_waiting() {
                return;
            }
            is_dry = true;
        }
    }

    fn size_limits(&self) -> SizeLimits<'_> {
        let parameters = &self.cx.stats.node_parameters;
        SizeLimits {
            argument_max: parameters.get_usize(Parameter::ArgumentBytesMax),
            command_max: parameters.get_usize(Parameter::QueryBufferMax),
            pool: &self.cx.pool,
        }
    }

    /// Gives the command that `parser` has begun in `bytes` a buffer of its own. Returns how many bytes it has taken.
    #[cold]
    fn begin_long_command(
        &mut self,
        state: &mut Connection,
        parser: &RequestParser,
        bytes: &[u8],
    ) -> usize {
        let (taken, stream) = parser.switch_to_streaming().expect("the caller has looked");
        let (long, error) =
            LongCommand::begin(Args::new(parser, bytes), stream, self.size_limits());
        state.input.long_command = Some(Box::new(long));
        if let Some(error) = error {
            self.reject_oversized(state, error);
        }
        taken
    }

    /// Feeds `bytes` to a large, partly received command. Returns the bytes consumed, and whether it has ended.
    #[cold]
    fn feed_long_command(&mut self, state: &mut Connection, bytes: &[u8]) -> (usize, bool) {
        let mut rest = bytes;
        while let Some(long) = &mut state.input.long_command {
            match long.consume(&mut rest, self.size_limits()) {
                Ok(Some(rejection)) => self.reject_oversized(state, rejection),
                Ok(None) => break,
                Err(error) => {
                    self.close_on_protocol_error(state, error);
                    return (bytes.len(), false);
                }
            }
        }
        let is_over = match state.input.long_command.as_deref() {
            Some(LongCommand::Complete(..)) => true,
            Some(LongCommand::Refused(stream)) if stream.is_finished() => {
                state.input.long_command = None;
                true
            }
            _ => false,
        };
        (bytes.len() - rest.len(), is_over)
    }

    /// Executes a fully received long command. Returns whether the following commands may run.
    #[cold]
    fn execute_long_command(&mut self, state: &mut Connection) -> bool {
        let long = state.input.long_command.take().expect("the caller has looked");
        let LongCommand::Complete(ranges, buffer) = &*long else { unreachable!("it has ended") };
        if self.execute(state, Args::from_long_command(ranges, buffer)) == Verdict::Wait {
            state.input.long_command = Some(long);
        }
        state.input.long_command.is_none() && state.batch.in_flight == 0
    }

    /// Rejects a command that is too large to be buffered.
    fn reject_oversized(&mut self, state: &mut Connection, error: &str) {
        state.abort_multi();
        state.replies.error(error);
        self.cx.stats.record_error(state, None);
    }

    /// Answers a protocol error and closes the connection, because the start of the next command cannot be found.
    fn close_on_protocol_error(&mut self, state: &mut Connection, error: ProtocolError) {
        let lacks_login = state.auth.login.is_none();
        state.replies.error(&match error {
            ProtocolError::InvalidCount if lacks_login => {
                "ERR Protocol error: unauthenticated multibulk length".to_owned()
            }
            ProtocolError::InvalidLength if lacks_login => {
                "ERR Protocol error: unauthenticated bulk length".to_owned()
            }
            _ => format!("ERR {error}"),
        });
        self.cx.stats.record_error(state, None);
        state.is_closing = true;
    }

    /// Executes the commands in `bytes` until one has to wait. Returns how many bytes were consumed.
    fn execute_batch(&mut self, state: &mut Connection, bytes: &[u8]) -> usize {
        let mut taken = 0;
        if state.batch.in_flight > 0 || state.awaits_invalidations() {
            return taken;
        }
        let mut parser = std::mem::take(&mut state.input.parser);
        state.replies.is_full = false;
        let map = (!self.cx.is_single_group).then_some(&self.cx.topology.map);
        state.batch.start_accepting(self.router.orders_pipelines(&self.cx, state.mode()), map);
        self.cx.calls.client.share_stream(true);
        let (is_tight, queued) = (self.cx.pool.is_tight(Part::Short), state.queued_short_bytes());
        while !state.is_closing {
            self.cx.calls.client.chain(state.batch.must_chain_next());
            if state.input.long_command.is_some() {
                let (count, is_over) = self.feed_long_command(state, &bytes[taken..]);
                taken += count;
                if !is_over {
                    state.close_if_input_ended();
                    break;
                }
            }
            if self.cx.is_output_full(state) {
                state.replies.is_full = true;
                break;
            }
            if state.input.long_command.is_some() {
                let goes_on = self.execute_long_command(state);
                state.batch.first_raw_position = state.replies.next_position();
                if goes_on {
                    continue;
                }
                break;
            }
            if state.multi.running_exec.is_some() {
                match self.continue_exec(state) {
                    Verdict::Wait => break,
                    _ => continue,
                }
            }
            let (rest, is_known) = (&bytes[taken..], state.auth.login.is_some());
            let limits = if is_known { &IN_PLACE_PARSER_LIMITS } else { &UNAUTHENTICATED_LIMITS };
            let step = parser.step(rest, limits);
            let is_long = match step {
                Ok(ParseStep::Command(_)) => false,
                Ok(ParseStep::Incomplete) => rest.len() > SHORT_COMMAND_MAX,
                Err(error) => error == ProtocolError::InvalidLength,
            };
            match step {
                _ if is_long && is_known && parser.switch_to_streaming().is_some() => {
                    let begun = std::mem::take(&mut parser);
                    // A very large command is not pipelined with others, so wait until the earlier commands are answered.
                    if state.batch.in_flight > 0 {
                        break;
                    }
                    taken += self.begin_long_command(state, &begun, rest);
                }
                Ok(ParseStep::Incomplete) => {
                    state.close_if_input_ended();
                    break;
                }
                Ok(ParseStep::Command(length))
                    if state.replies.are_discarded && is_read_for_nobody(state, &parser, rest) =>
                {
                    taken += length;
                }
                Ok(ParseStep::Command(length))
                    if is_tight && !self.cx.admit_command(state, taken, length) =>
                {
                    parser = RequestParser::default();
                    break;
                }
                Ok(ParseStep::Command(length)) => {
                    state.input.command_offset = taken;
                    let args = Args::new(&parser, rest);
                    if state.batch.in_flight == 0 && !is_tight && !parser.is_empty() {
                        self.offer_fast_path(state, args, length, rest);
                    }
                    if length > SHORT_COMMAND_MAX
                        && args.encoded_size() > self.size_limits().command_max
                    {
                        self.reject_oversized(state, COMMAND_TOO_LARGE);
                    } else if !parser.is_empty() && self.execute(state, args) == Verdict::Wait {
                        // The command will be parsed again from its beginning.
                        parser = RequestParser::default();
                        if !is_tight {
                            taken += self.begin_speculative_reads(state, bytes, taken);
                        }
                        break;
                    } else if let Some(first) = self.cx.fast_path.take_admitted() {
                        taken += self.take_fast_path(state, first);
                        break;
                    }
                    taken += length;
                }
                Err(error) => self.close_on_protocol_error(state, error),
            }
        }
        if taken == bytes.len() {
            parser.shrink_buffers();
        }
        state.input.parser = parser;
        self.end_batch(state, &bytes[..taken], queued);
        taken
    }

    /// Goes on with an `EXEC` that had to wait.
    fn continue_exec(&mut self, state: &mut Connection) -> Verdict {
        state.multi.is_in_exec = true;
        let verdict = self.resume_exec(state);
        state.multi.is_in_exec = false;
        state.batch.first_raw_position = state.replies.next_position();
        state.maybe_release_pushes();
        verdict
    }

    /// Closes the batch that took the input `executed`. Before it, a transaction had queued `queued` bytes.
    #[inline]
    fn end_batch(&mut self, state: &mut Connection, executed: &[u8], queued: usize) {
        self.cx.calls.client.chain(false);
        self.cx.calls.client.share_stream(false);
        self.cx.fast_path.offered_target = None;
        state.input.executed_since_reply_read += executed.len();
        // The count tells what spreading would cost. It would end a cluster listener's order if it made further masters.
        if state.mode().proxies() || self.cx.topology.has_one_endpoint() {
            self.cx.stats.cross_slot_ordered_commands +=
                state.batch.cross_slot_ordered_count() as u64;
        }
        state.save_batch_for_retry(executed);
        state.record_consumed((executed.len() + queued).saturating_sub(state.queued_short_bytes()));
        state.batch.stop_accepting();
        if state.batch.routing() == BatchRouting::LockKeysFirst {
            self.router.sequencer.add_pipeline(state.id);
        }
    }

    /// Executes a client's buffered input and then `bytes`, as far as is possible now.
    pub(super) fn serve_client(&mut self, connection: ConnectionId, bytes: &[u8]) {
        if !self.router.jobs_awaiting_room.is_empty() {
            self.router.restart_jobs_with_room(&mut self.cx, connection);
        }
        let Some(mut state) = self.cx.connections.take_out(connection) else { return };
        self.cx.reset_pool_wait(&mut state);
        self.execute_input(&mut state, bytes);
        self.cx.admit_long_input(&mut state);
        self.cx.advance_spool(&mut state);
        self.cx.throttle_input(&mut state);
        state.update_charges();
        if state.replies.has_output() || state.is_closing {
            self.cx.outbox.connections_to_flush.push(connection);
        }
        self.cx.connections.put_back(state);
    }
}

/// Whether the parsed command of a client that has gone is a read that has not begun, and is no part of a transaction.
#[cold]
fn is_read_for_nobody(state: &Connection, parser: &RequestParser, bytes: &[u8]) -> bool {
    state.multi.queued.is_none()
        && state.prefetched_data.is_none()
        && !parser.is_empty()
        && is_keyed_read(state, parser.argument(bytes, 0))
}
