//! Command statistics, aggregated over all cores and over the native and Redis protocols.

use std::collections::BTreeMap;

use sunstar_base::histogram::Histogram;

use crate::report::CoreMetrics;

/// Outcomes of native commands that do not count as errors.
const NON_ERROR_OUTCOMES: &[&str] = &["ok", "not_found", "compare_failed", "aborted"];

/// The native protocol's result codes that the client library handles itself, by resending the command.
const RETRY_OUTCOMES: &[&str] =
    &["not_leader", "wrong_group", "wrong_slot", "superseded", "reply_full", "window_exceeded"];

/// The Redis error codes that redirect the client to another node instead of reporting a failure.
const REDIRECT_CODES: &[&str] = &["MOVED", "ASK"];

#[derive(Debug, Default)]
pub(crate) struct CommandStats {
    /// Command counts by protocol, command and outcome.
    pub outcomes: BTreeMap<(&'static str, String, String), u64>,
    /// Latency histograms by protocol and command.
    pub durations: BTreeMap<(&'static str, String), Histogram>,
    /// Error replies to Redis clients, by code.
    pub redis_errors: BTreeMap<String, u64>,
    /// The number of errors that reach applications, by native-protocol result code or Redis error code.
    pub application_errors: BTreeMap<String, u64>,
}

impl CommandStats {
    pub(crate) fn add_core(&mut self, core: &CoreMetrics) {
        for (command, outcome, count) in core.native_commands.outcomes() {
            if !NON_ERROR_OUTCOMES.iter().chain(RETRY_OUTCOMES).any(|it| *it == outcome) {
                *self.application_errors.entry(outcome.clone()).or_default() += count;
            }
            *self.outcomes.entry(("native", command, outcome)).or_default() += count;
        }
        for (command, durations) in core.native_commands.durations() {
            self.add_durations(("native", command), durations);
        }
        for it in &core.redis_commands.per_command {
            let counts =
                [("ok", it.calls - it.failed), ("failed", it.failed), ("rejected", it.rejected)];
            for (outcome, count) in counts {
                let key = ("redis", it.name.clone(), outcome.to_owned());
                *self.outcomes.entry(key).or_default() += count;
            }
            if let Some(durations) = &it.durations {
                self.add_durations(("redis", it.name.clone()), durations);
            }
        }
        for (code, count) in &core.redis_commands.errors_by_code {
            if !REDIRECT_CODES.contains(&code.as_str()) {
                *self.application_errors.entry(code.clone()).or_default() += count;
            }
            *self.redis_errors.entry(code.clone()).or_default() += count;
        }
    }

    /// Returns the number of commands, excluding redirects, so that searching for a leader does not count as throughput.
    pub(crate) fn command_count(&self) -> u64 {
        let counts =
            self.outcomes.iter().filter(|((.., it), _)| !RETRY_OUTCOMES.contains(&it.as_str()));
        let redirects = REDIRECT_CODES.iter().filter_map(|code| self.redis_errors.get(*code));
        counts.map(|(_, count)| count).sum::<u64>().saturating_sub(redirects.sum())
    }

    pub(crate) fn error_count(&self) -> u64 {
        self.application_errors.values().sum()
    }

    pub(crate) fn error_count_by_name(&self, name: &str) -> u64 {
        self.application_errors.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn all_durations(&self) -> Histogram {
        self.durations.values().fold(Histogram::default(), Histogram::plus)
    }

    fn add_durations(&mut self, key: (&'static str, String), durations: &Histogram) {
        let sum = self.durations.entry(key).or_default();
        *sum = sum.plus(durations);
    }
}
