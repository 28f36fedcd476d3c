//! Detects nodes that are up but do not answer a gateway's connections to their client address.

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, Micros, NodeId, Time};

/// How long connection attempts must go unanswered before the node counts as failing.
const UNANSWERED_TIMEOUT: Micros = Micros::from_secs(2);

/// How long an unanswered attempt is remembered. A gateway connects only while it has commands to forward.
const ATTEMPT_TTL: Micros = Micros::from_secs(10);

/// One core's unanswered connection attempts, by node.
#[derive(Debug, Default)]
pub struct DialTracker(VecMap<NodeId, PendingDials>);

#[derive(Debug)]
struct PendingDials {
    started_at: Time,
    /// The connection attempts within `ATTEMPT_TTL`, oldest first.
    attempts: Vec<(ConnectionId, Time)>,
}

impl DialTracker {
    /// Records an attempt to connect to a node that has been up since `up_since`.
    pub fn record_attempt(
        &mut self,
        now: Time,
        connection: ConnectionId,
        node: NodeId,
        up_since: Time,
    ) {
        let empty = || PendingDials { started_at: now, attempts: Vec::new() };
        let known = self.0.entry(node).or_insert_with(empty);
        known.attempts.retain(|attempt| up_since <= attempt.1 && now < attempt.1 + ATTEMPT_TTL);
        if known.attempts.is_empty() {
            known.started_at = now;
        }
        known.attempts.push((connection, now));
    }

    /// Records that `connection` received a frame, which clears its node's unanswered attempts.
    #[inline]
    pub fn record_response(&mut self, now: Time, connection: ConnectionId) {
        if !self.0.is_empty() {
            self.0.retain(|_, it| {
                it.last_attempt_at(now).is_some()
                    && it.attempts.iter().all(|attempt| attempt.0 != connection)
            });
        }
    }

    /// Returns the nodes that stayed up but kept failing to answer. `up_since` gives the time at which a node came up.
    pub fn failing(&self, now: Time, up_since: impl Fn(NodeId) -> Option<Time>) -> Vec<NodeId> {
        let failing = self.0.iter().filter(|(node, it)| {
            it.last_attempt_at(now).is_some_and(|at| it.started_at + UNANSWERED_TIMEOUT <= at)
                && up_since(**node).is_some_and(|at| at <= it.started_at)
        });
        failing.map(|it| *it.0).collect()
    }
}

impl PendingDials {
    /// Returns the time of the last connection attempt, unless it has expired.
    fn last_attempt_at(&self, now: Time) -> Option<Time> {
        self.attempts.last().map(|attempt| attempt.1).filter(|&at| now < at + ATTEMPT_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_fails_only_while_it_is_up_and_attempts_go_unanswered() {
        let (mut dials, at) = (DialTracker::default(), |second: u64| Time(second * 1_000_000));
        let fails =
            |dials: &DialTracker, now, up| dials.failing(at(now), |_| Some(at(up))) == [NodeId(4)];
        for second in 1..=3 {
            assert!(!fails(&dials, second, 0));
            dials.record_attempt(at(second), ConnectionId(second), NodeId(4), at(0));
        }
        dials.record_response(at(4), ConnectionId(9));
        assert!(fails(&dials, 4, 0));
        assert!(!fails(&dials, 4, 4), "it has restarted");
        assert!(!fails(&dials, 13, 0), "nobody calls it any more");
        dials.record_response(at(4), ConnectionId(2));
        assert!(!fails(&dials, 4, 0));
    }
}
