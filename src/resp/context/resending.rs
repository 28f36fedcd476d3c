//! Resends the commands that were returned to a connection's queue.

use sunstar_base::{ConnectionId, Slot};
use sunstar_client::Outcome;
use sunstar_wire::resp::RequestParser;

use super::state::Context;
use crate::connection::{CommandQueue, Connection, Pending, QueueReason, QueuedCommand};
use crate::plan::{AccessMode, AccessSet};
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, keys};
use crate::stats::Timing;

impl Context {
    /// Resends the next batch of a connection's queued commands, once it has no request in flight.
    #[cold]
    pub(super) fn resend(&mut self, connection: ConnectionId) {
        let mut state = self.connections.take_out(connection).expect("the caller found it");
        let mut queue = state.batch.queue.take().expect("its commands wait");
        for (command, rejection) in queue.end_send_round(&self.topology) {
            let QueueReason::BehindStoppedCommand(parked) = command.queue_reason else {
                unreachable!("{command:?} is hit")
            };
            self.calls.client.reject_parked(&parked, rejection);
        }
        let (before, window) = (queue.len(), queue.sendable_commands());
        let is_parked =
            |it: &QueuedCommand| matches!(it.queue_reason, QueueReason::BehindStoppedCommand(_));
        let same_kind =
            window.chunk_by(|a, b| is_parked(a) == is_parked(b)).next().unwrap_or_default();
        match (same_kind.len(), same_kind.first().is_none_or(is_parked)) {
            (count, true) => self.resend_unexecuted(&mut queue, count),
            (count, false) => self.retry_with_reads_outside_log(&mut state, &mut queue, count),
        }
        self.calls.client.chain(false);
        queue.begin_send_round(self.now);
        queue.record_attempt_counts(before - queue.len(), 0);
        state.batch.queue = (state.batch.in_flight > 0).then_some(queue);
        self.connections.put_back(state);
    }

    /// Resends the first `count` commands, which were returned unexecuted, so that they keep their order.
    fn resend_unexecuted(&mut self, queue: &mut CommandQueue, count: usize) {
        for command in std::iter::from_fn(|| queue.pop()).take(count) {
            let QueueReason::BehindStoppedCommand(parked) = command.queue_reason else {
                unreachable!("{command:?}")
            };
            self.calls.client.resume(self.now, &parked);
            self.calls.client.chain(true);
        }
    }

    /// Retries up to `count` commands whose log entry was refused, this time keeping their reads out of the log. Only
    /// the commands that can still be sent together are retried.
    fn retry_with_reads_outside_log(
        &mut self,
        state: &mut Connection,
        queue: &mut CommandQueue,
        count: usize,
    ) {
        let mut fallback =
            state.batch.reads_via_log.retry_state.take().expect("it has refused them");
        fallback.is_retrying = true;
        let is_logged = |it: &QueuedCommand| it.pending.access.mode == AccessMode::ReadViaLog;
        for command in queue.iter_mut().filter(|it| is_logged(it)) {
            command.pending.access.mode = AccessMode::Read;
            if let QueueReason::BehindStoppedCommand(parked) = &mut command.queue_reason {
                *self.calls.pending_for_parked_command(parked) = command.pending;
                parked.keep_out_of_log();
            }
        }
        let (mut reached, keeps_order) = (AccessSet::default(), state.batch.keeps_order);
        let is_overtaken =
            |it: &QueuedCommand| fallback.later_command_may_have_run(&it.pending, keeps_order);
        self.calls.client.share_stream(true);
        for _ in 0..count {
            let can_send =
                |it: &QueuedCommand| is_overtaken(it) || reached.allows(it.pending.access);
            let Some(command) = queue.pop_if(can_send) else { break };
            let pending @ Pending { reply_position, no_reply, .. } = command.pending;
            if let QueueReason::Refused(rejection) = command.queue_reason
                && is_overtaken(&command)
            {
                let outcome = Outcome::Rejected(rejection);
                state.complete(reply_position, no_reply, |writer| {
                    pending.write_reply(&outcome, writer);
                });
                let timing =
                    Timing { end: self.wall_time(), elapsed: self.now.since(pending.start) };
                self.stats.record_completed(state, reply_position, pending.command, timing);
            } else {
                reached.add(pending.access);
                let request = &fallback.raw_commands[pending.command_input_offset..];
                self.resubmit(state, pending, request);
                self.calls.client.chain(keeps_order);
            }
        }
        self.calls.client.share_stream(false);
        state.batch.reads_via_log.retry_state = (state.batch.in_flight > 0).then_some(fallback);
    }

    /// Parses and resubmits the first command in `bytes`.
    fn resubmit(&mut self, state: &Connection, pending: Pending, bytes: &[u8]) {
        let (command, mut parser) = (pending.command, RequestParser::default());
        parser.step(bytes, &IN_PLACE_PARSER_LIMITS).expect("it was parsed before");
        let args = Args::new(&parser, bytes);
        let key = keys::command_keys(command, args).next().unwrap_or(args.at(0));
        let scope = state.mode().key_access_scope(command, pending.database);
        let submitted =
            self.submit_single_slot(command, pending.access, scope, key, Slot::of_key(key), args);
        let (ticket, reply_shape) = submitted.expect("it was accepted before");
        self.put_in_flight(ticket, Pending { reply_shape, ..pending });
    }
}
