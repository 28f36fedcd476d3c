//! Runs one core's pipelines that span several groups. They lock their keys first, to keep their commands in order.

use std::collections::BTreeMap;

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, GroupId, Index, SlotSet, Time};
use sunstar_client::{Outcome, Rejection};
use sunstar_txn::locks::lock_queue_ticket;

use super::closed_loop::ClosedLoopClients;
use super::lock::PipelineLock;
use super::pipeline::{CommandResults, Pipeline, SendStrategy};
use crate::connection::{CommandQueue, Connections, Pending, SequencerRequest, is_outage};
use crate::context::Context;
use crate::plan::{AccessMode, BatchRouting};
use crate::protocol::{CallResult, Failure};
use crate::routing::commit::TxnContext;

/// Once this many commands per group are queued, their keys are locked without waiting to batch more pipelines. The
/// groups can then execute them while the gateway collects the next batch.
const LOCK_THRESHOLD_PER_GROUP: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct PipelineSequencer {
    pipelines: BTreeMap<ConnectionId, Pipeline>,
    /// The connections with queued commands and nothing in flight, for which a `SendStrategy` must be chosen.
    ready_connections: Vec<ConnectionId>,
    /// The connections waiting to lock their pipelines' keys, oldest first, each with how many commands to cover.
    lock_waiters: Vec<(ConnectionId, usize)>,
    /// The locks that are not released yet, by nonce.
    locks: BTreeMap<u64, PipelineLock>,
    /// The log index of the latest reply from each group.
    last_log_index_by_group: VecMap<GroupId, Index>,
    /// The replies that `advance` has not returned yet.
    undelivered_replies: CommandResults,
    closed_loop_clients: ClosedLoopClients,
    group_count_of_last_lock: usize,
    has_work: bool,
    deadline: Option<Time>,
}

impl PipelineSequencer {
    pub(crate) fn add_pipeline(&mut self, connection: ConnectionId) {
        let earlier = self.pipelines.insert(connection, Pipeline::default());
        assert!(earlier.is_none(), "{connection:?} has begun a batch before the last one ended");
        self.ready_connections.push(connection);
        self.has_work = true;
    }

    /// Records that a client has sent more commands, so the core stops delaying its batched lock request for them.
    pub(crate) fn on_client_input(&mut self, connection: ConnectionId) {
        self.closed_loop_clients.remove(connection);
        self.has_work = true;
    }

