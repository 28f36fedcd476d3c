//! Records completed commands in a core's counters, latency samples and slow log.

use sunstar_base::{Micros, WallTime};
use sunstar_commands::Command;

use super::counters::Statistics;
use super::latency::{Latencies, Timing};
use super::slow_log::SlowLog;
use crate::connection::{Connection, LoggedArgs};
use crate::node::{NodeParameters, Parameter};
use crate::protocol::Args;

/// A core's statistics, slow log and latency samples, and the parameters of `CONFIG SET`.
#[derive(Debug)]
pub(crate) struct Stats {
    pub(crate) node_parameters: NodeParameters,
    pub(crate) statistics: Statistics,
    pub(crate) slow_log: SlowLog,
    pub(crate) latencies: Latencies,
    /// The most bytes of state that the node was seen to hold.
    pub(crate) peak_state_bytes: u64,
    /// The counter behind `CrossGroupTotals::cross_slot_ordered_commands`. `CONFIG RESETSTAT` leaves it alone.
    pub(crate) cross_slot_ordered_commands: u64,
}

impl Stats {
    pub(crate) fn new(core: u16, smp: u16) -> Self {
        Self {
            node_parameters: NodeParameters::default(),
            statistics: Statistics::new(),
            slow_log: SlowLog::new(core, smp),
            latencies: Latencies::default(),
            peak_state_bytes: 0,
            cross_slot_ordered_commands: 0,
        }
    }

    /// Whether the slow log is on, so that the arguments of commands in flight have to be kept.
    pub(crate) const fn is_slow_log_on(&self) -> bool {
        self.node_parameters.get(Parameter::SlowLogMicros) >= 0
    }

    /// Records a completed command in the statistics and the slow log. `position` is its reply's position.
    #[inline]
    pub(crate) fn record_completed(
        &mut self,
        state: &mut Connection,
        position: u64,
        command: &'static Command,
        timing: Timing,
    ) {
        self.record_with_args(state, command, timing, |it| it.batch.slow_log_args.get(position));
    }

    /// Records a completed command. `args` is called only if it goes into the slow log.
    #[inline]
    pub(crate) fn record_with_args(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        timing: Timing,
        args: impl FnOnce(&Connection) -> Option<LoggedArgs>,
    ) {
        self.record_command(state, command, timing);
        let config = &self.node_parameters;
        if self.is_slow(timing.elapsed)
            && self.slow_log.should_log(timing.end, config.get_u64(Parameter::SlowLogLenMax))
            && let Some(args) = args(state)
        {
            self.log_slow(timing, state, args);
        }
    }

    /// Records a command that the gateway answered immediately, at the time `end`.
    pub(crate) fn record_immediate(
        &mut self,
        state: &mut Connection,
        called: &'static Command,
        args: Args<'_>,
        end: WallTime,
    ) {
        let timing = Timing { end, elapsed: Micros(0) };
        self.record_command(state, called, timing);
        if self.is_slow(Micros(0)) {
            self.log_slow(timing, state, LoggedArgs::new(args));
        }
    }

    /// Counts the last reply's error, and returns whether there was one.
    #[inline]
    pub(crate) fn record_error(
        &mut self,
        state: &mut Connection,
        command: Option<&'static Command>,
    ) -> bool {
        let Some(code) = state.replies.last_error_code.take() else { return false };
        if command.is_some_and(|it| state.is_probing(it)) {
            self.statistics.record_probe_error(&code);
        }
        self.statistics.record_error(code);
        true
    }

    #[inline]
    fn record_command(&mut self, state: &mut Connection, command: &'static Command, when: Timing) {
        let failed = self.record_error(state, Some(command));
        let tracks_latency = self.node_parameters.get(Parameter::LatencyTracking) != 0;
        self.statistics.record_call(command, when.elapsed, failed, tracks_latency);
        let threshold = self.node_parameters.get_u64(Parameter::LatencyThresholdMs);
        self.latencies.record_if_slow(command, when, threshold);
    }

    fn is_slow(&self, took: Micros) -> bool {
        u64::try_from(self.node_parameters.get(Parameter::SlowLogMicros))
            .is_ok_and(|slow| took.0 >= slow)
    }

    fn log_slow(&mut self, timing: Timing, state: &Connection, args: LoggedArgs) {
        let max = self.node_parameters.get_u64(Parameter::SlowLogLenMax);
        self.slow_log.push(timing, &state.client, args, max);
    }
}
