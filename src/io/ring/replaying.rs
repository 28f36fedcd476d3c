//! A core that runs but has not applied its log yet: it tells the node how far it is, and its gateway how far
//! the node is.

use sunstar_base::{Micros, Time};
use sunstar_resp::Loading;

use super::core::Core;

/// How long a replay may stand still while clients are told that the node is loading. After that it
/// waits for a majority or for memory, and they are told that instead.
const STILL_MAX: Micros = Micros::from_secs(3);

/// What a core remembers until all cores have recovered.
#[derive(Debug)]
pub(super) struct Replaying {
    /// The entries that the node has left to apply, and when that number last changed.
    left: u64,
    moved_at: Time,
    /// The gateway was told that the node loads.
    is_loading: bool,
    /// This core has applied its own log.
    is_recovered: bool,
}

impl Replaying {
    /// `is_recovered`: the log held nothing to apply.
    pub(super) const fn new(now: Time, is_recovered: bool) -> Self {
        Self { left: 0, moved_at: now, is_loading: true, is_recovered }
    }
}

impl Core {
    /// Reports the replay's progress to the node and the gateway. Runs at the beginning of a turn,
    /// so that the gateway never lags behind what `/readyz` has said.
    pub(super) fn follow_replay(&mut self, is_tick: bool) {
        let Some(state) = self.replaying.as_mut().filter(|it| it.is_loading || is_tick) else {
            return;
        };
        let progress = &self.node.starting.progress;
        if !state.is_recovered {
            let replay = self.reactor.replay();
            progress.replayed(self.id, replay);
            if replay.left == 0 {
                state.is_recovered = true;
                tracing::info!(core = %self.id, entries = replay.entries, "recovered");
                self.node.starting.core_recovered(self.node.config.node);
            }
        }
        let (left, is_reading) = (progress.entries_left(), !progress.is_loaded());
        if std::mem::replace(&mut state.left, left) != left || is_reading {
            state.moved_at = self.now;
        }
        state.is_loading = is_reading || left > 0 && self.now.since(state.moved_at) < STILL_MAX;
        if let Some(listener) = &mut self.resp {
            let is_alone = self.peering.nodes().is_empty();
            let loading = Loading::new(progress.percent(), is_alone || progress.holds_commands());
            listener.transport.gateway.set_loading(state.is_loading.then_some(loading), self.now);
        }
        if !is_reading && left == 0 {
            self.replaying = None;
        }
    }
}
