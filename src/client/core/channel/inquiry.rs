//! Finds the successor of a silent leader, so that commands wait for an election and not for a timeout.
//!
//! A channel is *stalled* once it has waited much longer than its group usually takes. It then sends the other members a
//! *probe*: a frame of no reads. A follower answers that only when a leader has confirmed it, and names that leader. So
//! the probe waits while the leader is silent, and returns when the next one is elected. No command is sent again unless
//! another node leads, so a leader that is merely slow gets no more work.
//!
//! A reply names only the first lane's leader. If the group has several, the member that has answered is asked for the map.
//!
//! A gateway sends no probes while it asks the leader that its node knows, because the node will name the successor.

use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_wire::client::{Outcome as Fate, ReplyHead, RequestBuilder};

use super::members::Probe;
use super::{Channel, Session};
use crate::core::batch::BatchState;
use crate::core::shared::Shared;

/// A channel is stalled after this time plus twice its group's latency.
const STALL_MIN: Micros = Micros::from_millis(100);

/// The shortest pause between two probes of one member.
const PAUSE_MIN: Micros = Micros::from_millis(10);

/// The longest pause between two probes, and the one before a lost member is called again.
const PAUSE_MAX: Micros = Micros::from_millis(500);

/// A pause adds one part in so many to the time that the channel has waited, so a dead group gets few probes.
const PAUSE_PARTS: u64 = 64;

/// The latency is the moving average of about so many frames.
const LATENCY_FRAMES: u64 = 8;

impl Channel {
    /// Where and when each request that awaits its reply was sent.
    pub(super) fn attempts(&self) -> impl Iterator<Item = (ConnectionId, Time)> {
        let opening = match self.session {
            Session::Opening { on, at, .. } => Some((on, at)),
            _ => None,
        };
        opening.into_iter().chain(self.in_flight.iter().filter_map(|batch| match batch.state {
            BatchState::Sent { on, at } => Some((on, at)),
            BatchState::Waiting => None,
        }))
    }

    /// Takes the time in which a frame was answered. An outage counts only up to the patience.
    pub(super) fn note_latency(&mut self, taken: Micros) {
        let (taken, before) = (taken.min(self.patience()).0, self.latency.0);
        let average = (before * (LATENCY_FRAMES - 1) + taken) / LATENCY_FRAMES;
        self.latency = Micros(if before == 0 { taken } else { average });
    }

    /// How long the channel waits before it is stalled.
    const fn patience(&self) -> Micros {
        Micros(STALL_MIN.0 + 2 * self.latency.0)
    }

    /// Since when the channel has waited for a reply, or sought a leader.
    fn waits_since(&self) -> Option<Time> {
        self.attempts().map(|(_, at)| at).chain(self.seeks_since).min()
    }

    pub(super) fn is_stalled(&self, shared: &Shared) -> bool {
        self.waits_since().is_some_and(|since| since + self.patience() <= shared.now)
    }

    /// Whether the client is a gateway that can leave it to its node to name the next leader.
    fn is_guided(&self, shared: &Shared) -> bool {
        let is_at_target = |(link, _)| self.link == Some(link);
        shared.owner.is_some()
            && (!self.has_lanes() || self.has_own_lane(shared))
            && self.named.is_none_or(|it| it == self.target && self.attempts().all(is_at_target))
    }

    /// Sends the probes that are due if the channel is stalled, and otherwise ends the inquiry.
    pub(super) fn inquire(&mut self, shared: &mut Shared) {
        if self.is_idle() {
            self.seeks_since = None;
        }
        let is_needed = !self.is_idle() && !self.is_guided(shared);
        let Some(since) = is_needed.then(|| self.waits_since()).flatten() else {
            return self.end_inquiry(shared);
        };
        if shared.now < since + self.patience() {
            shared.wake_before(since + self.patience());
            return self.end_inquiry(shared);
        }
        for &node in &self.members {
            if self.probes.iter().all(|it| it.node != node) {
                self.probes.push(Probe { node, link: None, request: None, due: shared.now });
            }
        }
        // The only leader answers a probe without asking anybody, even if it has been deposed.
        let only_leader = (!self.has_lanes()).then_some(self.target);
        for probe in self.probes.iter_mut().filter(|it| Some(it.node) != only_leader) {
            if shared.now < probe.due {
                shared.wake_before(probe.due);
            } else if probe.request.is_none() {
                probe.link = probe.link.or_else(|| shared.join(probe.node, self.group));
                if let Some(link) = probe.link.filter(|&link| shared.is_ready(link)) {
                    let request = *probe.request.insert(shared.take_request());
                    RequestBuilder::new().encode_read(request, self.group, shared.output(link));
                }
            }
        }
    }

    #[inline]
    pub(super) fn end_inquiry(&mut self, shared: &mut Shared) {
        while let Some(probe) = self.probes.pop() {
            if let Some(link) = probe.link {
                shared.leave(link);
            }
        }
    }

    /// Takes a reply that belongs to no frame of commands, and so may answer a probe.
    pub(super) fn on_probe_reply(
        &mut self,
        link: ConnectionId,
        head: &ReplyHead,
        shared: &mut Shared,
    ) {
        let Some(at) = self.probes.iter().position(|it| it.request == Some(head.request)) else {
            return;
        };
        let waited = shared.now.since(self.waits_since().unwrap_or(shared.now));
        let mut pause = Micros(PAUSE_MIN.0 + waited.0 / PAUSE_PARTS).min(PAUSE_MAX);
        match head.outcome {
            Fate::Ok if self.has_lanes() => shared.ask_for_leaders(link),
            Fate::Ok if head.leader == self.target => {
                pause = pause.max(self.patience());
                self.resume_at = shared.now;
                self.abandon_former_leaders(shared);
            }
            Fate::Ok => self.call_successor(head.leader, shared),
            Fate::NotLeader => {}
            _ => pause = PAUSE_MAX,
        }
        (self.probes[at].request, self.probes[at].due) = (None, shared.now + pause);
    }

    /// Forgets the probe on a connection that is gone.
    pub(super) fn lose_probe(&mut self, link: ConnectionId, shared: &mut Shared) {
        if let Some(probe) = self.probes.iter_mut().find(|it| it.link == Some(link)) {
            (probe.link, probe.request, probe.due) = (None, None, shared.now + PAUSE_MAX);
            shared.wake_before(probe.due);
            shared.leave(link);
        }
    }
}
