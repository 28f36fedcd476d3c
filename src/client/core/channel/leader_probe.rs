//! Finds the successor of a silent leader, so that commands wait for an election and not for a timeout.
//!
//! A channel is *stalled* once it has waited much longer than its group usually takes. It then sends the other members a
//! *probe*: a frame of no reads. A follower answers that only when a leader has confirmed it, and names that leader. So
//! the probe waits while the leader is silent, and returns when the next one is elected. No command is sent again unless
//! another node leads, so a leader that is merely slow gets no more work.
//!
//! A reply names only the first lane's leader. If the group has several, the member that has answered is asked for the map.
//!
//! A gateway sends no probes while it targets the leader known to its node, because the node will report the successor.

use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_wire::client::{Outcome as Fate, ReplyHead, RequestBuilder};

use super::members::LeaderProbe;
use super::{Channel, SessionState};
use crate::core::batch::BatchState;
use crate::core::shared::SharedState;

/// The base time without a reply after which a channel probes for a new leader. Twice the group's latency is added.
const STALL_TIMEOUT_MIN: Micros = Micros::from_millis(100);

/// The shortest pause between two probes of one member.
const PROBE_PAUSE_MIN: Micros = Micros::from_millis(10);

/// The longest pause between two probes, and the delay before reconnecting to a lost member.
const PROBE_PAUSE_MAX: Micros = Micros::from_millis(500);

/// The pause between leader probes grows by 1/N of the time without a reply, so a dead group is rarely probed.
const PROBE_PAUSE_DIVISOR: u64 = 64;

impl Channel {
    /// Returns the connection and send time of each request in flight.
    pub(super) fn in_flight_sends(&self) -> impl Iterator<Item = (ConnectionId, Time)> {
        let opening = match self.session {
            SessionState::Opening { link: connection, sent_at, .. } => Some((connection, sent_at)),
            _ => None,
        };
        opening.into_iter().chain(self.in_flight.iter().filter_map(|batch| match batch.state {
            BatchState::Sent { connection, sent_at } => Some((connection, sent_at)),
            BatchState::WaitingToSend => None,
        }))
    }

    /// Adds a response time to the moving average, capped at the stall timeout so that outages do not skew it.
    pub(super) fn record_latency(&mut self, taken: Micros, shared: &SharedState) {
        self.latency.record(taken.min(self.stall_timeout(shared)));
    }

    /// Returns how long the group usually takes to answer, unless the next write must first open a session.
    pub(crate) fn usual_write_latency(&self) -> Option<Micros> {
        (self.latency.is_measured && matches!(self.session, SessionState::Open(_)))
            .then_some(self.latency.mean)
    }

    /// Returns how long the channel waits for a reply before it probes for a new leader. Until the group has answered once,
    /// the round trip to its farthest connected member stands for its latency.
    fn stall_timeout(&self, shared: &SharedState) -> Micros {
        let farthest = || self.members.iter().filter_map(|&it| shared.round_trip_time(it)).max();
        let latency = if self.latency.is_measured { Some(self.latency.mean) } else { farthest() };
        Micros(STALL_TIMEOUT_MIN.0 + 2 * latency.unwrap_or_default().0)
    }

    /// Returns when the channel started waiting for a reply or searching for a leader.
    fn oldest_wait_started_at(&self) -> Option<Time> {
        self.in_flight_sends().map(|(_, at)| at).chain(self.leader_search_started_at).min()
    }

    pub(super) fn is_stalled(&self, shared: &SharedState) -> bool {
        self.oldest_wait_started_at()
            .is_some_and(|since| since + self.stall_timeout(shared) <= shared.now)
    }

    /// Returns whether this client runs inside a node that will tell it of a new leader, so that it need not search.
    fn learns_leader_from_own_node(&self, shared: &SharedState) -> bool {
        let is_at_target = |(link, _)| self.link == Some(link);
        let is_only_target =
            |it| it == self.target_node && self.in_flight_sends().all(is_at_target);
        shared.session_owner.is_some()
            && (!self.has_lanes() || self.local_node_leads_lane(shared))
            && self.local_leader_hint.is_none_or(is_only_target)
    }

