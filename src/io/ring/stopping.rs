//! Graceful shutdown of a core: it answers every accepted request, and redirects new ones.
//!
//! ```text
//!   serves ──SIGTERM──▶ hands over ──▶ redirects ────▶ answers ──all cores are drained──▶ ends
//!   listeners  open          open         closed        closed
//!   clients    read          read         read          not read
//! ```
//!
//! While it redirects, clients are served as by any node that leads nothing. Redis clients without cluster support are
//! told to retry. So an idle client loses nothing when its connection closes, and an active one is redirected first. A
//! request that is not read is not executed.
//!
//! A drained core may still get a request from another core. So each stops counting as drained before it reads its
//! messages, and counts again only when all of its own have been read. If at one moment all cores count as drained,
//! nothing is in flight between them either.

use std::sync::atomic::Ordering;

use sunstar_base::{Micros, Time};
use sunstar_reactor::Input;

use super::core::CoreLoop;

/// After this long without client traffic, a stopping core assumes that all its clients have gone to other nodes.
const CLIENT_SILENCE_BEFORE_STOP: Micros = Micros::from_millis(100);
/// A gap between event-loop turns that restarts `CLIENT_SILENCE_BEFORE_STOP`, since the core could not observe client traffic during it.
const LOOP_STALL_THRESHOLD: Micros = Micros::from_millis(50);
/// The maximum time for which a stopping core keeps redirecting active clients.
const REDIRECT_PERIOD_MAX: Micros = Micros::from_secs(1);
/// How long a stopping core waits for pending replies. It exceeds the Redis command timeout.
const DRAIN_TIMEOUT: Micros = Micros::from_secs(5);

/// The maximum time that a core takes to stop after transferring its leaderships.
pub(crate) const SHUTDOWN_TIME_MAX: Micros = Micros(REDIRECT_PERIOD_MAX.0 + DRAIN_TIMEOUT.0);

/// A large offset added to the count of drained cores once all are drained, so that later decrements cannot undo that
/// state.
const ALL_CORES_DRAINED_FLAG: usize = 1 << 32;

impl CoreLoop {
    /// Advances a shutdown in progress to its next phase when due. Must run before this turn's cross-core messages are
    /// read.
    pub(super) fn advance_shutdown(&mut self) {
        if std::mem::take(&mut self.stop_progress.reported_drained) {
            self.node.drained_core_count.fetch_sub(1, Ordering::SeqCst);
        }
        self.serve_delayed_requests();
        // Keep ticks frequent, because they drive the shutdown when there are no other events.
        self.tick_timer.mark_busy();
        let last_turn_at = std::mem::replace(&mut self.stop_progress.last_turn_at, self.now);
        if self.now.since(last_turn_at) >= LOOP_STALL_THRESHOLD {
            self.stop_progress.last_activity = self.now;
        }
        if self.stop_progress.handover_began_at.is_none() {
            self.step(Input::HandOverLeadership);
        }
        let since = *self.stop_progress.handover_began_at.get_or_insert(self.now);
        // A leadership transfer is aborted after one election timeout. Allow for a second attempt.
        let handover_timeout = Micros(self.node.config.election_timeout.0 * 2);
        if self.stop_progress.stopped_accepting_at.is_none()
            && (self.reactor.has_handed_over() || self.now.since(since) >= handover_timeout)
        {
            // Accept the connections in the listen queue before closing it, so that they are still served.
            self.accept();
            self.acceptor.close();
            self.stop_progress.stopped_accepting_at = Some(self.now);
            if let Some(listener) = &mut self.gateway {
                listener.transport.gateway.begin_shutdown();
            }
        }
        if let Some(since) = self.stop_progress.stopped_accepting_at
            && self.stop_progress.stopped_reading_at.is_none()
            && self.may_stop_reading(since)
        {
            self.stop_progress.stopped_reading_at = Some(self.now);
        }
    }

    /// Whether a stopping core may stop reading requests: its clients are quiet, or `since` is `REDIRECT_PERIOD_MAX` ago.
    fn may_stop_reading(&self, since: Time) -> bool {
        // A client with a pending reply is not idle: it will send again once it gets the reply.
        let silence = self.now.since(self.stop_progress.last_activity);
        let is_silent = silence >= CLIENT_SILENCE_BEFORE_STOP && self.is_drained();
        is_silent || self.now.since(since) >= REDIRECT_PERIOD_MAX
    }

    /// Whether the event loop may exit, because all cores are drained or draining has timed out.
    pub(super) fn may_exit(&mut self) -> bool {
        let Some(since) = self.stop_progress.stopped_reading_at else { return false };
        let (node, cores) = (self.node.clone(), self.mesh.core_count());
        if !self.stop_progress.reported_drained && self.is_drained() {
            self.stop_progress.reported_drained = true;
            if node.drained_core_count.fetch_add(1, Ordering::SeqCst) + 1 == cores {
                node.drained_core_count.fetch_add(ALL_CORES_DRAINED_FLAG, Ordering::SeqCst);
                node.wake_all();
            }
        }
        self.stop_progress.all_drained = node.drained_core_count.load(Ordering::SeqCst) >= cores;
        let is_done = self.stop_progress.all_drained && self.reactor.is_quiescent();
        let is_late = self.now.since(since) > DRAIN_TIMEOUT;
        if is_late && !is_done {
            tracing::warn!(core = %self.id, "stops although something is still under way");
        }
        is_done || is_late
    }

    /// Whether this core has no pending replies and all its cross-core messages were received.
    fn is_drained(&self) -> bool {
        self.reactor.has_no_pending_requests()
            && self.gateway.as_ref().is_none_or(|listener| listener.transport.gateway.is_drained())
            && self.sockets.all_sent()
            && self.mesh.are_all_messages_delivered()
    }
}
