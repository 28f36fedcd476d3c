//! `CLIENT PAUSE`: commands of clients wait for a while, on all cores of the node.

use sunstar_base::{Micros, Time};

use super::burst::too_many;
use super::connection::Connection;
use super::data::integer;
use super::gateway::Gateway;
use super::inquiry::Question;
use super::table::{Args, Verdict};

/// Until when commands are held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pause {
    pub(super) until: Time,
    /// Those only that may change something.
    writes_only: bool,
}

impl Pause {
    /// Whether a command has to wait; `writes`: it may change something.
    pub(super) fn holds(self, writes: bool, now: Time) -> bool {
        now < self.until && (!self.writes_only || writes)
    }

    /// Both at once: the later end, and the stricter way.
    fn and(self, other: Self) -> Self {
        Self {
            until: self.until.max(other.until),
            writes_only: self.writes_only && other.writes_only,
        }
    }
}

pub(super) fn pause(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let writes_only = args.is(3, "write");
    if args.len() > 4 {
        return gateway.refuse(state, &too_many(args));
    }
    if args.len() == 4 && !writes_only && !args.is(3, "all") {
        return gateway.refuse(state, "ERR CLIENT PAUSE mode must be WRITE or ALL");
    }
    let millis = match integer(args.at(2)).map(u64::try_from) {
        Some(Ok(millis)) => millis,
        Some(Err(_)) => return gateway.refuse(state, "ERR timeout is negative"),
        None => return gateway.refuse(state, "ERR timeout is not an integer or out of range"),
    };
    let until = gateway.now + Micros(millis.saturating_mul(1_000));
    let question = Question::Pause(Some(Pause { until, writes_only }));
    gateway.ask(state, question, |_, _, writer| writer.ok())
}

pub(super) fn unpause(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.ask(state, Question::Pause(None), |_, _, writer| writer.ok())
}

impl Gateway {
    /// Begins a pause, on top of one that there is, or ends it.
    pub(super) fn pause(&mut self, pause: Option<Pause>) {
        let now = self.now;
        let present = self.pause.filter(|pause| now < pause.until);
        self.pause = pause.map(|pause| present.map_or(pause, |present| present.and(pause)));
        self.release_postponed();
    }

    /// Carries on with what was held back, once the pause is over.
    pub(super) fn maybe_resume(&mut self) {
        if self.pause.take_if(|pause| self.now >= pause.until).is_some() {
            self.release_postponed();
        }
    }

    /// Has all commands that were held back looked at again.
    pub(super) fn release_postponed(&mut self) {
        for connection in std::mem::take(&mut self.postponed) {
            if let Some(state) = self.connections.get_mut(connection) {
                state.is_postponed = false;
                self.ready.push_back(connection);
            }
        }
    }

    /// The command is looked at again after `release_postponed`.
    pub(super) fn postpone(&mut self, state: &mut Connection) -> Verdict {
        if !state.is_postponed {
            state.is_postponed = true;
            self.postponed.push(state.id);
        }
        Verdict::Wait
    }
}
