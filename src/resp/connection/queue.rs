//! A connection's commands that count as in flight, but are not on their way to a group. They leave in the client's order.
//!
//! | A command is here because | It is sent by |
//! |---|---|
//! | it is part of a locked batch | the sequencer (`routing/locked`) |
//! | its group has stopped its chain at an earlier command: a slot was locked or had left, or a script needed another group | `context/resending.rs`, once that command has its reply |
//! | the log has refused it together with a logged read | `context/resending.rs`, outside the log (`logged_reads`) |
//!
//! **Window.** Commands leave in rounds. A round has at most twice as many as got through in the last one, so a burst that is
//! stopped at every command still costs linear time.
//!
//! **Outages.** Once a command has waited for its group or its slot in vain, the queued commands for that group or slot
//! get its error. Otherwise each of them would wait as long again.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::{Micros, Slot, Time};
use sunstar_client::core::Parked;
use sunstar_client::{Doubt, Outcome, Rejection};
use sunstar_kv::{KeyLock, LockMode, lock_of, named_keys};

use super::pending::Pending;
use crate::node::View;
use crate::plan::Way;

/// The most commands that are in flight at once, and so the largest window.
pub(crate) const BURST_MAX: usize = 1_024;

/// The smallest window: the number of commands that may always go in one round.
pub(crate) const WINDOW_MIN: usize = 8;

/// Roughly the most bytes of calls in one round.
const WINDOW_BYTES: usize = 1 << 20;

/// A command that fails after at least this time has waited for its group. One that fails sooner holds nobody up.
const OUTAGE_MIN: Micros = Micros::from_secs(1);

/// The most keys that a command locks one by one. A command with more locks its whole slot.
const KEYS_MAX: usize = 1_024;

#[derive(Debug)]
pub(crate) struct Queue {
    /// The queued commands, in the order in which the client sent them.
    commands: VecDeque<Queued>,
    /// The calls of a locked batch, one behind the other.
    calls: Vec<u8>,
    /// The locks that the calls need. Reads lock like writes, because a key may have expired by the time that it is read.
    keys: Vec<KeyLock>,
    /// The most commands of the next round.
    window: usize,
    /// When the last round began.
    sent_at: Time,
    /// How many commands the last round has tried, and how many of them have not got through.
    tried: usize,
    stopped: usize,
    /// The slot and the error of a command that has waited for its group in vain since the last round began.
    outage: Option<(Slot, Rejection)>,
}

#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) pending: Pending,
    pub(crate) slot: Slot,
    pub(crate) reason: Reason,
    /// The command's ranges in the queue's `calls` and `keys`. Both are empty unless it is part of a locked batch.
    call: Range<usize>,
    keys: Range<usize>,
}

/// Why a command is in the queue.
#[derive(Debug)]
pub(crate) enum Reason {
    /// The command is part of a locked batch. A read that `may_log` can travel with the batch's writes.
    Locked { may_log: bool },
    /// The command has not run, because an earlier command of its chain could not.
    Parked(Parked),
    /// The log has refused the command's frame with this error, which the client gets unless the command can be repeated.
    Refused(Rejection),
}

impl Default for Queue {
    fn default() -> Self {
        let (commands, calls, keys, sent_at, tried, stopped, outage) = Default::default();
        Self { commands, calls, keys, window: BURST_MAX, sent_at, tried, stopped, outage }
    }
}

impl Queue {
    /// Adds the next command of a locked batch, whose call `write` appends. `key`: the command's only one, if that is known.
    pub(super) fn push(
        &mut self,
        pending: Pending,
        may_log: bool,
        slot: Slot,
        key: Option<&[u8]>,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let (start, first) = (self.calls.len(), self.keys.len());
        write(&mut self.calls);
        if let Some(key) = key {
            self.keys.push(lock_of(slot, key, LockMode::Exclusive));
        } else if named_keys(&self.calls[start..], &mut self.keys)
            && (1..=KEYS_MAX).contains(&(self.keys.len() - first))
        {
            self.keys[first..].iter_mut().for_each(|key| *key = key.exclusive());
        } else {
            self.keys.splice(first.., [KeyLock::of_slot(slot, LockMode::Exclusive)]);
        }
        let (call, keys) = (start..self.calls.len(), first..self.keys.len());
        self.commands.push_back(Queued {
            pending,
            slot,
            reason: Reason::Locked { may_log },
            call,
            keys,
        });
    }

