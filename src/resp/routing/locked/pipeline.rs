//! One connection's pipeline across groups: chooses how to send its next commands so that they keep their order.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Slot, sources};
use sunstar_client::core::Tail;
use sunstar_client::{self as client, Applied};
use sunstar_txn::{Answer, Step as Kind};

use crate::connection::{
    CommandQueue, Pending, QueuedCommand, ReplyShape, SequencerRequest, WINDOW_MIN,
};
use crate::context::Context;
use crate::plan::AccessMode;
use crate::protocol::{CallResult, Failure};

/// A pipeline with at most this many runs of same-slot commands is sent one run after another, which is hardly slower
/// than locking its keys to send it all at once.
const LOCK_FREE_SLOT_RUNS_MAX: usize = 3;

pub(super) type CommandResults = Vec<(Pending, CallResult)>;

/// How a pipeline's next commands are sent, and how many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendStrategy {
    /// Send this many commands without a lock, because they share one slot and are all reads or all writes.
    OneSlot(usize),
    /// Send this many reads without a lock. Replies are accepted up to the first read whose keys changed recently.
    OptimisticReads(usize),
    /// The commands' keys are locked first.
    LockKeysFirst(usize),
}

/// The state of a client's pipeline that locks its keys to stay in order across groups. Its queue is kept elsewhere.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// The number of the pipeline's requests that were sent in this round and are not answered yet.
    pub(super) in_flight: usize,
    /// Whether any of this pipeline's commands was executed in an earlier round of sending.
    has_progressed: bool,
    /// The number of consecutive lock requests that were granted for only a few of the pipeline's commands.
    lock_refusals: u8,
    /// After even queueing for locks has failed: how many more single-slot batches to send before locking again.
    lock_free_slot_runs_left: usize,
    /// For each pipelined command sent in the current round, what is needed to reply to its client.
    sent_commands: Vec<Pending>,
    /// The ID of the lock on the in-flight commands' keys and, for each command, which of the lock's groups runs it.
    lock_id_and_groups: Option<(u64, Vec<usize>)>,
    /// How many reads this round sent without locks, and how many proved consistent. The others stay queued.
    sent_read_count: usize,
    validated_read_count: usize,
    /// The reads that were optimistically sent without locks, and whose replies may still turn out to be usable.
    pending_reads: VecDeque<OptimisticRead>,
}

/// A lock-free read, whose reply also says in which log entry its keys last changed.
#[derive(Debug)]
struct OptimisticRead {
    /// The group that the read goes to, and an index that this group had committed before this batch of reads was sent.
    commit_index_before_send: (GroupId, Index),
    /// The keyspace hits and misses that the read has reported, packed into one number.
    hits_and_misses: i64,
    reply: Option<CallResult>,
}

impl Pipeline {
    /// Returns sent command number `at`. If its keys are locked, also returns the lock's ID, and the index of the
    /// command's group among the groups that the lock spans.
    pub(super) fn sent_command(&self, at: usize) -> (Pending, Option<(u64, usize)>) {
        let lock = self.lock_id_and_groups.as_ref().map(|(nonce, parts)| (*nonce, parts[at]));
        (self.sent_commands[at], lock)
    }

    /// Whether the pipeline failed to lock its keys so often that it must now queue for them. Queueing takes three
    /// round trips that other pipelines can rarely share, so one failure, usually a coincidence, is not enough.
    pub(super) const fn must_queue_for_locks(&self) -> bool {
        self.lock_refusals >= 2
    }

    /// Decides whether the next commands must lock their keys to stay in order. Some must be queued, none in flight.
    pub(super) fn choose_send_strategy(
        &mut self,
        cx: &Context,
        queue: &mut CommandQueue,
    ) -> SendStrategy {
        let window = commands_before_outage(cx, queue.sendable_commands());
        let mut runs = window.chunk_by(|a, b| a.slot == b.slot && a.is_read() == b.is_read());
        let first = runs.next().map_or(0, <[_]>::len);
        let reads = window.iter().take_while(|it| it.is_read()).count();
        // Send the leading reads separately and lock-free, if they fill the send window or are numerous.
        let is_worth_round =
            reads == window.len() || reads >= WINDOW_MIN || self.lock_free_slot_runs_left > 0;
        if reads > first && is_worth_round {
            SendStrategy::OptimisticReads(reads)
        } else if self.lock_free_slot_runs_left == 0
            && runs.nth(LOCK_FREE_SLOT_RUNS_MAX - 1).is_some()
        {
            SendStrategy::LockKeysFirst(window.len())
        } else {
            self.lock_free_slot_runs_left = self.lock_free_slot_runs_left.saturating_sub(1);
            SendStrategy::OneSlot(first)
        }
    }

