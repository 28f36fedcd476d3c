//! How a core stops: it answers every request that it has taken, and redirects the clients that ask
//! meanwhile.
//!
//! ```text
//!   serves ──SIGTERM──▶ hands over ──▶ redirects ────▶ answers ──no core owes anything──▶ ends
//!   listeners  open          open         closed        closed
//!   clients    heard         heard        heard         not heard
//! ```
//!
//! While it redirects, clients are served as by any node that leads nothing. Redis clients that
//! know no clusters are told to come again. So a client that is answered and silent loses nothing
//! when its connection closes, and one that asks again first learns that this is the wrong place. A
//! request that is no longer read is not carried out.
//!
//! A core that owes nothing may get a request from another core. So each stops counting as drained
//! before it reads its letters, and counts again only when all of its own have been read. If at one
//! moment all cores count as drained, nothing is in flight between them either.

use std::sync::atomic::Ordering;

use sunstar_base::{Micros, Time};
use sunstar_reactor::Input;

use super::core::Core;

/// The time without traffic from or to any client after which none is left to redirect.
const SILENCE: Micros = Micros::from_millis(100);
/// A gap between turns after which the silence starts anew: the core could not have heard a client
/// meanwhile.
const TURN_GAP_MAX: Micros = Micros::from_millis(50);
/// The longest that clients which go on asking are redirected.
const REDIRECT_TIME: Micros = Micros::from_secs(1);
/// How long a stopping core waits for the answers that it owes: longer than a Redis client's
/// command may take.
const ANSWER_TIME: Micros = Micros::from_secs(5);

/// How long a core takes to stop once its groups are handed over, at most.
pub(crate) const STOP_TIME: Micros = Micros(REDIRECT_TIME.0 + ANSWER_TIME.0);

/// Added to the count of drained cores once all are drained, so that no core can lower it below the
/// total again.
const ALL_DONE: usize = 1 << 32;

impl Core {
    /// While the node stops: takes the next step, if its time has come. Runs before this turn's
    /// letters are read.
    pub(super) fn part(&mut self) {
        if !self.node.is_stopping() {
            return;
        }
        if std::mem::take(&mut self.stop_progress.reported_drained) {
            self.node.quiescent_cores.fetch_sub(1, Ordering::SeqCst);
        }
        self.serve_held();
        // The steps are taken at ticks, if nothing else happens.
        self.ticks.keep_busy();
        if self.now.since(std::mem::replace(&mut self.stop_progress.turned, self.now))
            >= TURN_GAP_MAX
        {
            self.stop_progress.heard = self.now;
        }
        if self.stop_progress.handover_began_at.is_none() {
            self.step(Input::HandOver);
        }
        let since = *self.stop_progress.handover_began_at.get_or_insert(self.now);
        // A handover is given up after an election timeout, and a second may follow.
        let handover_timeout = Micros(self.node.config.election_timeout.0 * 2);
        if self.stop_progress.stopped_accepting_at.is_none()
            && (self.reactor.has_handed_over() || self.now.since(since) >= handover_timeout)
        {
            // Connections that are already established are still served.
            self.accept();
            self.listening.close();
            self.stop_progress.stopped_accepting_at = Some(self.now);
            if let Some(listener) = &mut self.resp {
                listener.transport.gateway.part();
            }
        }
        if let Some(since) = self.stop_progress.stopped_accepting_at
            && self.stop_progress.stopped_reading_at.is_none()
            && self.may_stop_reading(since)
        {
            self.stop_progress.stopped_reading_at = Some(self.now);
        }
    }

    /// Whether clients have fallen silent, or have been redirected for long enough `since`
    /// accepting stopped.
    fn may_stop_reading(&self, since: Time) -> bool {
        // A client that waits for an answer asks again once it has it.
        let is_silent = self.now.since(self.stop_progress.heard) >= SILENCE && self.owes_nothing();
        is_silent || self.now.since(since) >= REDIRECT_TIME
    }

    /// At the end of a turn: whether the whole node owes no answer any more, or has waited long
    /// enough for that.
    pub(super) fn is_finished(&mut self) -> bool {
        let Some(since) = self.stop_progress.stopped_reading_at else { return false };
        let (node, cores) = (self.node.clone(), self.mesh.cores());
        if !self.stop_progress.reported_drained && self.owes_nothing() {
            self.stop_progress.reported_drained = true;
            if node.quiescent_cores.fetch_add(1, Ordering::SeqCst) + 1 == cores {
                node.quiescent_cores.fetch_add(ALL_DONE, Ordering::SeqCst);
                node.ring_all();
            }
        }
        self.stop_progress.is_over = node.quiescent_cores.load(Ordering::SeqCst) >= cores;
        let is_done = self.stop_progress.is_over && self.reactor.is_quiescent();
        let is_late = self.now.since(since) > ANSWER_TIME;
        if is_late && !is_done {
            tracing::warn!(core = %self.id, "stops although something is still under way");
        }
        is_done || is_late
    }

    /// Whether no client waits for anything from this core, and the other cores have read all its
    /// letters.
    fn owes_nothing(&self) -> bool {
        self.reactor.owes_nothing()
            && self.resp.as_ref().is_none_or(|listener| listener.transport.gateway.owes_nothing())
            && self.sockets.all_sent()
            && self.mesh.is_delivered()
    }
}
