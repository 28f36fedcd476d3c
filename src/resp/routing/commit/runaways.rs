//! Ends the rehearsals of scripts that run for too long, when `SCRIPT KILL` asks for that.
//!
//! A rehearsal is killed only between two rounds of its script. It has then sent no commit, so it ends like one that has only read:
//! its coordinator releases its locks and scratch copies. If it is shared, each of its clients tries again alone.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use sunstar_base::signal::Signal;
use sunstar_base::{Micros, Time};
use sunstar_kv::Rehearsal;

const KILLED: &str = "ERR Script killed by user with SCRIPT KILL...";

/// How long an order to kill stands. `SCRIPT KILL` repeats it for as long as it waits.
const ORDER_TIME: Micros = Micros::from_millis(250);

/// How many `KILL`s are remembered. One that is forgotten while it waits counts as new.
const KILLS_MAX: usize = 64;

/// Names a `KILL`: its client's ID, and when it began by its own node's clock.
type KillId = (u64, u64);

#[derive(Debug, Default)]
pub(crate) struct Runaways {
    /// The latest `KILL`s, each with the time at which this core first heard of it.
    kills: RefCell<VecDeque<(KillId, Time)>>,
    /// When the last order to kill came, and how long a script must have run to be killed.
    order: Cell<Option<(Time, Micros)>>,
    /// When a rehearsed script was last killed, or stopped at its limit.
    stopped_at: Cell<Option<Time>>,
}

impl Runaways {
    /// When this core first heard of a `KILL`. A time worked out from the sender's would vary with each message's delay.
    pub(crate) fn first_heard(&self, kill: KillId, now: Time) -> Time {
        let mut kills = self.kills.borrow_mut();
        if let Some(&(_, at)) = kills.iter().find(|it| it.0 == kill) {
            return at;
        }
        kills.truncate(KILLS_MAX - 1);
        kills.push_front((kill, now));
        now
    }

    /// Has each script that is running killed at its next round, if it has run for `threshold` by then.
    pub(crate) fn order_kill(&self, now: Time, threshold: Micros) {
        self.order.set(Some((now, threshold)));
    }

    pub(crate) fn has_stopped_since(&self, since: Time) -> bool {
        self.stopped_at.get().is_some_and(|at| at >= since)
    }

    /// Kills a rehearsal that is about to be resumed, if there is an order for it. Returns whether it has.
    pub(super) fn maybe_kill(&self, rehearsal: &mut Rehearsal, now: Time) -> bool {
        let Some((at, threshold)) = self.order.get().filter(|it| now.since(it.0) < ORDER_TIME)
        else {
            return false;
        };
        // A script that has begun after the order is not meant.
        let is_due =
            rehearsal.script_time().is_some_and(|time| time >= threshold.max(now.since(at)));
        if is_due {
            rehearsal.abandon(KILLED);
        }
        is_due
    }

    /// Takes the reply of a rehearsal that has ended, and notes whether a script was stopped for good.
    pub(super) fn take_reply(
        &self,
        rehearsal: Rehearsal,
        now: Time,
        notes: &mut Vec<u8>,
    ) -> Option<Result<Vec<u8>, String>> {
        let (is_shared, is_killed) = (rehearsal.is_shared(), rehearsal.is_abandoned());
        let reply = rehearsal.into_reply(notes);
        let error = reply.as_ref().and_then(|it| it.as_ref().err());
        let signal = error.and_then(|it| Signal::read(it.as_bytes()));
        if !is_shared && (is_killed || signal == Some(Signal::ScriptExceeded)) {
            self.stopped_at.set(Some(now));
        }
        reply
    }
}
