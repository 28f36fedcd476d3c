//! Keeps the log for followers that are catching up, by a snapshot or from the disk.
//!
//! A large snapshot travels for minutes. If the leader cut its log meanwhile, the follower would need another, and under
//! steady writes it would never catch up. The log is kept only while the disk has room, the follower is up, and the
//! entries are cheaper to send than a new snapshot.

use sunstar_base::{GroupId, Index, NodeId};

use crate::host::Host;

/// Forgets the followers that need the log no longer, and tells the log what the others need.
pub(super) fn review_laggards(host: &mut Host) {
    let mut laggards = std::mem::take(&mut host.core.retention.laggards);
    laggards.retain(|&follower, next| {
        next_needed(host, follower, *next).map(|it| *next = it).is_some()
    });
    let needs = laggards.iter().map(|(&(group, _), &next)| (group, next));
    host.core.persistence.log_mut().keep(needs);
    host.core.retention.laggards = laggards;
    host.core.retention.has_new_laggard = false;
}

/// The first entry to keep for a follower that needed `next`, if any is.
fn next_needed(host: &Host, (group, node): (GroupId, NodeId), next: Index) -> Option<Index> {
    let (core, raft) = (&host.core, &host.replicas[host.position(group)?].raft);
    let matched = raft.match_index(node)?;
    // An append names the term of the entry before it, which may have to be read too.
    let has_caught_up = matched >= next && matched.next() >= raft.first_index();
    let next = next.max(matched);
    let is_wanted = core.retention.has_disk_room && core.peers.is_up(node) && !has_caught_up;
    // A follower may be stuck in an idle group or a further lane, while other groups fill the log.
    let span = core.persistence.log().span_from(group, next).unwrap_or(0);
    let is_excessive = prefers_snapshot(span, core.node_state(), core.config.entries_memory_max);
    (is_wanted && !is_excessive && !is_snapshot_cheaper(host, group, next)).then_some(next)
}

/// Whether a follower had better be sent a snapshot than the entries from `from` on.
pub(super) fn is_snapshot_cheaper(host: &Host, group: GroupId, from: Index) -> bool {
    // A further lane's snapshot is small, but the follower would then need the group's whole state.
    let Some(i) = host.position(group).filter(|_| group.lane() == 0) else { return false };
    let (replica, log) = (&host.replicas[i], host.core.persistence.log());
    // A merged state may not have reached the wanted entries of this log.
    let covered = replica.covers(group);
    if covered <= from {
        return false;
    }
    let rest = log.span_from(group, covered.next()).unwrap_or_default();
    let saved = log.span_from(group, from).map(|span| span.saturating_sub(rest));
    let in_memory = host.core.config.entries_memory_max;
    saved.is_some_and(|saved| prefers_snapshot(saved, replica.machine.bytes(), in_memory))
}

/// Whether sending a `state` of that many bytes beats reading `span` bytes of log. A state is sent
/// whole and replaces the follower's, so it must be far smaller. The `in_memory` bytes of log need
/// no reading, and do not count.
fn prefers_snapshot(span: u64, state: u64, in_memory: u64) -> bool {
    span > SPAN_RATIO * state + in_memory
}

/// How many times the state's size the log must have before a snapshot is preferred.
const SPAN_RATIO: u64 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_sent_where_it_is_far_less() {
        const MIB: u64 = 1 << 20;
        for (span, state, expected) in [
            (95 * MIB, 5 * MIB, true),
            (95 * MIB, 40 * MIB, false),
            (42 * MIB, 5 * MIB, false),
            (40 * MIB, 0, true),
            (30 * MIB, 0, false),
        ] {
            assert_eq!(prefers_snapshot(span, state, 32 * MIB), expected, "{span} for {state}");
        }
    }
}
