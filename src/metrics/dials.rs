//! Which nodes are up, and yet answer none of a gateway's calls at their client addresses.

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, Micros, NodeId, Time};

/// How long calls must have gone unanswered.
const PATIENCE: Micros = Micros::from_secs(2);

/// How long an unanswered call counts. A gateway calls only while it has commands for a node.
const LIFETIME: Micros = Micros::from_secs(10);

/// One core's unanswered calls, by node.
#[derive(Debug, Default)]
pub struct Dials(VecMap<NodeId, Unanswered>);

#[derive(Debug)]
struct Unanswered {
    /// When the first of these calls was made.
    since: Time,
    /// The calls of the last `LIFETIME`, oldest first.
    calls: Vec<(ConnectionId, Time)>,
}

impl Dials {
    /// Notes a call to a node that has been up since `up_since`.
    pub fn dialled(&mut self, now: Time, connection: ConnectionId, node: NodeId, up_since: Time) {
        let known =
            self.0.entry(node).or_insert_with(|| Unanswered { since: now, calls: Vec::new() });
        known.calls.retain(|call| up_since <= call.1 && now < call.1 + LIFETIME);
        if known.calls.is_empty() {
            known.since = now;
        }
        known.calls.push((connection, now));
    }

    /// Notes that a connection has brought a frame.
    #[inline]
    pub fn answered(&mut self, now: Time, connection: ConnectionId) {
        if !self.0.is_empty() {
            self.0.retain(|_, it| {
                it.last(now).is_some() && it.calls.iter().all(|call| call.0 != connection)
            });
        }
    }

    /// The nodes that have stayed up and kept failing to answer. `up_since`: since when a node is up, if it is.
    pub fn failing(&self, now: Time, up_since: impl Fn(NodeId) -> Option<Time>) -> Vec<NodeId> {
        let failing = self.0.iter().filter(|(node, it)| {
            it.last(now).is_some_and(|at| it.since + PATIENCE <= at)
                && up_since(**node).is_some_and(|at| at <= it.since)
        });
        failing.map(|it| *it.0).collect()
    }
}

impl Unanswered {
    /// When the last call was made, if it still counts.
    fn last(&self, now: Time) -> Option<Time> {
        self.calls.last().map(|call| call.1).filter(|&at| now < at + LIFETIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_fails_only_while_it_stays_up_and_calls_stay_unanswered() {
        let (mut dials, at) = (Dials::default(), |second: u64| Time(second * 1_000_000));
        let fails =
            |dials: &Dials, now, up| dials.failing(at(now), |_| Some(at(up))) == [NodeId(4)];
        for second in 1..=3 {
            assert!(!fails(&dials, second, 0));
            dials.dialled(at(second), ConnectionId(second), NodeId(4), at(0));
        }
        dials.answered(at(4), ConnectionId(9));
        assert!(fails(&dials, 4, 0));
        assert!(!fails(&dials, 4, 4), "it has restarted");
        assert!(!fails(&dials, 13, 0), "nobody calls it any more");
        dials.answered(at(4), ConnectionId(2));
        assert!(!fails(&dials, 4, 0));
    }
}
