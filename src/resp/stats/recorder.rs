//! What a core notes of the commands that are done: counts, latencies, and which were slow.

use sunstar_base::{Micros, WallTime};
use sunstar_commands::Command;

use super::counters::Statistics;
use super::latency::{Latencies, Timing};
use super::slow_log::SlowLog;
use crate::connection::{Connection, Note};
use crate::node::{Parameter, Parameters};
use crate::protocol::Args;

/// A core's statistics, slow log and latency samples, and the parameters of `CONFIG SET`.
#[derive(Debug)]
pub(crate) struct Stats {
    pub(crate) parameters: Parameters,
    pub(crate) statistics: Statistics,
    pub(crate) slow_log: SlowLog,
    pub(crate) latencies: Latencies,
    /// The most bytes of state that the node was seen to hold.
    pub(crate) peak_bytes: u64,
    /// The counter behind `CrossTotals::pipelined`. `CONFIG RESETSTAT` leaves it alone.
    pub(crate) pipelined: u64,
}

impl Stats {
    pub(crate) fn new(core: u16, smp: u16) -> Self {
        Self {
            parameters: Parameters::default(),
            statistics: Statistics::new(),
            slow_log: SlowLog::new(core, smp),
            latencies: Latencies::default(),
            peak_bytes: 0,
            pipelined: 0,
        }
    }

    /// Whether the slow log is on, so that the arguments of commands in flight have to be kept.
    pub(crate) const fn wants_notes(&self) -> bool {
        self.parameters.get(Parameter::SlowMicros) >= 0
    }

    /// Counts a command that was in flight, whose reply has this `place`, and was answered at `at`.
    pub(crate) fn settled(
        &mut self,
        state: &mut Connection,
        place: u64,
        called: &'static Command,
        when: Timing,
    ) {
        self.done(state, called, when);
        if self.is_slow(when.took)
            && self.slow_log.wants(when.at, self.parameters.amount(Parameter::SlowCommandsMax))
            && let Some(note) = state.burst.notes.of(place)
        {
            self.note_slow(when, state, note);
        }
    }

    /// Counts a command that was answered at once, at `at`.
    pub(crate) fn answered(
        &mut self,
        state: &mut Connection,
        called: &'static Command,
        args: Args<'_>,
        at: WallTime,
    ) {
        self.done(state, called, Timing { at, took: Micros(0) });
        if self.is_slow(Micros(0)) {
            self.note_slow(Timing { at, took: Micros(0) }, state, Note::of(called.id, args));
        }
    }

    /// Takes note of the error that was just answered, if one was.
    #[inline]
    pub(crate) fn take_failure(&mut self, state: &mut Connection) -> bool {
        let Some(code) = state.replies.failure.take() else { return false };
        self.statistics.error(code);
        true
    }

    fn done(&mut self, state: &mut Connection, called: &'static Command, when: Timing) {
        let failed = self.take_failure(state);
        let tracks_latency = self.parameters.get(Parameter::LatencyTracking) != 0;
        self.statistics.done(called, when.took, failed, tracks_latency);
        let threshold = self.parameters.amount(Parameter::LatencyMillis);
        self.latencies.sample(called, when, threshold);
    }

    fn is_slow(&self, took: Micros) -> bool {
        u64::try_from(self.parameters.get(Parameter::SlowMicros)).is_ok_and(|slow| took.0 >= slow)
    }

    fn note_slow(&mut self, when: Timing, state: &Connection, note: Note) {
        let max = self.parameters.amount(Parameter::SlowCommandsMax);
        self.slow_log.push(when, &state.client, note, max);
    }
}
