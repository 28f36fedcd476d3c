//! The other hosts: where they are, and what the groups are told of their lives.
//!
//! A peer is kept, and pinged, while some group has it as a member or hears from it. Any other host that sends a frame is
//! remembered for an election timeout, and not pinged: two hosts would keep each other for ever.

use std::collections::BTreeMap;

use sunstar_base::{Micros, NodeId, Time, WallTime};

use super::deadline::NEVER;
use super::frame::{Health, Pulse, Sender};
use crate::api::config::HostConfig;
use crate::api::members::Address;
use crate::parts::FailureDetector;

/// Election timeouts between two calls for the groups' members. A peer is kept for twice as long.
const ROLL_CALL_TIMEOUTS: u64 = 10;

/// News of a peer, for all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerEvent {
    Up {
        node: NodeId,
        life: u64,
    },
    Down(NodeId),
    /// Frames may be lost, although the peer still counts as alive.
    Reset(NodeId),
}

pub(super) struct Peers {
    own: NodeId,
    election_timeout: Micros,
    ping_interval: Micros,
    detector: Box<dyn FailureDetector>,
    known: BTreeMap<NodeId, Peer>,
    events: Vec<PeerEvent>,
    /// Peers to ping before their turn, because they are new or have just restarted.
    urgent: Vec<NodeId>,
    ping_at: Time,
    roll_call_at: Time,
    /// The peers that have been down for an election timeout.
    long_missed: Vec<NodeId>,
    /// Whether `long_missed` or a peer's health has changed, so that leaders must look at their lanes.
    pub has_news: bool,
}

struct Peer {
    address: Address,
    /// The life of its last frame.
    life: Option<u64>,
    /// The last `Up` or `Down` that the groups were told.
    told: Option<PeerEvent>,
    told_at: Time,
    /// Its last pulse, and when that came.
    pulse: Option<(Pulse, Time)>,
    /// Before then it has had no time to answer, so its silence means nothing.
    excused_until: Time,
    kept_until: Time,
    remembered_until: Time,
}

impl Peers {
    pub(super) fn new(config: &HostConfig, detector: Box<dyn FailureDetector>) -> Self {
        Self {
            own: config.node,
            election_timeout: config.election_timeout.into(),
            ping_interval: (2 * config.heartbeat_interval).into(),
            detector,
            known: BTreeMap::new(),
            events: Vec::new(),
            urgent: Vec::new(),
            ping_at: Time(0),
            roll_call_at: Time(0),
            long_missed: Vec::new(),
            has_news: false,
        }
    }

    pub(super) fn address(&self, node: NodeId) -> Option<&Address> {
        self.known.get(&node).map(|peer| &peer.address)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.known.values().map(|peer| &peer.address)
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.known.get(&node).is_some_and(Peer::is_up)
    }

    pub(super) fn missed(&self) -> impl Iterator<Item = NodeId> {
        self.known
            .iter()
            .filter(|(_, peer)| matches!(peer.told, Some(PeerEvent::Down(_))))
            .map(|(&node, _)| node)
    }

    pub(super) fn long_missed(&self) -> &[NodeId] {
        &self.long_missed
    }

    /// What a peer last said of itself, unless it is down or sends no pulses.
    pub(super) fn health(&self, node: NodeId) -> Option<&Health> {
        self.pulse(node).map(|(pulse, _)| &pulse.health)
    }

    /// What a peer's wall clock shows, less the time that its pulse travelled.
    pub(super) fn date(&self, now: Time, node: NodeId) -> Option<WallTime> {
        self.pulse(node).map(|(pulse, at)| WallTime(pulse.date.0.saturating_add(now.since(*at).0)))
    }

    fn pulse(&self, node: NodeId) -> Option<&(Pulse, Time)> {
        self.known.get(&node).filter(|peer| peer.is_up())?.pulse.as_ref()
    }

    pub(super) fn take_pulse(&mut self, now: Time, node: NodeId, pulse: Option<Pulse>) {
        let Some(peer) = self.known.get_mut(&node) else { return };
        self.has_news |=
            peer.pulse.as_ref().map(|it| &it.0.health) != pulse.as_ref().map(|it| &it.health);
        peer.pulse = pulse.map(|pulse| (pulse, now));
    }

    /// What a group that starts now has missed.
    pub(super) fn events_so_far(&self) -> Vec<PeerEvent> {
        self.known.values().filter_map(|peer| peer.told).collect()
    }

    pub(super) fn event_of(&self, node: NodeId) -> Option<PeerEvent> {
        self.known.get(&node)?.told
    }

    /// A group lists a node at an address. A peer that answers stays where it is: the list may be an old one.
    pub(super) fn learn(&mut self, now: Time, node: NodeId, address: &Address) {
        if node != self.own {
            let peer = self.entry(now, node, address.as_str());
            if !peer.is_up() {
                peer.address.clone_from(address);
            }
            self.keep(now, node);
        }
    }

