//! The agenda: what a core's loop does by the clock or after a rare event, rather than for a request.
//!
//! A turn asks it once whether any chore is due. Most chores share the tick, which also drives the gateway's agenda.

use sunstar_base::{CoreId, Time};
use sunstar_reactor::Input;

use super::core::CoreLoop;
use super::resp_listener::RespListener;
use crate::system::cpus;

#[derive(Clone, Copy)]
enum Chore {
    Shutdown,
    Replay,
    Tick,
    Defrag,
}

/// In the order in which they run. `Replay` precedes the tick, whose time it shares.
const CHORES: [Chore; 4] = [Chore::Shutdown, Chore::Replay, Chore::Tick, Chore::Defrag];

impl CoreLoop {
    /// Runs the chores that are due.
    #[inline]
    pub(super) fn do_chores(&mut self) {
        for chore in CHORES {
            if self.is_due(chore) {
                self.do_chore(chore);
            }
        }
    }

    /// Returns when the core wakes for its next chore.
    pub(super) fn next_chore_at(&mut self) -> Time {
        let tick_at = self.wake_for_tick_at();
        self.defrag.next_step_at.map_or(tick_at, |step_at| step_at.min(tick_at))
    }

    #[inline]
    fn is_due(&self, chore: Chore) -> bool {
        let is_tick = self.now >= self.tick_timer.next_tick_at();
        match chore {
            Chore::Shutdown => self.node.is_stopping(),
            Chore::Replay => self.replay_state.as_ref().is_some_and(|it| it.is_loading || is_tick),
            Chore::Tick => is_tick,
            Chore::Defrag => self.defrag.next_step_at.is_some_and(|at| at <= self.now),
        }
    }

    #[cold]
    #[inline(never)]
    fn do_chore(&mut self, chore: Chore) {
        match chore {
            Chore::Shutdown => self.advance_shutdown(),
            Chore::Replay => self.report_replay_progress(),
            Chore::Tick => self.on_tick(),
            Chore::Defrag => self.run_defrag_step(),
        }
    }

    /// Returns when the core wakes for its next tick. A failure detector needs them all, but otherwise an idle core skips
    /// those at which no timer is due.
    fn wake_for_tick_at(&mut self) -> Time {
        if self.tick_timer.is_active() || self.peering.has_detectors() {
            return self.tick_timer.next_tick_at();
        }
        let gateway = self.gateway.as_ref().and_then(|it| it.transport.gateway.deadline());
        self.tick_timer.rest_until(gateway.into_iter().fold(self.next_reactor_timer_at, Time::min))
    }

    fn on_tick(&mut self) {
        if let Some(gap) = self.tick_timer.tick(self.now) {
            tracing::warn!(core = %self.id, gap_ms = gap.0 / 1_000, "the core stalled");
        }
        self.check_wall_clock();
        self.watch_ram();
        self.tick_pool();
        self.close_expired_clients();
        if self.id == CoreId(0) {
            self.poll_reload();
            self.drive_user_editor();
        }
        self.peering.tick(self.now);
        self.handle_peering_output();
        // Retry operations that failed for lack of descriptors or disk space.
        self.poll_background_work();
        self.advance_rdb_downloads();
        self.disk.advance_end_mark(self.now, self.reactor.durable_log_end());
        if let Some(free_bytes) = self.disk.maybe_measure_space(self.now) {
            self.reactor.record_free_space(free_bytes);
            self.next_reactor_timer_at = self.reactor.deadline();
        }
        if let Some(contention) = &mut self.cpu_contention
            && let Some(wait) =
                contention.maybe_measure(self.now, self.peering.map(), cpus::run_queue_time)
        {
            self.reactor.record_cpu_wait(wait);
        }
        self.check_memory_waste();
        if let Some(listener) = &mut self.gateway {
            listener.tick(self.now, &self.node, &self.reactor, &self.peering);
            if listener.transport.gateway.is_busy() {
                self.tick_timer.mark_busy();
            }
        } else if let Some(resp) =
            self.abandoned_txn_detector.needed_gateway(self.now, &self.reactor)
        {
            tracing::info!(core = %self.id, "a gateway without a port starts, to finish abandoned transactions");
            let map = self.peering.map().clone();
            let (core, pool) = (self.id.0, &self.backpressure.pool);
            let listener = RespListener::new(&self.node, &resp, core, map, &self.auth, pool);
            self.gateway = Some(Box::new(listener));
        }
    }

    /// Notifies the reactor and the gateway if the wall clock was set or has drifted, which has to be detected by polling.
    fn check_wall_clock(&mut self) {
        let Some(offset_us) = self.node.clock.wall_offset_if_changed(self.wall_clock_offset) else {
            return;
        };
        self.wall_clock_offset = offset_us;
        self.step(Input::WallClockChanged { offset_us });
        if let Some(listener) = &mut self.gateway {
            listener.transport.gateway.set_wall_clock_offset(offset_us);
        }
    }
}
