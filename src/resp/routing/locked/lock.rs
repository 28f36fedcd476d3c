//! One lock on the keys of the next commands of several pipelines, with a part in each of their groups.
//!
//! ```text
//! (AWAIT ─▶) TAKE ─▶ the commands, with RELEASE behind them in the same frames
//! ```
//!
//! Once the lock has a key, it waits for no other lock. A pipeline stops at the first command whose keys are refused or
//! not granted in time. Pipelines that make no progress first wait in the groups' queues, without holding any keys.

use sunstar_base::{ConnectionId, GroupId, Micros, Slot, Time};
use sunstar_client::Outcome;
use sunstar_kv::KeyLock;
use sunstar_txn::Step as Kind;
use sunstar_txn::locks::{ACQUIRE_REPLY_PREFIX, ANY_OWNER, LockOp};
use sunstar_wire::retries::Timeout;

use super::wakeup_keys::{may_wake_waiter, repeated_wakeup_keys};
use crate::connection::{CommandQueue, Pending, QueueReason, ReplyShape, SequencerRequest};
use crate::context::Context;
use crate::node::TopologyView;
use crate::plan::AccessMode;

/// About the most bytes of commands sent under one lock, so that all reach the Raft log before the lock expires.
const COMMAND_BYTES_PER_LOCK_MAX: usize = 4 << 20;

/// After the first group grants the lock, the wait for the other groups is limited to this time plus
/// `LOCK_GRANT_LATENCY_FACTOR` times as long as the first one took, or as the slowest usually takes if that is longer.
const LOCK_GRANT_BASE_TIMEOUT: Micros = Micros::from_millis(100);
const LOCK_GRANT_LATENCY_FACTOR: u64 = 4;

