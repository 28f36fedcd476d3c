//! How a core stops: whoever was promised an answer gets it, and whoever asks meanwhile hears whom to ask now.
//!
//! ```text
//!   serves ──SIGTERM──▶ hands over ──▶ takes leave ──▶ answers ──no core owes anything──▶ ends
//!   listeners  open          open         closed        closed
//!   clients    heard         heard        heard         not heard
//! ```
//!
//! While it takes leave, clients are served as by any node that leads nothing: they are sent on. Clients of Redis
//! that know no clusters are told to come again. So whoever is answered and silent loses nothing when its
//! connection closes, and whoever asks again learns first that this is the wrong place. What is not heard any more
//! is not carried out.
//!
//! A core that owes nothing may be asked something by another core. So each takes its word back before it looks
//! at its letters, and gives it only when all of its own have been read: if at one moment all have given it,
//! nothing is on its way between them either.

use std::sync::atomic::Ordering;

use sunstar_base::{Micros, Time};
use sunstar_reactor::Input;

use super::core::Core;

/// After so long without a word from or to any client there is nobody to take leave of.
const SILENCE: Micros = Micros::from_millis(100);
/// A core that took no turn for so long did not hear anybody either.
const DEAFNESS: Micros = Micros::from_millis(50);
/// How long clients that go on asking are told to ask elsewhere, at most.
const LEAVE_TIME: Micros = Micros::from_secs(1);
/// How long a stopping core waits for what it owes: longer than a command of a client of Redis may take.
const ANSWER_TIME: Micros = Micros::from_secs(5);

/// How long a core takes to stop once its groups are handed over, at most.
pub(crate) const STOP_TIME: Micros = Micros(LEAVE_TIME.0 + ANSWER_TIME.0);

/// Added to the number of cores that owe nothing once these were all: it can be taken back no more.
const ALL_DONE: usize = 1 << 32;

impl Core {
    /// Once the node stops: takes the next step, if its time has come. Before this turn's letters are read.
    pub(super) fn part(&mut self) {
        if !self.node.is_stopping() {
            return;
        }
        if std::mem::take(&mut self.parting.gave_word) {
            self.node.quiescent_cores.fetch_sub(1, Ordering::SeqCst);
        }
        self.serve_held();
        // Its steps are taken at ticks, if nothing else happens.
        self.ticks.keep_busy();
        if self.now.since(std::mem::replace(&mut self.parting.turned, self.now)) >= DEAFNESS {
            self.parting.heard = self.now;
        }
        if self.parting.hands_over.is_none() {
            self.step(Input::HandOver);
        }
        let since = *self.parting.hands_over.get_or_insert(self.now);
        // An attempt is given up after an election timeout; another may follow.
        let patience = Micros(self.node.config.election_timeout.0 * 2);
        if self.parting.takes_leave.is_none()
            && (self.reactor.has_handed_over() || self.now.since(since) >= patience)
        {
            // Those who have connected already are served.
            self.accept();
            self.listening.close();
            self.parting.takes_leave = Some(self.now);
            if let Some(listener) = &mut self.resp {
                listener.transport.gateway.part();
            }
        }
        if let Some(since) = self.parting.takes_leave
            && self.parting.answers.is_none()
            && self.has_taken_leave(since)
        {
            self.parting.answers = Some(self.now);
        }
    }

    /// Whether clients need not be heard any longer.
    fn has_taken_leave(&self, since: Time) -> bool {
        // Who waits for an answer asks again when it is there.
        let is_silent = self.now.since(self.parting.heard) >= SILENCE && self.owes_nothing();
        is_silent || self.now.since(since) >= LEAVE_TIME
    }

    /// Whether the whole node owes nothing any more, or has waited long enough for that. At the end of a turn.
    pub(super) fn is_finished(&mut self) -> bool {
        let Some(since) = self.parting.answers else { return false };
        let (node, cores) = (self.node.clone(), self.mesh.cores());
        if !self.parting.gave_word && self.owes_nothing() {
            self.parting.gave_word = true;
            if node.quiescent_cores.fetch_add(1, Ordering::SeqCst) + 1 == cores {
                node.quiescent_cores.fetch_add(ALL_DONE, Ordering::SeqCst);
                node.ring_all();
            }
        }
        self.parting.is_over = node.quiescent_cores.load(Ordering::SeqCst) >= cores;
        let is_done = self.parting.is_over && self.reactor.is_quiescent();
        let is_late = self.now.since(since) > ANSWER_TIME;
        if is_late && !is_done {
            tracing::warn!(core = %self.id, "stops although something is still under way");
        }
        is_done || is_late
    }

    /// Whether nobody waits for anything from this core, nor for what it has sent to another.
    fn owes_nothing(&self) -> bool {
        self.reactor.owes_nothing()
            && self.resp.as_ref().is_none_or(|listener| listener.transport.gateway.owes_nothing())
            && self.sockets.all_sent()
            && self.mesh.is_delivered()
    }
}
