//! The actions that follow a durable write: sending votes and acknowledgements, and evicting old entries from memory.

use sunstar_base::{Index, Term, Time};
use sunstar_raft as raft;

use crate::host::Host;
use crate::replica::Replica;
use crate::state::storage::persistence::DeferredAction;

/// While RAM is short, 1/N of the cache of entries stays, so that followers which keep up cause no reads of the disk.
const SHORT_RAM_CACHE_DIVISOR: u64 = 8;

/// 1/N of the cache stays even if no follower is known to lack it, because a follower may become the leader.
const UNNEEDED_CACHE_DIVISOR: u64 = 32;

/// Performs the actions that waited for batches which are now durable.
pub(crate) fn run_actions_after_log_write(host: &mut Host, now: Time, ready: Vec<DeferredAction>) {
    for release in ready {
        match release {
            DeferredAction::ReportDurable(group, term, index) => {
                let Some(i) = host.index_of(group) else { continue };
                host.replicas[i].report_durable(now, term, index);
                host.schedule_replica_if_needed(i);
            }
            DeferredAction::SendMessage(group, message) if message.to == host.core.config.node => {
                let Some(i) = host.index_of(group) else { continue };
                host.step_raft(now, i, raft::Input::Message(message));
            }
            // Drop the vote or acknowledgement if the replica has been retired meanwhile.
            DeferredAction::SendMessage(group, message) => {
                if let Some(i) = host.index_of(group) {
                    host.replicas[i].send(&mut host.core, now, &message);
                }
            }
            // The replica's removal from this node is now durable in the log, so its snapshots can be deleted.
            DeferredAction::RemoveGroupSnapshots(group) => host.core.snapshots.remove(&[group]),
        }
    }
}

/// Drops the oldest applied entries from memory. Those that a follower lacks stay while they fit their cap and what the
/// entries in flight leave of the pool. The others go early, so that new entries reuse memory that the CPU still caches.
pub(crate) fn evict_old_entries(host: &mut Host, now: Time) {
    let usual = host.core.config.entry_cache_bytes_max;
    let unneeded_max = usual / UNNEEDED_CACHE_DIVISOR;
    while let Some(oldest) = host.core.log_retention.cached_entries.range_to_evict(unneeded_max) {
        if let Some(i) = host.index_of(oldest.group) {
            if host.replicas[i].has_follower_behind(oldest.last_index) && has_cache_room(host) {
                return;
            }
            let stored_from = host.core.persistence.log().first_stored_index(oldest.group);
            if !host.replicas[i].evict_entries(now, oldest.last_index, stored_from) {
                return;
            }
            // Otherwise the evicted entries of an idle group would count as in flight.
            host.update_memory_usage(i);
        }
        host.core.log_retention.cached_entries.pop_oldest();
    }
}

fn has_cache_room(host: &Host) -> bool {
    let usual = host.core.config.entry_cache_bytes_max;
    let left = host.core.pool_room_bytes.saturating_sub(host.unevictable_pooled_bytes());
    let room = if host.core.memory.ram.is_short() { 0 } else { left };
    let bytes_max = room.clamp(usual / SHORT_RAM_CACHE_DIVISOR, usual);
    host.core.log_retention.cached_entries.bytes() <= bytes_max
}

impl Replica {
    /// Whether this replica leads, and a member lacks the entry at `index`.
    fn has_follower_behind(&self, index: Index) -> bool {
        let raft::Configuration { voters, outgoing, learners, .. } = self.raft.configuration();
        let members = voters.iter().chain(outgoing).chain(learners);
        members.filter_map(|&node| self.raft.match_index(node)).any(|matched| matched < index)
    }

    /// Tells Raft that the entry at `index` of `term`, and all before it, are durable here.
    fn report_durable(&mut self, now: Time, term: Term, index: Index) {
        if self.raft.term_at(index) == Some(term) {
            self.durable.index = self.durable.index.max(index);
        }
        self.step(now, raft::Input::Appended { term, index });
    }
}