    /// Takes back a command that was sent and has not run, at its place in the client's order.
    pub(crate) fn put_back(&mut self, pending: Pending, slot: Slot, reason: Reason) {
        let at = self.commands.partition_point(|it| it.pending.place < pending.place);
        self.commands.insert(at, Queued { pending, slot, reason, call: 0..0, keys: 0..0 });
        self.stopped += 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Queued> + Clone {
        self.commands.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Queued> {
        self.commands.iter_mut()
    }

    pub(crate) fn pop(&mut self) -> Option<Queued> {
        self.commands.pop_front()
    }

    pub(crate) fn pop_if(&mut self, may_go: impl FnOnce(&Queued) -> bool) -> Option<Queued> {
        self.commands.pop_front_if(|it| may_go(it))
    }

    pub(crate) fn call_of(&self, command: &Queued) -> &[u8] {
        &self.calls[command.call.clone()]
    }

    pub(crate) fn keys_of(&self, command: &Queued) -> &[KeyLock] {
        &self.keys[command.keys.clone()]
    }

    /// The first commands, as far as they may go in one round.
    pub(crate) fn window(&mut self) -> &[Queued] {
        let commands = self.commands.make_contiguous();
        let end = commands.first().map_or(0, |first| first.call.start) + WINDOW_BYTES;
        &commands[..commands.partition_point(|it| it.call.start < end).min(self.window)]
    }

    /// Notes that the commands of a round are being sent.
    pub(crate) const fn begin_round(&mut self, now: Time) {
        self.sent_at = now;
    }

    /// Notes that the current round tries `tried` commands, of which `stopped` are already known not to get through.
    pub(crate) const fn note_tried(&mut self, tried: usize, stopped: usize) {
        (self.tried, self.stopped) = (tried, stopped);
    }

    /// Notes an outage if a call of one of the connection's commands has failed after a long wait.
    pub(super) fn note_failure(&mut self, pending: &Pending, outcome: &Outcome<'_>, now: Time) {
        let rejection = match *outcome {
            Outcome::Rejected(rejection) if is_outage(rejection) => rejection,
            Outcome::Unknown(Doubt::TimedOut) => Rejection::TimedOut,
            _ => return,
        };
        if now.since(self.sent_at.max(pending.began)) >= OUTAGE_MIN {
            self.outage = pending.reach.target.map(|slot| (slot, rejection));
        }
    }

    /// Ends a round: adapts the window, and takes out the commands that an outage would stop, with their errors.
    pub(crate) fn end_round(&mut self, view: &View) -> Vec<(Queued, Rejection)> {
        let (tried, stopped) = (std::mem::take(&mut self.tried), std::mem::take(&mut self.stopped));
        if tried > 0 {
            let passed = if stopped == 0 { self.window } else { tried.saturating_sub(stopped) };
            self.window = (2 * passed).clamp(WINDOW_MIN, BURST_MAX);
        }
        let Some((slot, rejection)) = self.outage.take() else { return Vec::new() };
        let is_hit = |it: &Queued| match (&it.reason, rejection) {
            // A refused command is repeated on another path than the one that has failed.
            (Reason::Refused(_), _) => false,
            (_, Rejection::SlotMoving) => it.slot == slot,
            _ => view.group_of(it.slot) == view.group_of(slot),
        };
        let hit: VecDeque<_>;
        (hit, self.commands) = self.commands.drain(..).partition(is_hit);
        hit.into_iter().map(|it| (it, rejection)).collect()
    }

    /// Panics if the queued commands are out of order, or if those of a locked batch are mixed with others.
    pub(super) fn check_invariants(&self, is_locked: bool) {
        assert!((WINDOW_MIN..=BURST_MAX).contains(&self.window), "a window of {}", self.window);
        let places: Vec<_> = self.iter().map(|it| it.pending.place).collect();
        assert!(places.is_sorted_by(|a, b| a < b), "queued commands are out of order: {places:?}");
        for command in self.iter() {
            let is_batched = matches!(command.reason, Reason::Locked { .. });
            assert_eq!(is_batched, is_locked, "{command:?} is in the wrong kind of burst");
            assert_eq!(is_batched, !self.keys_of(command).is_empty(), "the locks of {command:?}");
        }
    }
}

impl Queued {
    pub(crate) fn reads(&self) -> bool {
        self.pending.reach.way == Way::Read
    }
}

/// Whether a call has waited for its group or its slot until its deadline.
pub(crate) const fn is_outage(rejection: Rejection) -> bool {
    matches!(
        rejection,
        Rejection::Unreachable | Rejection::NoLeader | Rejection::TimedOut | Rejection::SlotMoving
    )
}

#[cfg(test)]
mod tests;
