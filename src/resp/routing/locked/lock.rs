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
use sunstar_txn::locks::{ACQUIRED_PREFIX, ANY_OWNER, LockOp};

use super::wakeup_keys::{may_wake_waiter, repeated_wakeup_keys};
use crate::connection::{Pending, Queue, QueueReason, ReplyShape, SequencerCall};
use crate::context::Context;
use crate::node::TopologyView;
use crate::plan::AccessMode;
use crate::planted::{PlantedBug, is_planted};

/// The approximate limit on the bytes of calls under one lock. All of them must reach the log before the lock expires.
const LOCKED_BYTES_MAX: usize = 4 << 20;

/// Once one group has granted the lock, the others get this long, plus `GRANT_GRACE_FACTOR` times its latency.
const GRANT_GRACE_BASE: Micros = Micros::from_millis(100);
const GRANT_GRACE_FACTOR: u64 = 4;

/// The timeout for a group to grant a lock. After a longer wait, the lock might expire before the commands arrive.
const GRANT_TIMEOUT: Micros = Micros::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct PipelineLock {
    nonce: u64,
    /// The lock's ticket in the groups' lock queues; `None` if it is requested without queueing.
    pub(super) queue_ticket: Option<u64>,
    phase: LockPhase,
    started_at: Time,
    pending_replies: usize,
    /// When the current phase times out, and the lock proceeds with the responses received so far.
    deadline: Time,
    /// The connections that share the lock, each with one index into `groups` per command.
    pub(super) connections: Vec<(ConnectionId, Vec<usize>)>,
    keys: usize,
    call_bytes: usize,
    groups: Vec<GroupLock>,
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
    /// The group that locks these keys: first as the shard map predicts, then the one that actually responded.
    group: GroupId,
    /// The slot in which the group stores its record of this lock.
    lock_record_slot: Slot,
    keys: Vec<KeyLock>,
    /// The keys on which a push may wake a blocked client. Once the lock is requested, only keys used more than once
    /// remain.
    wakeup_keys: Vec<KeyLock>,
    /// The keys that the group has not granted, once it has answered.
    refused_keys: Option<Vec<KeyLock>>,
    /// The number of commands in flight under this group's lock.
    in_flight: usize,
    /// Whether the release must wait for the commands' outcomes, because it could otherwise overtake one of them.
    delays_release: bool,
    is_released: bool,
}

impl PipelineLock {
    pub(super) fn new(nonce: u64, queue_ticket: Option<u64>) -> Self {
        let phase = if queue_ticket.is_some() { LockPhase::Queued } else { LockPhase::Acquiring };
        Self { nonce, queue_ticket, phase, ..Self::default() }
    }

    /// Adds the next `count` commands of a pipeline if they fit the lock's limits, and returns whether they do.
    pub(super) fn try_add_commands(
        &mut self,
        view: &TopologyView,
        connection: ConnectionId,
        queue: &Queue,
        count: usize,
    ) -> bool {
        let commands = queue.iter().take(count);
        let keys = self.keys + commands.clone().map(|it| queue.keys_of(it).len()).sum::<usize>();
        let is_full = keys > KeyLock::LIST_MAX || self.call_bytes >= LOCKED_BYTES_MAX;
        if is_full && !self.connections.is_empty() {
            return false;
        }
        let parts = commands.map(|command| {
            let (lock_record_slot, group) = (command.slot, view.group_of(command.slot));
            let at = self.groups.iter().position(|part| part.group == group).unwrap_or_else(|| {
                self.groups.push(GroupLock { group, lock_record_slot, ..GroupLock::default() });
                self.groups.len() - 1
            });
            self.groups[at].keys.extend_from_slice(queue.keys_of(command));
            if may_wake_waiter(command.pending.command) {
                self.groups[at].wakeup_keys.extend_from_slice(queue.keys_of(command));
            }
            self.call_bytes += queue.encoded_command(command).len();
            at
        });
        let parts = parts.collect();
        self.connections.push((connection, parts));
        self.keys = keys;
        true
    }

    /// Sends each group a request to join its lock queue or to lock its keys, depending on the phase.
    pub(super) fn send_requests(&mut self, cx: &mut Context) {
        (self.started_at, self.deadline, self.pending_replies) =
            (cx.now, cx.now + GRANT_TIMEOUT, self.groups.len());
        let ticket = self.queue_ticket.unwrap_or(u64::MAX - 1).to_le_bytes();
        for (part, at) in self.groups.iter_mut().zip(0..) {
            // A lock that first joins the lock queues sends its keys twice; deduplicate them only the first time.
            if self.phase == LockPhase::Queued || self.queue_ticket.is_none() {
                part.wakeup_keys =
                    repeated_wakeup_keys(&mut part.keys, std::mem::take(&mut part.wakeup_keys));
                KeyLock::normalize(&mut part.keys);
            }
            let (mut keys, mut wakeups) = (Vec::new(), Vec::new());
            KeyLock::write_list(&part.keys, &mut keys);
            KeyLock::write_list(&part.wakeup_keys, &mut wakeups);
            let (call, shape) = if self.phase == LockPhase::Queued {
                let call =
                    LockOp::QueueForLock.encode(&[&ticket, &[&ANY_OWNER[..], &keys].concat()]);
                (call, SequencerCall::JoinLockQueue(self.nonce))
            } else {
                let call =
                    LockOp::Lock.encode(&[&self.nonce.to_le_bytes(), &ticket, &keys, &wakeups]);
                (call, SequencerCall::Lock(self.nonce, at))
            };
            let slot = part.lock_record_slot;
            let sent = cx.submit_short_call(slot, &call, false);
            let background = cx.background_pending(AccessMode::Write.on_slot(slot));
            let pending = Pending { shape: ReplyShape::ToSequencer(shape), ..background };
            cx.put_in_flight(sent.expect("its keys are few"), pending);
        }
    }

