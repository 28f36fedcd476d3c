//! Log replay on a running core: reports the core's progress to the node, and the node's progress to the gateway.

use sunstar_base::{Micros, Time};
use sunstar_resp::Loading;

use super::core::Core;

/// How long clients get the loading error while replay makes no progress. A longer stall means that a quorum or memory
/// is missing, which is then reported instead.
const STALL_TIMEOUT: Micros = Micros::from_secs(3);

/// A core's view of log replay, kept until all cores have recovered.
#[derive(Debug)]
pub(super) struct ReplayState {
    /// The entries that the node has left to apply, and when that number last changed.
    entries_left: u64,
    last_progress: Time,
    is_loading: bool,
    /// This core has applied its own log.
    is_recovered: bool,
}

impl ReplayState {
    /// Creates the replay state. `is_recovered` is true if the log has nothing to apply.
    pub(super) const fn new(now: Time, is_recovered: bool) -> Self {
        Self { entries_left: 0, last_progress: now, is_loading: true, is_recovered }
    }
}

impl Core {
    /// Reports log replay progress to the node and the gateway. Runs at the beginning of an event-loop turn, so that
    /// the gateway never lags behind the state reported by `/readyz`.
    pub(super) fn report_replay(&mut self, is_tick: bool) {
        let Some(state) = self.replay_state.as_mut().filter(|it| it.is_loading || is_tick) else {
            return;
        };
        let progress = &self.node.startup_reporter.progress;
        if !state.is_recovered {
            let replay = self.reactor.replay_progress();
            progress.record_replay(self.id, replay);
            if replay.rest == 0 {
                state.is_recovered = true;
                tracing::info!(core = %self.id, entries = replay.entries, "recovered");
                self.node.startup_reporter.core_recovered(self.node.config.node);
            }
        }
        let (remaining, is_reading) = (progress.entries_left(), !progress.is_loaded());
        if std::mem::replace(&mut state.entries_left, remaining) != remaining || is_reading {
            state.last_progress = self.now;
        }
        state.is_loading =
            is_reading || remaining > 0 && self.now.since(state.last_progress) < STALL_TIMEOUT;
        if let Some(listener) = &mut self.resp {
            let is_alone = self.peering.nodes().is_empty();
            let loading =
                Loading::new(progress.percent_done(), is_alone || progress.blocks_commands());
            listener.transport.gateway.set_loading(state.is_loading.then_some(loading), self.now);
        }
        if !is_reading && remaining == 0 {
            self.replay_state = None;
        }
    }
}