    #[inline]
    pub(crate) const fn has_work(&self) -> bool {
        self.has_work
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pipelines.is_empty()
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    pub(crate) fn tick(&mut self, now: Time) {
        self.has_work |= self.deadline.is_some_and(|at| at <= now);
    }

    /// Handles the result of a lock request or pipelined command. Returns the client's command to answer, if any.
    pub(crate) fn handle_outcome(
        &mut self,
        connections: &mut Connections,
        call: SequencerRequest,
        sent: Pending,
        outcome: &Outcome<'_>,
        now: Time,
    ) -> Option<Pending> {
        if let Outcome::Applied(applied) = outcome {
            self.last_log_index_by_group.insert(applied.place.group, applied.place.index);
        }
        let at = match call {
            SequencerRequest::Command(at) | SequencerRequest::OptimisticRead(at) => at,
            SequencerRequest::JoinLockQueue(nonce) | SequencerRequest::LockGroupKeys(nonce, _) => {
                self.locks.get_mut(&nonce)?.handle_outcome(call, outcome, now);
                self.has_work = true;
                return None;
            }
        };
        let pipeline = self.pipelines.get_mut(&sent.connection).expect("it is in flight");
        if call == SequencerRequest::OptimisticRead(at) {
            if let Outcome::Applied(applied) = outcome {
                pipeline.record_read_lookups(at, applied);
            }
            return Some(sent);
        }
        let (own, locked) = pipeline.sent_command(at);
        if let Some((nonce, part)) = locked
            && let Some(lock) = self.locks.get_mut(&nonce)
        {
            self.has_work |= lock.end_command(part);
        }
        let is_last = pipeline.in_flight == 1;
        self.end_command(connections, sent.connection);
        if is_last && let Some(state) = connections.get_mut(sent.connection) {
            let has_ended = !self.pipelines.contains_key(&state.id);
            let deadline =
                has_ended.then(|| state.batch.closed_loop.record_batch_end(now, sent.start));
            self.has_work |= self.closed_loop_clients.record_commands_answered(state, deadline);
        }
        let failure = match outcome {
            Outcome::Applied(_) => None,
            Outcome::Rejected(rejection) => Some(*rejection),
            Outcome::Unknown(_) => Some(Rejection::TimedOut),
        };
        // This read failed along with the writes in its log entry. Their error would mislead, so give it a retryable one.
        if let Some(rejection) = failure.filter(|_| sent.access.mode == AccessMode::ReadViaLog) {
            let rejection = if is_outage(rejection) { rejection } else { Rejection::Overloaded };
            self.undelivered_replies.push((own, Err(Failure::Rejected(rejection))));
            self.has_work = true;
            return None;
        }
        Some(own)
    }

    /// Handles the reply to a read sent without locks. Returns the keyspace hits and misses of the reads now accepted.
    pub(crate) fn handle_read_reply(
        &mut self,
        connections: &mut Connections,
        connection: ConnectionId,
        call: SequencerRequest,
        reply: CallResult,
    ) -> i64 {
        let SequencerRequest::OptimisticRead(at) = call else {
            unreachable!("`handle_outcome` hands back no other: {call:?}")
        };
        let pipeline = self.pipelines.get_mut(&connection).expect("it is in flight");
        let queue = connections.command_queue(connection);
        let lookups = pipeline.on_read_reply(queue, at, reply, &mut self.undelivered_replies);
        self.has_work |= !self.undelivered_replies.is_empty();
        self.end_command(connections, connection);
        lookups
    }

    fn end_command(&mut self, connections: &mut Connections, connection: ConnectionId) {
        let pipeline = self.pipelines.get_mut(&connection).expect("it is in flight");
        pipeline.in_flight -= 1;
        if pipeline.in_flight > 0 {
            return;
        }
        if connections.command_queue(connection).is_empty() {
            // That was the pipeline's last response. Remove it now, because the connection may start a new one at once.
            self.pipelines.remove(&connection);
        } else {
            self.ready_connections.push(connection);
            self.has_work = true;
        }
    }

    /// Sends all key lock requests and pipelined commands that are ready. Returns the replies for clients.
    pub(crate) fn advance(&mut self, cx: &mut Context, shared: &TxnContext) -> CommandResults {
        self.closed_loop_clients.stop_awaiting_late_clients(cx);
        let mut locks = std::mem::take(&mut self.locks);
        locks.retain(|&nonce, lock| {
            if lock.start_next_phase_if_ready(cx) {
                self.send_under_lock(cx, shared, nonce, lock);
            }
            !lock.release(cx)
        });
        self.locks = locks;
        for connection in std::mem::take(&mut self.ready_connections) {
            self.advance_pipeline(cx, connection);
        }
        for is_queued in [true, false] {
            self.maybe_lock(cx, shared, is_queued);
        }
        let frees = self.locks.values().filter_map(PipelineLock::next_lock_deadline);
        let frees = frees.filter(|&at| at > cx.now && !self.lock_waiters.is_empty());
        let timeouts = self.locks.values().filter_map(PipelineLock::deadline);
        self.deadline = timeouts.chain(frees).chain(self.closed_loop_clients.deadline()).min();
        self.has_work = false;
        std::mem::take(&mut self.undelivered_replies)
    }

    fn advance_pipeline(&mut self, cx: &mut Context, connection: ConnectionId) {
        use SendStrategy::{LockKeysFirst, OneSlot, OptimisticReads};
        with_connection_queue(cx, connection, |cx, queue| {
            let pipeline = self.pipelines.get_mut(&connection).expect("it is ready");
            pipeline.end_send_round(cx, queue, &mut self.undelivered_replies);
            if queue.is_empty() {
                self.pipelines.remove(&connection);
                return;
            }
            let seen =
                |group| self.last_log_index_by_group.get(&group).copied().unwrap_or_default();
            match pipeline.choose_send_strategy(cx, queue) {
                OneSlot(count) => pipeline.send_without_lock(cx, queue, count),
                OptimisticReads(count) => pipeline.send_optimistic_reads(cx, queue, count, seen),
                LockKeysFirst(count) => self.lock_waiters.push((connection, count)),
            }
        });
    }

    /// Sends one lock request for the keys of all waiting pipelines, unless a like request is pending. With
    /// `is_queued`, it covers the repeatedly refused pipelines, which queue for their locks; otherwise, the rest.
    fn maybe_lock(&mut self, cx: &mut Context, shared: &TxnContext, is_queued: bool) {
        let blocks_next = |it: &PipelineLock| {
            it.lock_queue_ticket.is_some() == is_queued
                && it.next_lock_deadline().is_some_and(|at| cx.now < at)
        };
        let is_selected =
            |id: ConnectionId| self.pipelines[&id].must_queue_for_locks() == is_queued;
        if self.locks.values().any(blocks_next)
            || !self.lock_waiters.iter().any(|it| is_selected(it.0))
            || !is_queued && self.awaits_more_pipelines(cx)
        {
            return;
        }
        let nonce = shared.nonce(cx.wall_time());
        let ticket = is_queued
            .then(|| lock_queue_ticket(shared.next_start_time(cx.now, cx.wall_time()).0, nonce));
        let mut lock = PipelineLock::new(nonce, ticket);
        self.lock_waiters.retain(|&(it, count)| {
            !(is_selected(it)
                && lock.try_add_commands(&cx.topology, it, cx.connections.command_queue(it), count))
        });
        lock.send_requests(cx);
        self.locks.insert(nonce, lock);
    }

    /// Whether to wait before locking keys, so that one lock also covers pipelines that clients are about to send.
    fn awaits_more_pipelines(&self, cx: &Context) -> bool {
        let is_closed_loop =
            |id| cx.connections.get(id).is_some_and(|it| it.batch.closed_loop.is_closed_loop());
        !self.closed_loop_clients.is_empty()
            && self.lock_waiters.iter().map(|it| it.1).sum::<usize>()
                < LOCK_THRESHOLD_PER_GROUP * self.group_count_of_last_lock
            && self.lock_waiters.iter().all(|it| is_closed_loop(it.0))
    }

    /// Sends the commands whose keys `lock` now holds, one pipeline after another, so all groups see the same order.
    fn send_under_lock(
        &mut self,
        cx: &mut Context,
        shared: &TxnContext,
        nonce: u64,
        lock: &mut PipelineLock,
    ) {
        let (members, mut written) = (std::mem::take(&mut lock.connections), SlotSet::new());
        for (connection, parts) in &members {
            let commands = cx.connections.command_queue(*connection).iter().take(parts.len());
            commands.filter(|it| !it.is_read()).for_each(|it| written.insert(it.slot));
        }
        let is_written = |slot| written.contains(slot);
        for (connection, mut parts) in members {
            with_connection_queue(cx, connection, |cx, queue| {
                let (pipeline, count) =
                    (self.pipelines.get_mut(&connection).expect("it is a member"), parts.len());
                lock.truncate_at_refused_lock(cx, queue, &mut parts, is_written);
                shared
                    .update_cross_group_totals(|it| it.conflicts += u64::from(parts.len() < count));
                self.ready_connections.extend(parts.is_empty().then_some(connection));
                pipeline.send_under_lock(cx, queue, nonce, parts, count, is_written);
            });
            if lock.lock_queue_ticket.is_none()
                && self.pipelines[&connection].in_flight > 0
                && let Some(state) = cx.connections.get_mut(connection)
            {
                self.closed_loop_clients
                    .record_pipeline_sent(state, cx.now + lock.other_pipelines_wait_limit(cx.now));
                self.group_count_of_last_lock = lock.group_count();
            }
        }
    }

    /// Panics unless each pipeline that locks its keys waits for exactly one thing: its commands' replies, the choice
    /// of which commands to send next, inclusion in the next lock request, or the groups' answers to that request.
    pub(crate) fn check_invariants(&self, connections: &Connections) {
        for state in connections.iter() {
            let is_queued = state.batch.queue.as_ref().is_some_and(|queue| !queue.is_empty());
            let is_left = is_queued && state.batch.routing() == BatchRouting::LockKeysFirst;
            assert!(!is_left || self.pipelines.contains_key(&state.id), "{:?} is left", state.id);
        }
        for (&id, pipeline) in &self.pipelines {
            let routing = connections.get(id).map(|state| state.batch.routing());
            assert_eq!(routing, Some(BatchRouting::LockKeysFirst), "the batch of {id:?}");
            let members = self.locks.values().flat_map(|lock| &lock.connections).map(|it| it.0);
            let waiters = self.lock_waiters.iter().map(|it| it.0);
            let all = self.ready_connections.iter().copied().chain(waiters);
            let places = all.chain(members).filter(|&it| it == id).count();
            assert_eq!(places + usize::from(pipeline.in_flight > 0), 1, "{id:?}: {pipeline:?}");
        }
    }
}

/// Calls `act` with mutable access to both a connection's queue and the context that owns the connection.
fn with_connection_queue(
    cx: &mut Context,
    id: ConnectionId,
    act: impl FnOnce(&mut Context, &mut CommandQueue),
) {
    let mut state = cx.connections.take_out(id).expect("it has commands in flight");
    act(cx, state.batch.queue.as_mut().expect("a queue stays until its batch ends"));
    cx.connections.put_back(state);
}
