//! Drives one core's locked batches: the pipelines that keep their order across groups by locking their keys.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, GroupId, Index, SlotSet, Time};
use sunstar_client::{Outcome, Rejection};
use sunstar_txn::locks::lock_queue_ticket;

use super::closed_loop::ClosedLoopClients;
use super::lock::PipelineLock;
use super::pipeline::{CommandResults, Pipeline, SendStrategy};
use crate::connection::{Connections, Pending, Queue, SequencerCall, is_outage};
use crate::context::Context;
use crate::plan::{AccessMode, BatchRouting};
use crate::protocol::{CallResult, Failure};
use crate::routing::commit::Coordination;

/// The queued commands per group at which key locks are requested without waiting for more pipelines, so that groups
/// and gateway work in parallel.
const COMMANDS_PER_LOCK_TARGET: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Sequencer {
    pipelines: BTreeMap<ConnectionId, Pipeline>,
    /// The connections with queued commands and nothing in flight, for which a `SendStrategy` must be chosen.
    idle: Vec<ConnectionId>,
    /// The connections that wait for a pipeline lock, oldest first, each with its number of commands to lock.
    lock_waiters: Vec<(ConnectionId, usize)>,
    /// The locks that are not released yet, by nonce.
    locks: BTreeMap<u64, PipelineLock>,
    /// The log index of the latest reply from each group.
    last_log_indexes: BTreeMap<GroupId, Index>,
    /// The replies that `advance` has not returned yet.
    replies: CommandResults,
    closed_loop_clients: ClosedLoopClients,
    last_lock_group_count: usize,
    has_work: bool,
    deadline: Option<Time>,
}

impl Sequencer {
    pub(crate) fn add_pipeline(&mut self, connection: ConnectionId) {
        let earlier = self.pipelines.insert(connection, Pipeline::default());
        assert!(earlier.is_none(), "{connection:?} has begun a burst before the last one ended");
        self.idle.push(connection);
        self.has_work = true;
    }

