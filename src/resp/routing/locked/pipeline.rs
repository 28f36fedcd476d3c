//! One connection's pipeline across groups: chooses how to send its next commands so that they keep their order.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Slot, sources};
use sunstar_client::core::Tail;
use sunstar_client::{self as client, Applied};
use sunstar_txn::{Answer, Step as Kind};

use crate::connection::{Pending, Queue, QueuedCommand, ReplyShape, SequencerCall, WINDOW_MIN};
use crate::context::Context;
use crate::plan::AccessMode;
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{CallResult, Failure};

/// The maximum number of single-slot command sequences that are sent one by one, which is hardly slower than a lock.
const LOCK_FREE_RUNS_MAX: usize = 3;

pub(super) type CommandResults = Vec<(Pending, CallResult)>;

/// How a pipeline's next commands are sent, and how many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendStrategy {
    /// Send this many commands without a lock, because they share one slot and are all reads or all writes.
    OneSlot(usize),
    /// Send this many reads without a lock. Replies are accepted up to the first read whose keys changed recently.
    OptimisticReads(usize),
    /// The commands' keys are locked first.
    Locked(usize),
}

/// The state of one connection's lock-ordered pipeline, apart from its queued commands.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    /// The number of the pipeline's requests that were sent in this round and are not answered yet.
    pub(super) in_flight: usize,
    /// Whether any of this pipeline's commands was executed in an earlier round of sending.
    has_progressed: bool,
    /// The number of consecutive lock requests that were granted for only a few of the pipeline's commands.
    lock_refusals: u8,
    /// How many runs of same-slot commands to send without locks, after locking failed even through the lock queues.
    lock_free_runs_left: usize,
    /// A group does not support optimistic reads yet, because it adopts a cluster version slightly after the gateway.
    has_outdated_group: bool,
    /// The reply state of each pipelined command that was dequeued and sent in this round.
    sent_commands: Vec<Pending>,
    /// The nonce of the key lock that covers the commands in flight, and each command's group index in that lock.
    lock: Option<(u64, Vec<usize>)>,
    /// The numbers of optimistic reads that this round has sent and accepted. Unaccepted ones stay in the queue.
    reads_sent: usize,
    reads_accepted: usize,
    /// The reads sent without locks whose replies may still pass validation.
    pending_reads: VecDeque<OptimisticRead>,
}

/// A lock-free read, whose reply also says in which log entry its keys last changed.
#[derive(Debug)]
struct OptimisticRead {
    /// The read's group, and a log index that it had committed before any read of this round was sent.
    committed_before_send: (GroupId, Index),
    /// The keyspace hits and misses that the read has reported, packed into one number.
    hits_and_misses: i64,
    reply: Option<CallResult>,
}

impl Pipeline {
    /// Returns the sent command at index `at`, with its pipeline lock's nonce and its group's index in that lock.
    pub(super) fn sent_command(&self, at: usize) -> (Pending, Option<(u64, usize)>) {
        (self.sent_commands[at], self.lock.as_ref().map(|(nonce, parts)| (*nonce, parts[at])))
    }

    /// Whether the pipeline was refused its key locks so often that it must now wait in the groups' lock queues. That
    /// takes three round trips and is rarely shared, so a single refusal, usually a coincidence, does not trigger it.
    pub(super) const fn is_starved(&self) -> bool {
        self.lock_refusals >= 2
    }

    /// Chooses whether the next queued commands are sent with key locks. One must be queued, and none in flight.
    pub(super) fn choose_strategy(&mut self, cx: &Context, queue: &mut Queue) -> SendStrategy {
        let window = commands_before_outage(cx, queue.send_window());
        let mut runs = window.chunk_by(|a, b| a.slot == b.slot && a.is_read() == b.is_read());
        let first = runs.next().map_or(0, <[_]>::len);
        let reads = window.iter().take_while(|it| it.is_read()).count();
        // Send the leading reads separately and lock-free, if they fill the send window or are numerous.
        let is_worth_round =
            reads == window.len() || reads >= WINDOW_MIN || self.lock_free_runs_left > 0;
        if self.has_outdated_group {
            SendStrategy::OneSlot(first)
        } else if reads > first && is_worth_round {
            SendStrategy::OptimisticReads(reads)
        } else if self.lock_free_runs_left == 0
            && cx.rules.has_locked_batches()
            && runs.nth(LOCK_FREE_RUNS_MAX - 1).is_some()
        {
            SendStrategy::Locked(window.len())
        } else {
            self.lock_free_runs_left = self.lock_free_runs_left.saturating_sub(1);
            SendStrategy::OneSlot(first)
        }
    }

