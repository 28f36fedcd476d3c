//! Failure detection: decides which other hosts are alive.

use std::collections::BTreeMap;
use std::time::Duration;

use sunstar_base::{Micros, NodeId, Time};

/// Decides which other hosts are alive, for all groups of this one. That is why an idle group needs no heartbeats.
///
/// The host pings its peers every two heartbeat intervals, and reports what it sees. A detector may use that, or a
/// source of its own such as gossip. It may be late or wrong: that costs time or an election, never safety.
pub trait FailureDetector: 'static {
    /// Records that a peer answered a ping, which proves that both directions work.
    fn answered(&mut self, now: Time, peer: NodeId);

    /// Records that the transport lost its connection to a peer.
    fn disconnected(&mut self, now: Time, peer: NodeId);

    /// Whether a peer is alive. The host asks at each ping, and after each report.
    fn is_alive(&mut self, now: Time, peer: NodeId) -> bool;

    /// Drops the state of a peer with which the host no longer shares a group.
    fn forget(&mut self, _peer: NodeId) {}
}

/// Takes a peer for dead when its connection breaks, or when it has answered no ping for a while.
#[derive(Debug)]
pub struct TimeoutDetector {
    silence_max: Micros,
    /// The peers that have answered since their connection last broke.
    peers: BTreeMap<NodeId, PeerSilence>,
}

#[derive(Debug)]
struct PeerSilence {
    /// How long the peer has been silent while this host was running.
    silence: Micros,
    /// When `silence` was last brought up to date.
    updated_at: Time,
}

impl TimeoutDetector {
    /// Creates a detector that declares a peer dead after `silence_max`. The election timeout is a good value.
    pub fn new(silence_max: Duration) -> Self {
        Self { silence_max: silence_max.into(), peers: BTreeMap::new() }
    }
}

impl FailureDetector for TimeoutDetector {
    fn answered(&mut self, now: Time, peer: NodeId) {
        self.peers.insert(peer, PeerSilence { silence: Micros(0), updated_at: now });
    }

    fn disconnected(&mut self, _: Time, peer: NodeId) {
        self.peers.remove(&peer);
    }

    fn is_alive(&mut self, now: Time, peer: NodeId) -> bool {
        let Some(watch) = self.peers.get_mut(&peer) else { return false };
        // Cap the time since the last check, because a longer gap means that this host was paused and sent no pings.
        let gap = now.since(watch.updated_at).0.min(self.silence_max.0 / 2);
        *watch = PeerSilence { silence: Micros(watch.silence.0 + gap), updated_at: now };
        watch.silence <= self.silence_max
    }

    fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST_PEER_ID: NodeId = NodeId(2);

    fn time_from_millis(millis: u64) -> Time {
        Time(0) + Micros::from_millis(millis)
    }

    #[test]
    fn a_peer_is_alive_from_its_answer_until_silence_or_a_broken_connection() {
        let mut detector = TimeoutDetector::new(Duration::from_secs(1));
        assert!(!detector.is_alive(time_from_millis(0), TEST_PEER_ID));
        detector.answered(time_from_millis(0), TEST_PEER_ID);
        let mut times = (1..=5).map(|round| time_from_millis(200 * round));
        assert!(times.all(|now| detector.is_alive(now, TEST_PEER_ID)));
        assert!(!detector.is_alive(time_from_millis(1200), TEST_PEER_ID));
        detector.answered(time_from_millis(1300), TEST_PEER_ID);
        assert!(detector.is_alive(time_from_millis(1300), TEST_PEER_ID));
        detector.disconnected(time_from_millis(1300), TEST_PEER_ID);
        assert!(!detector.is_alive(time_from_millis(1300), TEST_PEER_ID));
    }

    #[test]
    fn a_pause_of_this_host_is_not_held_against_the_peer() {
        let mut detector = TimeoutDetector::new(Duration::from_secs(1));
        detector.answered(time_from_millis(0), TEST_PEER_ID);
        assert!(detector.is_alive(time_from_millis(60_000), TEST_PEER_ID));
    }
}
