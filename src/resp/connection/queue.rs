//! A connection's commands that count as in flight, but still wait to be sent to a group. They are sent in the client's
//! order.
//!
//! | A command is here because | It is sent by |
//! |---|---|
//! | it is part of a locked batch | the sequencer (`routing/locked`) |
//! | its group has stopped its chain at an earlier command: a slot was locked or had left, or a script needed another group | `context/resending.rs`, once that command has its reply |
//! | the log has refused it together with a logged read | `context/resending.rs`, outside the log (`logged_reads.rs`) |
//!
//! **Window.** Commands are sent in rounds. A round has at most twice as many as got through in the last one, so a
//! batch that is stopped at every command still costs linear time.
//!
//! **Outages.** Once a command has timed out waiting for its group or slot, the queued commands for that group or slot
//! get its error. Otherwise each of them would wait as long again.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::{Micros, Slot, Time};
use sunstar_client::core::Parked;
use sunstar_client::{Doubt, Outcome, Rejection};
use sunstar_kv::{KeyLock, LockMode, add_locks_for_declared_keys, lock_for_key};

use super::pending::Pending;
use crate::node::TopologyView;
use crate::plan::AccessMode;

/// The maximum number of a connection's commands in flight, and so the largest send window.
pub(crate) const IN_FLIGHT_COMMANDS_MAX: usize = 1_024;

/// The smallest send window: the number of commands that may always be sent in one round.
pub(crate) const WINDOW_MIN: usize = 8;

/// The approximate limit on the bytes of calls that are sent in one round.
const SEND_WINDOW_BYTES: usize = 1 << 20;

/// A command that fails after waiting this long indicates that its group is down. A quicker failure is ignored, because
/// it has not held up the commands behind it.
const OUTAGE_DURATION_MIN: Micros = Micros::from_secs(1);

/// The most keys that a command locks one by one. A command with more locks its whole slot.
const KEY_LOCKS_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) struct CommandQueue {
    /// The queued commands, in the order in which the client sent them.
    commands: VecDeque<QueuedCommand>,
    /// The queued commands that lock their keys to stay in order, encoded one after another.
    calls: Vec<u8>,
    /// The key locks that the queued commands need. Reads take write locks, since they may find their key expired.
    needed_key_locks: Vec<KeyLock>,
    /// The maximum number of commands to send in the next round.
    send_window: usize,
    /// How many reads share a frame, until the first round of a wide batch (`speculation.rs`). That round sends them all.
    pub(crate) wide_frame_reads_max: Option<usize>,
    /// When commands were last sent from this queue.
    last_sent_at: Time,
    /// The number of commands attempted in the last send round; `unexecuted_count` counts those that did not run.
    last_round_attempt_count: usize,
    unexecuted_count: usize,
    /// The slot and error of a command that timed out waiting for its group, since queued commands were last sent.
    timed_out_slot_and_error: Option<(Slot, Rejection)>,
}

#[derive(Debug)]
pub(crate) struct QueuedCommand {
    pub(crate) pending: Pending,
    pub(crate) slot: Slot,
    pub(crate) queue_reason: QueueReason,
    /// Where the command is in the queue's `calls`; `key_lock_range` is the same for `needed_key_locks`. Both ranges are empty unless
    /// the command's pipeline locks its keys.
    call_range: Range<usize>,
    key_lock_range: Range<usize>,
}

#[derive(Debug)]
pub(crate) enum QueueReason {
    /// The command waits for key locks, which keep its pipeline in order across groups. With `may_read_via_log`, a read may
    /// go through the Raft log together with the writes.
    AwaitsLocks { may_read_via_log: bool },
    /// The command has not run, because its group stopped at an earlier command in the same frame.
    BehindStoppedCommand(Parked),
    /// The group refused to log the command's frame. The client gets this error unless the command can be retried.
    Refused(Rejection),
}

impl Default for CommandQueue {
    fn default() -> Self {
        Self {
            commands: VecDeque::new(),
            calls: Vec::new(),
            needed_key_locks: Vec::new(),
            send_window: IN_FLIGHT_COMMANDS_MAX,
            wide_frame_reads_max: None,
            last_sent_at: Time(0),
            last_round_attempt_count: 0,
            unexecuted_count: 0,
            timed_out_slot_and_error: None,
        }
    }
}

impl CommandQueue {
    /// Queues a command of a pipeline that locks its keys. `write` encodes it; `key` is its only key, if that is known.
    pub(super) fn push(
        &mut self,
        pending: Pending,
        may_read_via_log: bool,
        slot: Slot,
        key: Option<&[u8]>,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let locks = &mut self.needed_key_locks;
        let (start, first) = (self.calls.len(), locks.len());
        write(&mut self.calls);
        if let Some(key) = key {
            locks.push(lock_for_key(slot, key, LockMode::Exclusive));
        } else if add_locks_for_declared_keys(&self.calls[start..], locks)
            && (1..=KEY_LOCKS_MAX).contains(&(locks.len() - first))
        {
            locks[first..].iter_mut().for_each(|key| *key = key.to_exclusive());
        } else {
            locks.splice(first.., [KeyLock::of_whole_slot(slot, LockMode::Exclusive)]);
        }
        let (call_range, key_lock_range) = (start..self.calls.len(), first..locks.len());
        let queue_reason = QueueReason::AwaitsLocks { may_read_via_log };
        let command = QueuedCommand { pending, slot, queue_reason, call_range, key_lock_range };
        self.commands.push_back(command);
    }