    pub(super) fn send_without_lock(
        &mut self,
        cx: &mut Context,
        queue: &mut CommandQueue,
        count: usize,
    ) {
        cx.calls.client.share_stream(true);
        self.send_commands(cx, queue, &[], count, QueuedCommand::is_read);
        cx.calls.client.share_stream(false);
    }

    /// Sends the first `count` commands as reads without locks. `known` returns the last log index seen from a group,
    /// which is used to detect keys that changed after the reads were sent.
    pub(super) fn send_optimistic_reads(
        &mut self,
        cx: &mut Context,
        queue: &mut CommandQueue,
        count: usize,
        known: impl Fn(GroupId) -> Index,
    ) {
        let head = Kind::Age.head();
        queue.begin_send_round(cx.now);
        cx.calls.client.split_speculative_frames(queue.wide_frame_reads_max.take());
        (self.sent_read_count, self.in_flight) = (count, count);
        for (at, command) in queue.iter().take(count).enumerate() {
            let group = cx.topology.group_of(command.slot);
            let commit_index_before_send = (group, known(group));
            let read = OptimisticRead { commit_index_before_send, hits_and_misses: 0, reply: None };
            self.pending_reads.push_back(read);
            let call = queue.encoded_command(command);
            send(cx, SequencerRequest::OptimisticRead(at), command, &head, call, true);
        }
    }

    /// Sends the `parts.len()` commands whose keys were locked, out of the `requested` ones. If a command under the
    /// same lock writes to a slot (`is_written`), reads of that slot go through the Raft log to stay in order.
    pub(super) fn send_under_lock(
        &mut self,
        cx: &mut Context,
        queue: &mut CommandQueue,
        nonce: u64,
        parts: Vec<usize>,
        requested: usize,
        is_written: impl Fn(Slot) -> bool,
    ) {
        let (head, count) = (Kind::Within.of_claim(nonce), parts.len());
        queue.record_attempt_counts(requested, requested - count);
        let is_refused = count < requested && count <= LOCK_FREE_SLOT_RUNS_MAX;
        let gives_up = is_refused && self.must_queue_for_locks();
        self.lock_free_slot_runs_left = if gives_up { LOCK_FREE_SLOT_RUNS_MAX + 1 } else { 0 };
        self.lock_refusals = if is_refused && !gives_up { self.lock_refusals + 1 } else { 0 };
        self.lock_id_and_groups = Some((nonce, parts));
        self.send_commands(cx, queue, &head, count, |it| it.is_read() && !is_written(it.slot));
    }

    /// Sends `count` queued commands, each prefixed with `head`. Reads for which `skips_log` is true bypass the log.
    fn send_commands(
        &mut self,
        cx: &mut Context,
        queue: &mut CommandQueue,
        head: &[u8],
        count: usize,
        skips_log: impl Fn(&QueuedCommand) -> bool,
    ) {
        queue.begin_send_round(cx.now);
        cx.calls.client.split_speculative_frames(queue.wide_frame_reads_max.take());
        self.in_flight = count;
        self.sent_commands.reserve(count);
        for at in 0..count {
            let command = queue.pop().expect("the round was chosen from the queue");
            let call = queue.encoded_command(&command);
            send(cx, SequencerRequest::Command(at), &command, head, call, skips_log(&command));
            self.sent_commands.push(command.pending);
        }
    }

    /// Records the keyspace hits and misses of a read sent without locks. If another group than expected answered, the
    /// commit index noted for validating the read belongs to the wrong log, and is cleared.
    pub(super) fn record_read_lookups(&mut self, at: usize, applied: &Applied<'_>) {
        let Some(read) = self.pending_reads.get_mut(at - self.validated_read_count) else { return };
        read.hits_and_misses = applied.number;
        if read.commit_index_before_send.0 != applied.place.group {
            read.commit_index_before_send.1 = Index::ZERO;
        }
    }