    /// A group has to do with this node.
    pub(super) fn keep(&mut self, now: Time, node: NodeId) {
        let Some(peer) = self.known.get_mut(&node) else { return };
        if peer.kept_until <= now {
            peer.excused_until = now + self.election_timeout;
            self.urgent.push(node);
        }
        peer.kept_until = now + Micros(2 * ROLL_CALL_TIMEOUTS * self.election_timeout.0);
    }

    /// A frame has come. Returns whether its sender is the peer that it claims to be.
    ///
    /// A peer may move, but only while nobody answers at its old address, or two processes could act as one member.
    /// Only a host with running groups pings, so an empty one that was given a used ID moves nothing.
    pub(super) fn heard(&mut self, now: Time, sender: &Sender<'_>, pings: bool) -> bool {
        let remembered_until = now + self.election_timeout;
        let peer = self.entry(now, sender.node, sender.address);
        if peer.address.as_str() != sender.address {
            if peer.is_up() || !pings {
                return false;
            }
            peer.address = sender.address.into();
        }
        peer.remembered_until = remembered_until;
        let is_new_life = peer.life.replace(sender.life) != Some(sender.life);
        if is_new_life {
            if peer.kept_until > now {
                self.urgent.push(sender.node);
            }
            self.judge(now, sender.node);
        }
        true
    }

    pub(super) fn answered(&mut self, now: Time, node: NodeId) {
        self.detector.answered(now, node);
        self.judge(now, node);
    }

    pub(super) fn disconnected(&mut self, now: Time, address: &Address) {
        let there = self.known.iter().filter(|(_, peer)| peer.address == *address);
        for node in there.map(|(&node, _)| node).collect::<Vec<_>>() {
            let was_up = self.is_up(node);
            self.detector.disconnected(now, node);
            self.judge(now, node);
            if self.is_up(node) {
                self.events.push(PeerEvent::Reset(node));
            } else if was_up {
                // If only the connection broke, the peer is back after one round trip.
                self.urgent.push(node);
            }
        }
    }

    /// Whether the groups are to [`keep`](Self::keep) their members now.
    pub(super) fn is_roll_call_due(&mut self, now: Time) -> bool {
        let is_due = now >= self.roll_call_at;
        if is_due {
            self.roll_call_at = now + Micros(ROLL_CALL_TIMEOUTS * self.election_timeout.0);
        }
        is_due
    }

    /// Judges all peers if that is due. Returns whom to ping.
    pub(super) fn take_pings(&mut self, now: Time) -> Vec<NodeId> {
        let urgent = std::mem::take(&mut self.urgent);
        if now < self.ping_at {
            return urgent;
        }
        self.ping_at = now + self.ping_interval;
        let is_over = |peer: &Peer| peer.kept_until.max(peer.remembered_until) <= now;
        for (node, peer) in self.known.extract_if(.., |_, peer| is_over(peer)) {
            self.detector.forget(node);
            self.events.extend(peer.is_up().then_some(PeerEvent::Down(node)));
        }
        let mut all: Vec<NodeId> = self.known.keys().copied().collect();
        for &node in &all {
            self.judge(now, node);
        }
        let is_long = |node: &NodeId| self.known[node].told_at + self.election_timeout <= now;
        let long_missed = self.missed().filter(is_long).collect();
        self.has_news |= std::mem::replace(&mut self.long_missed, long_missed) != self.long_missed;
        all.retain(|node| self.known[node].kept_until > now);
        all
    }

    pub(super) fn take_events(&mut self) -> Vec<PeerEvent> {
        std::mem::take(&mut self.events)
    }

    pub(super) fn deadline(&self) -> Time {
        match (self.urgent.is_empty(), self.known.is_empty()) {
            (false, _) => Time(0),
            (true, false) => self.ping_at,
            (true, true) => NEVER,
        }
    }

    fn entry(&mut self, now: Time, node: NodeId, address: &str) -> &mut Peer {
        self.known.entry(node).or_insert_with(|| Peer {
            address: address.into(),
            life: None,
            told: None,
            told_at: now,
            pulse: None,
            excused_until: now + self.election_timeout,
            kept_until: now,
            remembered_until: now,
        })
    }

    /// Asks the detector, and notes the answer if it is news.
    fn judge(&mut self, now: Time, node: NodeId) {
        let Some(peer) = self.known.get_mut(&node) else { return };
        let event = match peer.life.filter(|_| self.detector.is_alive(now, node)) {
            Some(life) => PeerEvent::Up { node, life },
            None if peer.told.is_none() && (now < peer.excused_until || peer.kept_until <= now) => {
                return;
            }
            None => PeerEvent::Down(node),
        };
        if peer.told.replace(event) != Some(event) {
            peer.told_at = now;
            self.events.push(event);
        }
    }
}

impl Peer {
    fn is_up(&self) -> bool {
        matches!(self.told, Some(PeerEvent::Up { .. }))
    }
}