    /// Handles the outcome of a call from `send_requests`. It is ignored if its phase has ended meanwhile.
    pub(super) fn handle_outcome(&mut self, call: SequencerCall, outcome: &Outcome<'_>, now: Time) {
        self.pending_replies -= usize::from(matches!(
            (self.phase, call),
            (LockPhase::Queued, SequencerCall::JoinLockQueue(_))
                | (LockPhase::Acquiring, SequencerCall::Lock(..))
        ));
        if let (LockPhase::Acquiring, SequencerCall::Lock(_, at), Outcome::Applied(applied)) =
            (self.phase, call, outcome)
        {
            let part = &mut self.groups[at as usize];
            part.group = applied.place.group;
            part.refused_keys =
                applied.value.strip_prefix(ACQUIRED_PREFIX).and_then(KeyLock::read_list);
            let grace =
                Micros(GRANT_GRACE_BASE.0 + GRANT_GRACE_FACTOR * now.since(self.started_at).0);
            self.deadline = self.deadline.min(now + grace);
        }
    }

    /// Starts the next phase once all groups have responded or timed out. Returns whether to send the commands now.
    pub(super) fn advance(&mut self, cx: &mut Context) -> bool {
        if self.phase == LockPhase::Running || self.pending_replies > 0 && cx.now < self.deadline {
            return false;
        }
        if self.phase == LockPhase::Queued {
            self.phase = LockPhase::Acquiring;
            self.send_requests(cx);
            return false;
        }
        self.phase = LockPhase::Running;
        true
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (self.phase != LockPhase::Running).then_some(self.deadline)
    }

    /// Returns the time until which the core's next lock waits for this lock's release, so that it finds its keys free.
    /// The limit keeps a slow group from stalling pipelines that do not need it.
    pub(super) fn delays_next_lock_until(&self) -> Option<Time> {
        let has_answer = self.groups.iter().any(|part| part.refused_keys.is_some());
        let until = if has_answer { self.deadline } else { self.started_at + GRANT_GRACE_BASE };
        (self.phase != LockPhase::Running).then_some(until)
    }

    /// Returns how long other pipelines wait for the commands under this lock, which was granted at `now`.
    pub(super) fn round_timeout(&self, now: Time) -> Micros {
        Micros(GRANT_GRACE_FACTOR * now.since(self.started_at).0)
            .min(self.deadline.since(self.started_at))
    }

    pub(super) const fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Truncates `parts` (one per command) at the first command whose lock was refused; counts those kept as in flight.
    pub(super) fn keep_granted_commands(
        &mut self,
        cx: &Context,
        queue: &Queue,
        parts: &mut Vec<usize>,
        is_written: impl Fn(Slot) -> bool,
    ) {
        let mut count = 0;
        for (&at, command) in parts.iter().zip(queue.iter()) {
            let (part, is_logged) = (&mut self.groups[at], is_written(command.slot));
            let is_granted = part.refused_keys.as_ref().is_some_and(|refused| {
                refused.is_empty()
                    || queue.keys_of(command).iter().all(|key| key.conflict_with(refused).is_none())
                    || is_planted(PlantedBug::ClaimsIgnored)
            });
            let must_skip_log =
                matches!(command.reason, QueueReason::Locked { may_log_read: false });
            if !is_granted || is_logged && must_skip_log {
                break;
            }
            part.delays_release |=
                !is_logged || cx.calls.client.group_of(command.slot) != Some(part.group);
            part.in_flight += 1;
            count += 1;
        }
        parts.truncate(count);
    }

    /// Records that a command under the group lock at index `part` has completed. Returns whether to release that lock now.
    pub(super) fn end_command(&mut self, part: usize) -> bool {
        let part = &mut self.groups[part];
        part.in_flight -= 1;
        part.in_flight == 0 && !part.is_released
    }

    /// Releases the lock in each group where the release cannot overtake a command. Returns whether all are released.
    pub(super) fn release(&mut self, cx: &mut Context) -> bool {
        for part in self.groups.iter_mut().filter(|_| self.phase == LockPhase::Running) {
            let may_release = !part.delays_release || part.in_flight == 0;
            if may_release && !std::mem::replace(&mut part.is_released, true) {
                cx.fire_and_forget(part.lock_record_slot, &Kind::Release.of_claim(self.nonce));
            }
        }
        self.groups.iter().all(|part| part.is_released)
    }
}