    pub(super) fn send_unlocked(&mut self, cx: &mut Context, queue: &mut Queue, count: usize) {
        cx.calls.client.share_stream(true);
        self.send_commands(cx, queue, &[], count, QueuedCommand::is_read);
        cx.calls.client.share_stream(false);
    }

    /// Sends the first `count` commands as optimistic reads. `known`: the last log index that the gateway has seen of a
    /// group.
    pub(super) fn send_optimistic_reads(
        &mut self,
        cx: &mut Context,
        queue: &mut Queue,
        count: usize,
        known: impl Fn(GroupId) -> Index,
    ) {
        let head = Kind::Age.head();
        queue.begin_round(cx.now);
        (self.reads_sent, self.in_flight) = (count, count);
        for (at, command) in queue.iter().take(count).enumerate() {
            let group = cx.view.group_of(command.slot);
            let committed_before_send = (group, known(group));
            let read = OptimisticRead { committed_before_send, hits_and_misses: 0, reply: None };
            self.pending_reads.push_back(read);
            let call = queue.encoded_command(command);
            send(cx, SequencerCall::OptimisticRead(at), command, &head, call, true);
        }
    }

    /// Sends the commands whose locks were granted: one per entry of `parts`, out of `requested`. A read of a slot that
    /// `is_written` under the same lock goes through the log, to stay ordered with those writes.
    pub(super) fn send_locked(
        &mut self,
        cx: &mut Context,
        queue: &mut Queue,
        nonce: u64,
        parts: Vec<usize>,
        requested: usize,
        is_written: impl Fn(Slot) -> bool,
    ) {
        let (head, count) = (Kind::Within.of_claim(nonce), parts.len());
        queue.record_attempts(requested, requested - count);
        let is_refused = count < requested && count <= LOCK_FREE_RUNS_MAX;
        self.lock_free_runs_left =
            if is_refused && self.is_starved() { LOCK_FREE_RUNS_MAX + 1 } else { 0 };
        self.lock_refusals =
            if is_refused && !self.is_starved() { self.lock_refusals + 1 } else { 0 };
        self.lock = Some((nonce, parts));
        self.send_commands(cx, queue, &head, count, |it| it.is_read() && !is_written(it.slot));
    }

    /// Sends the first `count` commands, prefixed with `head`. Those that `skips_log` selects are sent as plain reads.
    fn send_commands(
        &mut self,
        cx: &mut Context,
        queue: &mut Queue,
        head: &[u8],
        count: usize,
        skips_log: impl Fn(&QueuedCommand) -> bool,
    ) {
        queue.begin_round(cx.now);
        self.in_flight = count;
        self.sent_commands.reserve(count);
        for at in 0..count {
            let command = queue.pop().expect("the round was chosen from the queue");
            let call = queue.encoded_command(&command);
            send(cx, SequencerCall::Command(at), &command, head, call, skips_log(&command));
            self.sent_commands.push(command.pending);
        }
    }

    /// Records a lock-free read's hits and misses. If an unexpected group answered, clears the log index against which
    /// the read is validated.
    pub(super) fn record_applied(&mut self, at: usize, applied: &Applied<'_>) {
        let Some(read) = self.pending_reads.get_mut(at - self.reads_accepted) else { return };
        read.hits_and_misses = applied.number;
        if read.committed_before_send.0 != applied.place.group {
            read.committed_before_send.1 = Index::ZERO;
        }
    }

