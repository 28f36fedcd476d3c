//! Tracks the non-members that recently sent a message.
//!
//! A replica's configuration may be out of date, so it answers any node. But a non-member's address may be reused
//! by another node. So a replica never contacts a non-member first, and stops sending to it after
//! `TTL_ELECTION_TIMEOUTS` election timeouts of silence.
//!
//! Source: Scylla's `raft_address_map`, whose entries for nodes outside the configuration expire.

use sunstar_base::{Micros, NodeId, Time};

use crate::types::RaftConfig;

/// How long a non-member may be sent messages after its own last message, in election timeouts.
const TTL_ELECTION_TIMEOUTS: u64 = 4;
/// The maximum number of non-members tracked. The least recently seen is evicted first.
const NON_MEMBERS_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct NonMemberContacts {
    /// Each non-member with the time of its last message. Expired entries stay until they are evicted.
    last_seen: Vec<(NodeId, Time)>,
}

impl NonMemberContacts {
    pub(crate) fn record(&mut self, now: Time, node: NodeId) {
        if let Some(known) = self.last_seen.iter_mut().find(|known| known.0 == node) {
            known.1 = now;
            return;
        }
        if self.last_seen.len() == NON_MEMBERS_MAX {
            let oldest = (0..NON_MEMBERS_MAX).min_by_key(|&at| self.last_seen[at].1);
            self.last_seen.swap_remove(oldest.expect("it is full"));
        }
        self.last_seen.push((node, now));
    }

    pub(crate) fn is_recent(&self, now: Time, node: NodeId, config: &RaftConfig) -> bool {
        let span = Micros(config.election_timeout.0 * TTL_ELECTION_TIMEOUTS);
        self.last_seen.iter().any(|known| known.0 == node && now < known.1 + span)
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::GroupId;

    use super::*;

    #[test]
    fn contacts_are_bounded_and_expire() {
        let config = RaftConfig::new(GroupId(1), NodeId(1));
        let span = Micros(config.election_timeout.0 * TTL_ELECTION_TIMEOUTS);
        let mut contacts = NonMemberContacts::default();
        let nodes = (1..=NON_MEMBERS_MAX as u64 + 1).map(NodeId);
        for (millis, node) in (0..).zip(nodes.clone()) {
            contacts.record(Time(0) + Micros::from_millis(millis), node);
        }
        let fresh = |at: Time, node| contacts.is_recent(at, NodeId(node), &config);
        assert!(!fresh(Time(0), 1), "its place was needed");
        assert!(fresh(Time(0), 2));
        assert!(!fresh(Time(0) + span + Micros::from_millis(1), 2), "its time is over");
        assert_eq!(contacts.last_seen.len(), NON_MEMBERS_MAX);
    }
}