/// The timeout for a group to grant a lock. After a longer wait, the lock might expire before the commands arrive.
const LOCK_GRANT_TIMEOUT: Micros = Micros::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct PipelineLock {
    lock_id: u64,
    /// The lock's ticket in the groups' lock queues; `None` if it is requested without queueing.
    pub(super) lock_queue_ticket: Option<u64>,
    phase: LockPhase,
    started_at: Time,
    /// How long the slowest of the lock's groups usually takes.
    usual_latency: Micros,
    pending_replies: usize,
    /// When the current locking phase stops waiting for groups, and continues with the responses received so far.
    deadline: Time,
    /// The connections that share the lock, each with one index into `group_locks` per command.
    pub(super) connections: Vec<(ConnectionId, Vec<usize>)>,
    key_count: usize,
    call_bytes: usize,
    group_locks: Vec<GroupLock>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LockPhase {
    Queued,
    #[default]
    Acquiring,
    Running,
}

#[derive(Debug, Default)]
struct GroupLock {
    /// The Raft group that locks these keys. Taken from the shard map at first, and corrected by the response.
    group: GroupId,
    /// The slot in which the group stores its record of this lock.
    lock_record_slot: Slot,
    keys: Vec<KeyLock>,
    /// The keys of commands, such as `LPUSH`, that may wake a blocked client. When the lock request is sent, this is
    /// narrowed to the keys that the locked commands use more than once.
    wakeup_keys: Vec<KeyLock>,
    /// The keys that the group refused to lock; `None` until it has answered the lock request.
    refused_keys: Option<Vec<KeyLock>>,
    /// The number of commands in flight under this group's lock.
    in_flight_commands: usize,
    /// Whether the release must wait for the commands' outcomes, because it could otherwise overtake one of them.
    must_await_command_replies: bool,
    is_released: bool,
}

impl PipelineLock {
    pub(super) fn new(lock_id: u64, lock_queue_ticket: Option<u64>) -> Self {
        let phase =
            if lock_queue_ticket.is_some() { LockPhase::Queued } else { LockPhase::Acquiring };
        Self { lock_id, lock_queue_ticket, phase, ..Self::default() }
    }

    /// Adds the next `count` commands of a pipeline if they fit the lock's limits, and returns whether they do.
    pub(super) fn try_add_commands(
        &mut self,
        view: &TopologyView,
        connection: ConnectionId,
        queue: &CommandQueue,
        count: usize,
    ) -> bool {
        let commands = queue.iter().take(count);
        let keys =
            self.key_count + commands.clone().map(|it| queue.locks_of(it).len()).sum::<usize>();
        let is_full =
            keys > KeyLock::LOCKS_PER_RECORD_MAX || self.call_bytes >= COMMAND_BYTES_PER_LOCK_MAX;
        if is_full && !self.connections.is_empty() {
            return false;
        }
        let parts = commands.map(|command| {
            let (lock_record_slot, group) = (command.slot, view.group_of(command.slot));
            let locks = &mut self.group_locks;
            let at = locks.iter().position(|part| part.group == group).unwrap_or_else(|| {
                locks.push(GroupLock { group, lock_record_slot, ..Default::default() });
                locks.len() - 1
            });
            locks[at].keys.extend_from_slice(queue.locks_of(command));
            if may_wake_waiter(command.pending.command) {
                locks[at].wakeup_keys.extend_from_slice(queue.locks_of(command));
            }
            self.call_bytes += queue.encoded_command(command).len();
            at
        });
        let parts = parts.collect();
        self.connections.push((connection, parts));
        self.key_count = keys;
        true
    }

    /// Sends each group a request to join its lock queue or to lock its keys, depending on the phase.
    pub(super) fn send_requests(&mut self, cx: &mut Context) {
        use LockOp::{Acquire, QueueForLock};
        (self.started_at, self.deadline, self.pending_replies) =
            (cx.now, cx.now + LOCK_GRANT_TIMEOUT, self.group_locks.len());
        let ticket = self.lock_queue_ticket.unwrap_or(u64::MAX - 1).to_le_bytes();
        for (part, at) in self.group_locks.iter_mut().zip(0..) {
            // Deduplicate only once: a lock that queues first sends its keys twice, to join the queues and to lock.
            if self.phase == LockPhase::Queued || self.lock_queue_ticket.is_none() {
                part.wakeup_keys =
                    repeated_wakeup_keys(&mut part.keys, std::mem::take(&mut part.wakeup_keys));
                KeyLock::normalize(&mut part.keys);
            }
            let (mut keys, mut wakeups) = (Vec::new(), Vec::new());
            KeyLock::encode_list(&part.keys, &mut keys);
            KeyLock::encode_list(&part.wakeup_keys, &mut wakeups);
            let (call, shape) = if self.phase == LockPhase::Queued {
                let call = QueueForLock.encode(&[&ticket, &[&ANY_OWNER[..], &keys].concat()]);
                (call, SequencerRequest::JoinLockQueue(self.lock_id))
            } else {
                let call = Acquire.encode(&[&self.lock_id.to_le_bytes(), &ticket, &keys, &wakeups]);
                (call, SequencerRequest::LockGroupKeys(self.lock_id, at))
            };
            let slot = part.lock_record_slot;
            let latency = cx.calls.client.usual_write_latency(slot);
            // A group that this gateway has not written to may be far away, and gets the whole timeout.
            self.usual_latency = self.usual_latency.max(latency.unwrap_or(LOCK_GRANT_TIMEOUT));
            let sent = cx.submit_short_call(slot, &call, false);
            let background = cx.pending_without_client(AccessMode::Write.on_slot(slot));
            let pending =
                Pending { reply_shape: ReplyShape::ToPipelineSequencer(shape), ..background };
            cx.put_in_flight(sent.expect("its keys are few"), pending);
        }
    }

    /// Handles the outcome of a call from `send_requests`. It is ignored if its phase has ended meanwhile.
    pub(super) fn handle_outcome(
        &mut self,
        call: SequencerRequest,
        outcome: &Outcome<'_>,
        now: Time,
    ) {
        use LockPhase::{Acquiring, Queued};
        use SequencerRequest::{JoinLockQueue, LockGroupKeys};
        let request = (self.phase, call);
        let is_awaited =
            matches!(request, (Queued, JoinLockQueue(_)) | (Acquiring, LockGroupKeys(..)));
        self.pending_replies -= usize::from(is_awaited);
        if let ((Acquiring, LockGroupKeys(_, at)), Outcome::Applied(applied)) = (request, outcome) {
            let part = &mut self.group_locks[at as usize];
            part.group = applied.place.group;
            part.refused_keys =
                applied.value.strip_prefix(ACQUIRE_REPLY_PREFIX).and_then(KeyLock::decode_list);
            let latency = now.since(self.started_at).max(self.usual_latency);
            let grace = Micros(LOCK_GRANT_BASE_TIMEOUT.0 + LOCK_GRANT_LATENCY_FACTOR * latency.0);
            self.deadline = self.deadline.min(now + grace);
        }
    }

    /// Advances locking once all groups have replied or timed out. Returns true when the pipelines' commands may go.
    pub(super) fn start_next_phase_if_ready(&mut self, cx: &mut Context) -> bool {
        if self.phase == LockPhase::Running || self.pending_replies > 0 && cx.now < self.deadline {
            return false;
        }
        if self.phase == LockPhase::Queued {
            // No timeout is counted here: a queue answers only when other clients have released their locks.
            self.phase = LockPhase::Acquiring;
            self.send_requests(cx);
            return false;
        }
        // A request that follows a moving slot is late, but misses no answer.
        let is_missing = |part: &GroupLock| {
            part.refused_keys.is_none()
                && !cx.calls.client.may_have_moved_since(part.lock_record_slot, self.started_at)
        };
        if self.pending_replies > 0 && self.group_locks.iter().any(is_missing) {
            Timeout::Lock.count();
        }
        self.phase = LockPhase::Running;
        true
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (self.phase != LockPhase::Running).then_some(self.deadline)
    }

    /// Returns until when the core delays its next lock request, so that this lock can release its keys first. Without
    /// that deadline, a slow group would stall pipelines that do not use that group.
    pub(super) fn next_lock_deadline(&self) -> Option<Time> {
        let has_answer = self.group_locks.iter().any(|part| part.refused_keys.is_some());
        let until =
            if has_answer { self.deadline } else { self.started_at + LOCK_GRANT_BASE_TIMEOUT };
        (self.phase != LockPhase::Running).then_some(until)
    }

    /// Returns how long other pipelines wait for the commands under this lock, which was granted at `now`.
    pub(super) fn other_pipelines_wait_limit(&self, now: Time) -> Micros {
        Micros(LOCK_GRANT_LATENCY_FACTOR * now.since(self.started_at).0)
            .min(self.deadline.since(self.started_at))
    }

    pub(super) const fn group_count(&self) -> usize {
        self.group_locks.len()
    }

    /// Keeps the commands before the first one whose keys could not be locked, and counts them as in flight. `parts`
    /// has each command's index in `group_locks`, and is truncated to match.
    pub(super) fn truncate_at_refused_lock(
        &mut self,
        cx: &Context,
        queue: &CommandQueue,
        parts: &mut Vec<usize>,
        is_written: impl Fn(Slot) -> bool,
    ) {
        let mut count = 0;
        for (&at, command) in parts.iter().zip(queue.iter()) {
            let (part, is_logged) = (&mut self.group_locks[at], is_written(command.slot));
            let is_granted = part.refused_keys.as_ref().is_some_and(|refused| {
                refused.is_empty()
                    || queue
                        .locks_of(command)
                        .iter()
                        .all(|key| key.conflict_with(refused).is_none())
            });
            let must_skip_log = matches!(
                command.queue_reason,
                QueueReason::AwaitsLocks { may_read_via_log: false }
            );
            if !is_granted || is_logged && must_skip_log {
                break;
            }
            part.must_await_command_replies |=
                !is_logged || cx.calls.client.group_of(command.slot) != Some(part.group);
            part.in_flight_commands += 1;
            count += 1;
        }
        parts.truncate(count);
    }

    /// Records that a command finished in the group `group_locks[part]`. Returns whether to unlock its keys now.
    pub(super) fn end_command(&mut self, part: usize) -> bool {
        let part = &mut self.group_locks[part];
        part.in_flight_commands -= 1;
        part.in_flight_commands == 0 && !part.is_released
    }

    /// Releases the lock in each group, unless that could overtake a command in flight. Returns whether all are released.
    pub(super) fn release(&mut self, cx: &mut Context) -> bool {
        for part in self.group_locks.iter_mut().filter(|_| self.phase == LockPhase::Running) {
            let may_release = !part.must_await_command_replies || part.in_flight_commands == 0;
            if may_release && !std::mem::replace(&mut part.is_released, true) {
                cx.fire_and_forget(part.lock_record_slot, &Kind::Release.of_claim(self.lock_id));
            }
        }
        self.group_locks.iter().all(|part| part.is_released)
    }
}
