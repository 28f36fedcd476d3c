//! Resends the commands that were returned to a connection's queue.

use sunstar_base::{ConnectionId, Slot};
use sunstar_client::Outcome;
use sunstar_wire::resp::RequestParser;

use super::state::Context;
use crate::connection::{Connection, Pending, Queue, QueueReason, QueuedCommand};
use crate::plan::{Access, AccessMode, AccessSet, OrderScope};
use crate::protocol::{Args, IN_PLACE_LIMITS, keys};
use crate::stats::Timing;

impl Context {
    /// Sends the next round of queued commands for a connection that has no outstanding call.
    #[cold]
    pub(super) fn resend(&mut self, connection: ConnectionId) {
        let mut state = self.connections.take_out(connection).expect("the caller found it");
        let mut queue = state.batch.queue.take().expect("its commands wait");
        for (command, rejection) in queue.end_round(&self.view) {
            let QueueReason::Parked(parked) = command.reason else {
                unreachable!("{command:?} is hit")
            };
            self.calls.client.reject_parked(&parked, rejection);
        }
        let (before, window) = (queue.len(), queue.send_window());
        let is_parked = |it: &QueuedCommand| matches!(it.reason, QueueReason::Parked(_));
        let same_kind =
            window.chunk_by(|a, b| is_parked(a) == is_parked(b)).next().unwrap_or_default();
        match (same_kind.len(), same_kind.first().is_none_or(is_parked)) {
            (count, true) => self.resend_unexecuted(&mut queue, count),
            (count, false) => self.retry_without_logged_reads(&mut state, &mut queue, count),
        }
        self.calls.client.chain(false);
        queue.begin_round(self.now);
        queue.record_attempts(before - queue.len(), 0);
        state.batch.queue = (state.batch.in_flight > 0).then_some(queue);
        self.connections.put_back(state);
    }

    /// Resends the first `count` commands, which were returned unexecuted, so that they keep their order.
    fn resend_unexecuted(&mut self, queue: &mut Queue, count: usize) {
        for command in std::iter::from_fn(|| queue.pop()).take(count) {
            let QueueReason::Parked(parked) = command.reason else { unreachable!("{command:?}") };
            self.calls.client.resume(self.now, &parked);
            self.calls.client.chain(true);
        }
    }

    /// Retries up to `count` commands whose log entry was refused: as many as can go together with reads outside the log.
    fn retry_without_logged_reads(
        &mut self,
        state: &mut Connection,
        queue: &mut Queue,
        count: usize,
    ) {
        let mut fallback =
            state.batch.logged_reads.retry_state.take().expect("it has refused them");
        fallback.is_retrying = true;
        for command in
            queue.iter_mut().filter(|it| it.pending.access.mode == AccessMode::LoggedRead)
        {
            command.pending.access = Access { mode: AccessMode::Read, ..command.pending.access };
            if let QueueReason::Parked(parked) = &mut command.reason {
                *self.calls.parked_entry(parked) = command.pending;
                parked.keep_out_of_log();
            }
        }
        let (mut reached, order) = (AccessSet::default(), state.batch.order);
        let is_overtaken =
            |it: &QueuedCommand| fallback.later_command_may_have_run(&it.pending, order);
        self.calls.client.share_stream(true);
        for _ in 0..count {
            let can_send =
                |it: &QueuedCommand| is_overtaken(it) || reached.allows(it.pending.access);
            let Some(command) = queue.pop_if(can_send) else { break };
            let pending @ Pending { index, no_reply, .. } = command.pending;
            if let QueueReason::Refused(rejection) = command.reason
                && is_overtaken(&command)
            {
                let outcome = Outcome::Rejected(rejection);
                state.complete(index, no_reply, |writer| pending.write_reply(&outcome, writer));
                let timing =
                    Timing { end: self.wall_time(), elapsed: self.now.since(pending.start) };
                self.stats.record_completed(state, index, pending.command, timing);
            } else {
                reached.add(pending.access);
                self.resubmit(state, pending, &fallback.raw_commands[pending.batch_offset..]);
                self.calls.client.chain(order == OrderScope::Group);
            }
        }
        self.calls.client.share_stream(false);
        state.batch.logged_reads.retry_state = (state.batch.in_flight > 0).then_some(fallback);
    }

    /// Parses and resubmits the first command in `bytes`.
    fn resubmit(&mut self, state: &Connection, pending: Pending, bytes: &[u8]) {
        let (command, mut parser) = (pending.command, RequestParser::default());
        parser.step(bytes, &IN_PLACE_LIMITS).expect("it was parsed before");
        let args = Args::new(&parser, bytes);
        let key = keys::command_keys(command, args).next().unwrap_or(args.at(0));
        let scope = state.mode().scope_of(command, pending.database);
        let submitted =
            self.submit_keyed(command, pending.access, scope, key, Slot::of_key(key), args);
        let (ticket, shape) = submitted.expect("it was accepted before");
        self.put_in_flight(ticket, Pending { shape, ..pending });
    }
}
