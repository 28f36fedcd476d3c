//! Implements `SCRIPT KILL` for cross-group scripts, which the gateway runs on copies of their keys.
//!
//! A script is killed only while it is paused between two rounds of requests. Nothing is committed by then, so the
//! coordinator just releases the locks and key copies. If several clients share the transaction, each retries alone.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use sunstar_base::signal::Signal;
use sunstar_base::{Micros, Time};
use sunstar_kv::Rehearsal;

const KILLED_ERROR: &str = "ERR Script killed by user with SCRIPT KILL...";

/// How long a kill request stays valid. `SCRIPT KILL` renews it for as long as it waits.
const KILL_REQUEST_TTL: Micros = Micros::from_millis(250);

/// How many `KILL`s are remembered. One that is forgotten while it waits counts as new.
const RECENT_KILLS_MAX: usize = 64;

/// Names a `KILL`: its client's ID, and when it began by its own node's clock.
type KillId = (u64, u64);

#[derive(Debug, Default)]
pub(crate) struct ScriptKiller {
    /// The latest `KILL`s, each with the time at which this core first received it.
    recent_kills: RefCell<VecDeque<(KillId, Time)>>,
    /// When the last kill request arrived, and how long a script must have run to be killed.
    kill_request: Cell<Option<(Time, Micros)>>,
    /// When a script running at this gateway was last killed, or stopped at its limit.
    script_stopped_at: Cell<Option<Time>>,
}

impl ScriptKiller {
    /// Returns when this core first saw the given `SCRIPT KILL` request. A time computed from the sender's would differ
    /// with each message's delay.
    pub(crate) fn kill_received_at(&self, kill: KillId, now: Time) -> Time {
        let mut kills = self.recent_kills.borrow_mut();
        if let Some(&(_, at)) = kills.iter().find(|it| it.0 == kill) {
            return at;
        }
        kills.truncate(RECENT_KILLS_MAX - 1);
        kills.push_front((kill, now));
        now
    }

    /// Requests that each running script be killed when it next resumes, if it has run for `threshold` by then.
    pub(crate) fn request_kill(&self, now: Time, threshold: Micros) {
        self.kill_request.set(Some((now, threshold)));
    }

    pub(crate) fn stopped_a_script_since(&self, since: Time) -> bool {
        self.script_stopped_at.get().is_some_and(|at| at >= since)
    }

    /// Aborts a paused script that runs at the gateway, if a recent `SCRIPT KILL` applies to it. Returns whether it did.
    pub(super) fn maybe_kill(&self, rehearsal: &mut Rehearsal, now: Time) -> bool {
        let request = self.kill_request.get().filter(|it| now.since(it.0) < KILL_REQUEST_TTL);
        let Some((at, threshold)) = request else { return false };
        // A script that started after the kill request is not killed.
        let is_due = rehearsal
            .script_running_time()
            .is_some_and(|time| time >= threshold.max(now.since(at)));
        if is_due {
            rehearsal.abandon(KILLED_ERROR);
        }
        is_due
    }

    /// Returns the reply of a script run at the gateway. If it was stopped for good, notes the time for `SCRIPT KILL`.
    pub(super) fn take_reply(
        &self,
        rehearsal: Rehearsal,
        now: Time,
        events: &mut Vec<u8>,
    ) -> Option<Result<Vec<u8>, String>> {
        let (is_shared, is_killed) = (rehearsal.has_multiple_clients(), rehearsal.is_abandoned());
        let reply = rehearsal.into_reply(events);
        let error = reply.as_ref().and_then(|it| it.as_ref().err());
        let signal = error.and_then(|it| Signal::read(it.as_bytes()));
        if !is_shared && (is_killed || signal == Some(Signal::ScriptExceeded)) {
            self.script_stopped_at.set(Some(now));
        }
        reply
    }
}