    /// Records that a client has sent more input, so the next shared key lock request need not wait for it any longer.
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
        call: SequencerCall,
        sent: Pending,
        outcome: &Outcome<'_>,
        now: Time,
    ) -> Option<Pending> {
        if let Outcome::Applied(applied) = outcome {
            self.last_log_indexes.insert(applied.place.group, applied.place.index);
        }
        let at = match call {
            SequencerCall::Command(at) | SequencerCall::OptimisticRead(at) => at,
            SequencerCall::JoinLockQueue(nonce) | SequencerCall::Lock(nonce, _) => {
                self.locks.get_mut(&nonce)?.handle_outcome(call, outcome, now);
                self.has_work = true;
                return None;
            }
        };
        let pipeline = self.pipelines.get_mut(&sent.connection).expect("it is in flight");
        if call == SequencerCall::OptimisticRead(at) {
            if let Outcome::Applied(applied) = outcome {
                pipeline.record_applied(at, applied);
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
            let deadline = has_ended.then(|| state.batch.pacing.record_batch_end(now, sent.start));
            self.has_work |= self.closed_loop_clients.end_round(state, deadline);
        }
        let failure = match outcome {
            Outcome::Applied(_) => None,
            Outcome::Rejected(rejection) => Some(*rejection),
            Outcome::Unknown(_) => Some(Rejection::TimedOut),
        };
        // A read that failed in one log entry with writes gets a retryable error, because theirs would mislead its client.
        if let Some(rejection) = failure.filter(|_| sent.access.mode == AccessMode::LoggedRead) {
            let rejection = if is_outage(rejection) { rejection } else { Rejection::Overloaded };
            self.replies.push((own, Err(Failure::Rejected(rejection))));
            self.has_work = true;
            return None;
        }
        Some(own)
    }

    /// Handles the reply to an optimistic read. Returns the hits and misses of the newly accepted replies.
    pub(crate) fn handle_read_reply(
        &mut self,
        connections: &mut Connections,
        connection: ConnectionId,
        call: SequencerCall,
        reply: CallResult,
    ) -> i64 {
        let SequencerCall::OptimisticRead(at) = call else {
            unreachable!("`handle_outcome` hands back no other: {call:?}")
        };
        let pipeline = self.pipelines.get_mut(&connection).expect("it is in flight");
        let lookups =
            pipeline.on_read_reply(connections.queue_of(connection), at, reply, &mut self.replies);
        self.has_work |= !self.replies.is_empty();
        self.end_command(connections, connection);
        lookups
    }

    fn end_command(&mut self, connections: &mut Connections, connection: ConnectionId) {
        let pipeline = self.pipelines.get_mut(&connection).expect("it is in flight");
        pipeline.in_flight -= 1;
        if pipeline.in_flight > 0 {
            return;
        }
        if connections.queue_of(connection).is_empty() {
            // Remove the finished pipeline at once, because this last response lets the connection start its next one.
            self.pipelines.remove(&connection);
        } else {
            self.idle.push(connection);
            self.has_work = true;
        }
    }

    /// Sends all key lock requests and pipelined commands that are ready. Returns the replies for clients.
    pub(crate) fn advance(&mut self, cx: &mut Context, shared: &Coordination) -> CommandResults {
        self.closed_loop_clients.expire_overdue(cx);
        let mut locks = std::mem::take(&mut self.locks);
        locks.retain(|&nonce, lock| {
            if lock.advance(cx) {
                self.send_locked(cx, shared, nonce, lock);
            }
            !lock.release(cx)
        });
        self.locks = locks;
        for connection in std::mem::take(&mut self.idle) {
            self.start_next_round(cx, connection);
        }
        for is_queued in [true, false] {
            self.maybe_lock(cx, shared, is_queued);
        }
        let frees = self.locks.values().filter_map(PipelineLock::delays_next_lock_until);
        let frees = frees.filter(|&at| at > cx.now && !self.lock_waiters.is_empty());
        let timeouts = self.locks.values().filter_map(PipelineLock::deadline);
        self.deadline = timeouts.chain(frees).chain(self.closed_loop_clients.deadline()).min();
        self.has_work = false;
        std::mem::take(&mut self.replies)
    }

    fn start_next_round(&mut self, cx: &mut Context, connection: ConnectionId) {
        with_queue(cx, connection, |cx, queue| {
            let pipeline = self.pipelines.get_mut(&connection).expect("it is ready");
            pipeline.end_round(cx, queue, &mut self.replies);
            if queue.is_empty() {
                self.pipelines.remove(&connection);
                return;
            }
            let seen = |group| self.last_log_indexes.get(&group).copied().unwrap_or_default();
            match pipeline.choose_strategy(cx, queue) {
                SendStrategy::OneSlot(count) => pipeline.send_unlocked(cx, queue, count),
                SendStrategy::OptimisticReads(count) => {
                    pipeline.send_optimistic_reads(cx, queue, count, seen);
                }
                SendStrategy::Locked(count) => self.lock_waiters.push((connection, count)),
            }
        });
    }

    /// Requests the waiting pipelines' key locks together, unless a request of the same kind is pending. `is_queued`
    /// selects the pipelines that were refused repeatedly, and so wait in the groups' lock queues.
    fn maybe_lock(&mut self, cx: &mut Context, shared: &Coordination, is_queued: bool) {
        let blocks_next = |it: &PipelineLock| {
            it.queue_ticket.is_some() == is_queued
                && it.delays_next_lock_until().is_some_and(|at| cx.now < at)
        };
        let is_selected =
            |connection: ConnectionId| self.pipelines[&connection].is_starved() == is_queued;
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
                && lock.try_add_commands(&cx.view, it, cx.connections.queue_of(it), count))
        });
        lock.send_requests(cx);
        self.locks.insert(nonce, lock);
    }

    /// Whether to delay the next key lock request, so that clients expected to send another pipeline at once can share it.
    fn awaits_more_pipelines(&self, cx: &Context) -> bool {
        let is_closed_loop =
            |id| cx.connections.get(id).is_some_and(|it| it.batch.pacing.is_closed_loop());
        !self.closed_loop_clients.is_empty()
            && self.lock_waiters.iter().map(|it| it.1).sum::<usize>()
                < COMMANDS_PER_LOCK_TARGET * self.last_lock_group_count
            && self.lock_waiters.iter().all(|it| is_closed_loop(it.0))
    }

    /// Sends the commands under a granted lock. All groups get them in the same order, one pipeline after another.
    fn send_locked(
        &mut self,
        cx: &mut Context,
        shared: &Coordination,
        nonce: u64,
        lock: &mut PipelineLock,
    ) {
        let (members, mut written) = (std::mem::take(&mut lock.connections), SlotSet::new());
        for (connection, parts) in &members {
            let commands = cx.connections.queue_of(*connection).iter().take(parts.len());
            commands.filter(|it| !it.is_read()).for_each(|it| written.insert(it.slot));
        }
        let is_written = |slot| written.contains(slot);
        for (connection, mut parts) in members {
            with_queue(cx, connection, |cx, queue| {
                let (pipeline, count) =
                    (self.pipelines.get_mut(&connection).expect("it is a member"), parts.len());
                lock.keep_granted_commands(cx, queue, &mut parts, is_written);
                shared.update_totals(|it| it.conflicts += u64::from(parts.len() < count));
                self.idle.extend(parts.is_empty().then_some(connection));
                pipeline.send_locked(cx, queue, nonce, parts, count, is_written);
            });
            if lock.queue_ticket.is_none()
                && self.pipelines[&connection].in_flight > 0
                && let Some(state) = cx.connections.get_mut(connection)
            {
                self.closed_loop_clients.begin_round(state, cx.now + lock.round_timeout(cx.now));
                self.last_lock_group_count = lock.group_count();
            }
        }
    }

    /// Panics unless each locked batch waits for exactly one thing: the outcomes of its calls, the choice of its next round,
    /// a place in the next lock, or the groups' answers to its lock.
    pub(crate) fn check_invariants(&self, connections: &Connections) {
        for state in connections.iter() {
            let is_queued = state.batch.queue.as_ref().is_some_and(|queue| !queue.is_empty());
            let is_left = is_queued && state.batch.routing() == BatchRouting::Locked;
            assert!(!is_left || self.pipelines.contains_key(&state.id), "{:?} is left", state.id);
        }
        for (&id, pipeline) in &self.pipelines {
            let routing = connections.get(id).map(|state| state.batch.routing());
            assert_eq!(routing, Some(BatchRouting::Locked), "the burst of {id:?}");
            let members = self.locks.values().flat_map(|lock| &lock.connections).map(|it| it.0);
            let all = self.idle.iter().copied().chain(self.lock_waiters.iter().map(|it| it.0));
            let places = all.chain(members).filter(|&it| it == id).count();
            assert_eq!(places + usize::from(pipeline.in_flight > 0), 1, "{id:?}: {pipeline:?}");
        }
    }
}

/// Calls `act` with mutable access to both a connection's queue and the context that owns the connection.
fn with_queue(cx: &mut Context, id: ConnectionId, act: impl FnOnce(&mut Context, &mut Queue)) {
    let mut state = cx.connections.take_out(id).expect("it has commands in flight");
    act(cx, state.batch.queue.as_mut().expect("a queue stays until its burst ends"));
    cx.connections.put_back(state);
}
