//! Log replay on a running core: reports the core's progress to the node, and the node's progress to the gateway.

use sunstar_base::{Micros, Time};
use sunstar_resp::LoadingProgress;

use super::core::CoreLoop;

/// How long clients keep getting `LOADING` after log replay stops making progress. A longer stall means that the node
/// lacks a quorum or memory, so clients then get that error instead.
const STALL_TIMEOUT: Micros = Micros::from_secs(3);

/// A core's view of log replay, kept until all cores have recovered.
#[derive(Debug)]
pub(super) struct ReplayState {
    /// The entries that the node has left to apply, and when that number last changed.
    entries_to_replay: u64,
    last_progress: Time,
    pub(super) is_loading: bool,
    /// This core has applied its own log.
    is_recovered: bool,
}

impl ReplayState {
    /// Creates the replay state. `is_recovered` is true if the log has nothing to apply.
    pub(super) const fn new(now: Time, is_recovered: bool) -> Self {
        Self { entries_to_replay: 0, last_progress: now, is_loading: true, is_recovered }
    }
}

impl CoreLoop {
    /// Reports log replay progress to the node and the gateway. Runs at the beginning of an event-loop turn, so that
    /// the gateway never lags behind the state reported by `/readyz`.
    pub(super) fn report_replay_progress(&mut self) {
        let Some(state) = &mut self.replay_state else { return };
        let progress = &self.node.startup_reporter.progress;
        if !state.is_recovered {
            let replay = self.reactor.replay_progress();
            progress.record_replay(self.id, replay);
            if replay.unapplied == 0 {
                state.is_recovered = true;
                tracing::info!(core = %self.id, entries = replay.total_entries, "recovered");
                self.node.startup_reporter.record_core_recovered(self.node.config.node);
            }
        }
        let (remaining, is_reading) = (progress.unapplied_entries(), !progress.is_loaded());
        if std::mem::replace(&mut state.entries_to_replay, remaining) != remaining || is_reading {
            state.last_progress = self.now;
        }
        state.is_loading =
            is_reading || remaining > 0 && self.now.since(state.last_progress) < STALL_TIMEOUT;
        if let Some(listener) = &mut self.gateway {
            let is_alone = self.peering.nodes().is_empty();
            let blocks_commands = is_alone || progress.blocks_commands();
            let loading = LoadingProgress::new(progress.percent_done(), blocks_commands);
            listener.transport.gateway.set_loading(state.is_loading.then_some(loading), self.now);
        }
        if !is_reading && remaining == 0 {
            self.replay_state = None;
        }
    }
}