    /// Handles the reply to a read sent without locks, and delivers accepted replies. Returns their hits and misses.
    ///
    /// Replies whose keys had not changed recently all show the state when the reads were sent. The first reply with a
    /// changed key shows a later state, which still keeps the pipeline's order. The reads after it are retried.
    pub(super) fn on_read_reply(
        &mut self,
        queue: &mut CommandQueue,
        at: usize,
        reply: CallResult,
        replies: &mut CommandResults,
    ) -> i64 {
        let position = at - self.validated_read_count;
        let Some(entry) = self.pending_reads.get_mut(position) else { return 0 };
        entry.reply = Some(reply);
        let mut all_lookups = 0;
        while let Some(read) = self.pending_reads.pop_front_if(|it| it.reply.is_some())
            && let Some(reply) = read.reply
        {
            let mut is_old = true;
            let reply = reply.map(|bytes| match Answer::read(&bytes) {
                Some(Answer::Stamped(changed, reply)) => {
                    is_old = changed <= read.commit_index_before_send.1.0;
                    bytes.slice_ref(reply)
                }
                _ => bytes,
            });
            let command = queue.pop().expect("an aged read stays until it counts");
            replies.push((command.pending, reply));
            self.validated_read_count += 1;
            all_lookups += read.hits_and_misses;
            if !is_old {
                self.pending_reads.clear();
            }
        }
        all_lookups
    }

    /// Adapts the send window once all sent commands are answered, and fails queued commands that an outage affects.
    pub(super) fn end_send_round(
        &mut self,
        cx: &Context,
        queue: &mut CommandQueue,
        replies: &mut CommandResults,
    ) {
        // Adjust how many commands are sent at once to the share of failed lock-free reads. Ignore a pipeline's first
        // reads, which may fail only because the gateway knew outdated log indexes.
        if self.sent_read_count > 0 && self.has_progressed {
            let failed = self.sent_read_count - self.validated_read_count;
            queue.record_attempt_counts(self.sent_read_count, failed);
        }
        self.has_progressed |= self.validated_read_count + self.sent_commands.len() > 0;
        (self.sent_read_count, self.validated_read_count, self.lock_id_and_groups) = (0, 0, None);
        self.sent_commands.clear();
        let hit = queue.end_send_round(&cx.topology).into_iter();
        replies.extend(hit.map(|(it, rejection)| (it.pending, Err(Failure::Rejected(rejection)))));
    }
}

/// Submits a queued command to its group: the prefix `head`, then the encoded command `call`.
fn send(
    cx: &mut Context,
    kind: SequencerRequest,
    command: &QueuedCommand,
    head: &[u8],
    call: &[u8],
    reads: bool,
) {
    let &QueuedCommand { pending, slot, .. } = command;
    cx.calls.client.speculate(pending.is_speculative);
    let ticket = if let Some((_, rest)) = sources::split(call) {
        // Insert `head` after the Lua sources. They must come first, so those that the group has can be stripped.
        let whole = [&call[..call.len() - rest.len()], head, rest].concat();
        cx.submit_short_call(slot, &whole, reads)
    } else {
        let write = |frame: &mut Vec<u8>| frame.extend_from_slice(call);
        let begun = client::Command::CallSlot { slot, call: head, reads };
        cx.submit(begun, Some(&Tail::new(call.len(), &write)), slot)
    };
    cx.calls.client.speculate(false);
    let mode =
        if command.is_read() && !reads { AccessMode::ReadViaLog } else { pending.access.mode };
    let reply_shape = ReplyShape::ToPipelineSequencer(kind);
    let pending = Pending { reply_shape, access: mode.on_slot(slot), ..pending };
    cx.put_in_flight(ticket.expect("a locked batch has only short calls"), pending);
}

/// Returns the commands to send next: those before the first whose group seems down. If that is the very first, returns
/// only the leading commands on its slot. So no locks are held in healthy groups while waiting for it.
fn commands_before_outage<'a>(cx: &Context, commands: &'a [QueuedCommand]) -> &'a [QueuedCommand] {
    if cx.group_outages.is_empty() {
        return commands;
    }
    let count = match commands.iter().position(|it| cx.slot_seems_down(it.slot)) {
        Some(0) => commands.iter().take_while(|it| it.slot == commands[0].slot).count(),
        position => position.unwrap_or(commands.len()),
    };
    &commands[..count]
}