    /// Requeues a command that was sent but did not run, preserving the client's order.
    pub(crate) fn requeue(&mut self, pending: Pending, slot: Slot, queue_reason: QueueReason) {
        let at =
            self.commands.partition_point(|it| it.pending.reply_position < pending.reply_position);
        let command =
            QueuedCommand { pending, slot, queue_reason, call_range: 0..0, key_lock_range: 0..0 };
        self.commands.insert(at, command);
        self.unexecuted_count += 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &QueuedCommand> + Clone {
        self.commands.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut QueuedCommand> {
        self.commands.iter_mut()
    }

    pub(crate) fn pop(&mut self) -> Option<QueuedCommand> {
        self.commands.pop_front()
    }

    pub(crate) fn pop_if(
        &mut self,
        can_send: impl FnOnce(&QueuedCommand) -> bool,
    ) -> Option<QueuedCommand> {
        self.commands.pop_front_if(|it| can_send(it))
    }

    pub(crate) fn encoded_command(&self, command: &QueuedCommand) -> &[u8] {
        &self.calls[command.call_range.clone()]
    }

    pub(crate) fn locks_of(&self, command: &QueuedCommand) -> &[KeyLock] {
        &self.needed_key_locks[command.key_lock_range.clone()]
    }

    /// Returns the leading queued commands that may be sent together, within the limits on count and bytes.
    pub(crate) fn sendable_commands(&mut self) -> &[QueuedCommand] {
        let commands = self.commands.make_contiguous();
        let end = commands.first().map_or(0, |first| first.call_range.start) + SEND_WINDOW_BYTES;
        let count_max =
            if self.wide_frame_reads_max.is_some() { usize::MAX } else { self.send_window };
        &commands[..commands.partition_point(|it| it.call_range.start < end).min(count_max)]
    }

    pub(crate) const fn begin_send_round(&mut self, now: Time) {
        self.last_sent_at = now;
    }

    /// Records that `tried` queued commands are being sent, of which `stopped` are already known not to run.
    pub(crate) const fn record_attempt_counts(&mut self, tried: usize, stopped: usize) {
        (self.last_round_attempt_count, self.unexecuted_count) = (tried, stopped);
    }

    /// Records an outage if one of the connection's commands has failed after a long wait.
    pub(super) fn record_failure(&mut self, pending: &Pending, outcome: &Outcome<'_>, now: Time) {
        let rejection = match *outcome {
            Outcome::Rejected(rejection) if is_outage(rejection) => rejection,
            Outcome::Unknown(Doubt::TimedOut) => Rejection::TimedOut,
            _ => return,
        };
        if now.since(self.last_sent_at.max(pending.start)) >= OUTAGE_DURATION_MIN {
            self.timed_out_slot_and_error =
                pending.access.destination_slot.map(|slot| (slot, rejection));
        }
    }

    /// Ends a round of sending: adapts the send window, and removes and returns the commands that fail due to an outage.
    pub(crate) fn end_send_round(
        &mut self,
        view: &TopologyView,
    ) -> Vec<(QueuedCommand, Rejection)> {
        let tried = std::mem::take(&mut self.last_round_attempt_count);
        let stopped = std::mem::take(&mut self.unexecuted_count);
        if tried > 0 {
            let passed =
                if stopped == 0 { self.send_window } else { tried.saturating_sub(stopped) };
            self.send_window = (2 * passed).clamp(WINDOW_MIN, IN_FLIGHT_COMMANDS_MAX);
        }
        let Some((slot, rejection)) = self.timed_out_slot_and_error.take() else { return vec![] };
        let is_hit = |it: &QueuedCommand| match (&it.queue_reason, rejection) {
            // Keep a command that its group refused to log: its retry takes another route, which the outage may not affect.
            (QueueReason::Refused(_), _) => false,
            (_, Rejection::SlotMoving) => it.slot == slot,
            _ => view.group_of(it.slot) == view.group_of(slot),
        };
        let hit: VecDeque<_>;
        (hit, self.commands) = self.commands.drain(..).partition(is_hit);
        hit.into_iter().map(|it| (it, rejection)).collect()
    }

    /// Panics if the queued commands are out of order, or if those of a locked batch are mixed with others.
    pub(super) fn check_invariants(&self, is_locked: bool) {
        let window = self.send_window;
        assert!((WINDOW_MIN..=IN_FLIGHT_COMMANDS_MAX).contains(&window), "a window of {window}");
        let positions: Vec<_> = self.iter().map(|it| it.pending.reply_position).collect();
        let is_ordered = positions.is_sorted_by(|a, b| a < b);
        assert!(is_ordered, "queued commands are out of order: {positions:?}");
        for command in self.iter() {
            let is_batched = matches!(command.queue_reason, QueueReason::AwaitsLocks { .. });
            assert_eq!(is_batched, is_locked, "{command:?} is in the wrong kind of batch");
            assert_eq!(is_batched, !self.locks_of(command).is_empty(), "the locks of {command:?}");
        }
    }
}

impl QueuedCommand {
    pub(crate) fn is_read(&self) -> bool {
        self.pending.access.mode == AccessMode::Read
    }
}

/// Whether a rejection means that the group or slot was unavailable until the call's deadline.
pub(crate) const fn is_outage(rejection: Rejection) -> bool {
    use Rejection::{NoLeader, SlotMoving, TimedOut, Unreachable};
    matches!(rejection, Unreachable | NoLeader | TimedOut | SlotMoving)
}

#[cfg(test)]
mod tests;