    /// While the channel is stalled, periodically asks the members who leads now. Otherwise stops asking.
    pub(super) fn probe_if_stalled(&mut self, shared: &mut SharedState) {
        if self.is_idle() {
            self.leader_search_started_at = None;
        }
        let is_needed = !self.is_idle() && !self.learns_leader_from_own_node(shared);
        let Some(since) = is_needed.then(|| self.oldest_wait_started_at()).flatten() else {
            return self.stop_probing(shared);
        };
        if shared.now < since + self.stall_timeout(shared) {
            shared.schedule_wakeup(since + self.stall_timeout(shared));
            return self.stop_probing(shared);
        }
        for &node in &self.members {
            if self.leader_probes.iter().all(|it| it.node != node) {
                let probe = LeaderProbe { node, link: None, request_id: None, due_at: shared.now };
                self.leader_probes.push(probe);
            }
        }
        // In a single-leader group, do not probe the known leader: earlier releases answer even when deposed.
        let only_leader = (!self.has_lanes()).then_some(self.target_node);
        for probe in self.leader_probes.iter_mut().filter(|it| Some(it.node) != only_leader) {
            if shared.now < probe.due_at {
                shared.schedule_wakeup(probe.due_at);
            } else if probe.request_id.is_none() {
                probe.link = probe.link.or_else(|| shared.acquire_link(probe.node, self.group));
                if let Some(link) = probe.link.filter(|&link| shared.is_link_ready(link)) {
                    let request = *probe.request_id.insert(shared.next_request_id());
                    RequestBuilder::new().encode_read(
                        request,
                        self.group,
                        shared.output_for_send(link),
                    );
                }
            }
        }
    }

    #[inline]
    pub(super) fn stop_probing(&mut self, shared: &mut SharedState) {
        while let Some(probe) = self.leader_probes.pop() {
            if let Some(link) = probe.link {
                shared.release_link(link);
            }
        }
    }

    /// Handles a reply that matches no command frame and may therefore answer a leader probe.
    pub(super) fn on_probe_reply(
        &mut self,
        link: ConnectionId,
        head: &ReplyHead,
        shared: &mut SharedState,
    ) {
        let is_answered = |probe: &LeaderProbe| probe.request_id == Some(head.request);
        let Some(at) = self.leader_probes.iter().position(is_answered) else { return };
        let waited = shared.now.since(self.oldest_wait_started_at().unwrap_or(shared.now));
        let mut pause =
            Micros(PROBE_PAUSE_MIN.0 + waited.0 / PROBE_PAUSE_DIVISOR).min(PROBE_PAUSE_MAX);
        match head.outcome {
            Fate::Ok if self.has_lanes() => shared.request_map(link),
            Fate::Ok if head.leader == self.target_node => {
                pause = pause.max(self.stall_timeout(shared));
                self.resume_at = shared.now;
                self.abandon_former_leaders(shared);
            }
            Fate::Ok => self.prepare_leader_switch(head.leader, shared),
            Fate::NotLeader => {}
            _ => pause = PROBE_PAUSE_MAX,
        }
        (self.leader_probes[at].request_id, self.leader_probes[at].due_at) =
            (None, shared.now + pause);
    }

    /// Resets the probe that used a closed connection, and schedules its retry.
    pub(super) fn reset_leader_probe(&mut self, link: ConnectionId, shared: &mut SharedState) {
        if let Some(probe) = self.leader_probes.iter_mut().find(|it| it.link == Some(link)) {
            (probe.link, probe.request_id, probe.due_at) =
                (None, None, shared.now + PROBE_PAUSE_MAX);
            shared.schedule_wakeup(probe.due_at);
            shared.release_link(link);
        }
    }
}