    /// Handles the reply to an optimistic read, and releases accepted replies at once. Returns their hits and misses.
    ///
    /// Replies whose keys had not changed recently were all valid when the reads were sent. The first other reply was
    /// valid later, so it is accepted too. Later reads are retried.
    pub(super) fn on_read_reply(
        &mut self,
        queue: &mut Queue,
        at: usize,
        reply: CallResult,
        replies: &mut CommandResults,
    ) -> i64 {
        let Some(entry) = self.pending_reads.get_mut(at - self.reads_accepted) else { return 0 };
        entry.reply = Some(reply);
        let mut all_lookups = 0;
        while let Some(read) = self.pending_reads.pop_front_if(|it| it.reply.is_some())
            && let Some(reply) = read.reply
        {
            if reply.as_ref().is_err_and(Failure::is_unknown_call) {
                self.has_outdated_group = true;
                self.pending_reads.clear();
                break;
            }
            let mut is_old = true;
            let reply = reply.map(|bytes| match Answer::read(&bytes) {
                Some(Answer::Stamped(changed, reply)) => {
                    is_old = changed <= read.committed_before_send.1.0
                        || is_planted(PlantedBug::AgesIgnored);
                    bytes.slice_ref(reply)
                }
                _ => bytes,
            });
            let command = queue.pop().expect("an aged read stays until it counts");
            replies.push((command.pending, reply));
            self.reads_accepted += 1;
            all_lookups += read.hits_and_misses;
            if !is_old {
                self.pending_reads.clear();
            }
        }
        all_lookups
    }

    /// Ends a fully answered round of commands: adapts the send window, and fails those that an outage would stop.
    pub(super) fn end_round(
        &mut self,
        cx: &Context,
        queue: &mut Queue,
        replies: &mut CommandResults,
    ) {
        // Do not adapt the send window to the first lock-free reads: they may have failed validation only because the
        // gateway's last known log indexes were stale.
        if self.reads_sent > 0 && self.has_progressed {
            queue.record_attempts(self.reads_sent, self.reads_sent - self.reads_accepted);
        }
        self.has_progressed |= self.reads_accepted + self.sent_commands.len() > 0;
        (self.reads_sent, self.reads_accepted, self.lock) = (0, 0, None);
        self.sent_commands.clear();
        let hit = queue.end_round(&cx.view).into_iter();
        replies.extend(hit.map(|(it, rejection)| (it.pending, Err(Failure::Rejected(rejection)))));
    }
}

/// Submits a queued command to its group: the prefix `head`, then the encoded command `call`.
fn send(
    cx: &mut Context,
    kind: SequencerCall,
    command: &QueuedCommand,
    head: &[u8],
    call: &[u8],
    reads: bool,
) {
    let &QueuedCommand { pending, slot, .. } = command;
    let ticket = if let Some((_, rest)) = sources::split(call) {
        // Script sources stay at the front of the call, where the client core omits those that the group has.
        let whole = [&call[..call.len() - rest.len()], head, rest].concat();
        cx.submit_short_call(slot, &whole, reads)
    } else {
        let write = |frame: &mut Vec<u8>| frame.extend_from_slice(call);
        let begun = client::Command::CallSlot { slot, call: head, reads };
        cx.submit(begun, Some(&Tail::new(call.len(), &write)), slot)
    };
    let mode =
        if command.is_read() && !reads { AccessMode::LoggedRead } else { pending.access.mode };
    let pending =
        Pending { shape: ReplyShape::ToSequencer(kind), access: mode.on_slot(slot), ..pending };
    cx.put_in_flight(ticket.expect("a locked batch has only short calls"), pending);
}

/// Returns the commands that precede the first one whose group seems down. If there are none, returns the leading
/// commands on that command's slot. This avoids holding locks in healthy groups during the outage.
fn commands_before_outage<'a>(cx: &Context, commands: &'a [QueuedCommand]) -> &'a [QueuedCommand] {
    if cx.outages.is_empty() {
        return commands;
    }
    let count = match commands.iter().position(|it| cx.slot_seems_down(it.slot)) {
        Some(0) => commands.iter().take_while(|it| it.slot == commands[0].slot).count(),
        position => position.unwrap_or(commands.len()),
    };
    &commands[..count]
}
