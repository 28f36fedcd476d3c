//! Keeps the log for followers that are catching up, by a snapshot or from the disk.
//!
//! A large snapshot travels for minutes. If the leader cut its log meanwhile, the follower would need another, and under
//! steady writes it would never catch up. The log is kept only while the disk has room, the follower is up, and the
//! entries are cheaper to send than a new snapshot.

use sunstar_base::{GroupId, Index, NodeId};

use crate::host::Host;

/// Drops the followers that no longer need old entries, and makes the log retain those that the rest need.
#[cold]
pub(super) fn update_lagging_followers(host: &mut Host) {
    let mut laggards = std::mem::take(&mut host.core.log_retention.lagging_followers);
    laggards.retain(|&follower, next| {
        first_needed_index(host, follower, *next).map(|it| *next = it).is_some()
    });
    let needs = laggards.iter().map(|(&(group, _), &next)| (group, next));
    host.core.persistence.log_mut().retain_entries(needs);
    host.core.log_retention.lagging_followers = laggards;
    host.core.log_retention.has_new_laggard = false;
}

/// Returns the first entry to retain for a lagging follower that last needed `next`; `None` to retain nothing.
fn first_needed_index(host: &Host, (group, node): (GroupId, NodeId), next: Index) -> Option<Index> {
    let (core, raft) = (&host.core, &host.replicas[host.index_of(group)?].raft);
    let matched = raft.match_index(node)?;
    // Keep the last matched entry as well: the next `AppendEntries` needs its term, which may be read from disk.
    let has_caught_up = matched >= next && matched.next() >= raft.first_index();
    let next = next.max(matched);
    let is_wanted = core.log_retention.has_disk_space && core.peers.is_up(node) && !has_caught_up;
    // All groups of a core share one log. So even if a stuck follower's own group is idle, keeping its entries keeps
    // all that the other groups have written since. Limit that amount.
    let span = core.persistence.log().log_bytes_since_entry(group, next).unwrap_or(0);
    let is_excessive = prefers_snapshot(span, core.node_bytes(), core.config.entry_cache_bytes_max);
    (is_wanted && !is_excessive && !is_snapshot_cheaper(host, group, next)).then_some(next)
}

/// Whether sending a follower a snapshot is cheaper than sending it the entries starting at `from`.
pub(super) fn is_snapshot_cheaper(host: &Host, group: GroupId, from: Index) -> bool {
    // For a multi-leader group's extra logs, always send entries. Their snapshots are small, but installing one forces
    // the follower to fetch the group's whole state too.
    let Some(i) = host.index_of(group).filter(|_| group.lane() == 0) else { return false };
    let (replica, log) = (&host.replicas[i], host.core.persistence.log());
    // A snapshot covers only applied entries, and a multi-leader group may not have applied those from `from` on.
    let covered = replica.applied_index_of_lane(group);
    if covered <= from {
        return false;
    }
    let rest = log.log_bytes_since_entry(group, covered.next()).unwrap_or_default();
    let saved = log.log_bytes_since_entry(group, from).map(|span| span.saturating_sub(rest));
    let in_memory = host.core.config.entry_cache_bytes_max;
    saved.is_some_and(|saved| prefers_snapshot(saved, replica.machine.bytes(), in_memory))
}

/// Whether sending a `state` of that many bytes beats reading `span` bytes of log. A state is sent
/// whole and replaces the follower's, so it must be far smaller. The `in_memory` bytes of log need
/// no reading, and do not count.
fn prefers_snapshot(span: u64, state: u64, in_memory: u64) -> bool {
    span > LOG_TO_STATE_SIZE_RATIO * state + in_memory
}

/// How many times the state's size the log must have before a snapshot is preferred.
const LOG_TO_STATE_SIZE_RATIO: u64 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_preferred_if_much_smaller_than_the_log() {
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
