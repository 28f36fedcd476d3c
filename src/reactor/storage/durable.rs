//! The actions that follow a durable write: sending votes and acknowledgements, and evicting old entries from memory.

use sunstar_base::{Index, Term, Time};
use sunstar_raft as raft;

use crate::host::Host;
use crate::replica::Replica;
use crate::state::storage::persistence::DeferredAction;

/// While RAM is short, 1/N of the cache of entries stays, so that followers which keep up cause no reads of the disk.
const SHORT_RAM_CACHE_DIVISOR: u64 = 8;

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

/// Drops the oldest applied entries from memory while they exceed their cap, or what those in flight leave of the pool.
pub(crate) fn evict_old_entries(host: &mut Host, now: Time) {
    let usual = host.core.config.entry_cache_bytes_max;
    let left = host.core.pool_room_bytes.saturating_sub(host.unevictable_pooled_bytes());
    let room = if host.core.memory.ram.is_short() { 0 } else { left };
    let bytes_max = room.clamp(usual / SHORT_RAM_CACHE_DIVISOR, usual);
    while let Some(oldest) = host.core.log_retention.cached_entries.range_to_evict(bytes_max) {
        if let Some(i) = host.index_of(oldest.group) {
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

impl Replica {
    /// Tells Raft that the entry at `index` of `term`, and all before it, are durable here.
    fn report_durable(&mut self, now: Time, term: Term, index: Index) {
        if self.raft.term_at(index) == Some(term) {
            self.durable.index = self.durable.index.max(index);
        }
        self.step(now, raft::Input::Appended { term, index });
    }
}
