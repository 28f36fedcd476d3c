//! What follows once entries are durable: votes and acknowledgements leave, and old entries leave memory.

use sunstar_base::{Index, Term, Time};
use sunstar_raft as raft;

use crate::host::Host;
use crate::replica::Replica;
use crate::state::storage::persistence::Release;

/// Performs the actions that waited for batches which are now durable.
pub(crate) fn release(host: &mut Host, now: Time, ready: Vec<Release>) {
    for release in ready {
        match release {
            Release::Appended(group, term, index) => {
                let Some(i) = host.position(group) else { continue };
                host.replicas[i].appended(now, term, index);
                host.touch_if_wanted(i);
            }
            Release::Message(group, message) if message.to == host.core.config.node => {
                let Some(i) = host.position(group) else { continue };
                host.step_raft(now, i, raft::Input::Message(message));
            }
            // A replica that has left since no longer vouches for its vote or acknowledgement.
            Release::Message(group, message) => {
                if let Some(i) = host.position(group) {
                    host.replicas[i].send(&mut host.core, now, &message);
                }
            }
            // The log records that the group has left, so its snapshots may go too.
            Release::Retired(group) => host.core.snapshots.remove(&[group]),
        }
    }
}

/// Drops the oldest applied entries from memory while they exceed the core's limit.
pub(crate) fn let_go_of_entries(host: &mut Host, now: Time) {
    while let Some(oldest) =
        host.core.retention.trailing.excess(host.core.config.entries_memory_max)
    {
        if let Some(i) = host.position(oldest.group) {
            let stored_from = host.core.persistence.log().first_stored(oldest.group);
            if !host.replicas[i].evict(now, oldest.upto, stored_from) {
                return;
            }
        }
        host.core.retention.trailing.let_go();
    }
}

impl Replica {
    /// Tells Raft that the entry at `index` of `term`, and all before it, are durable here.
    fn appended(&mut self, now: Time, term: Term, index: Index) {
        if self.raft.term_at(index) == Some(term) {
            self.durable.index = self.durable.index.max(index);
        }
        self.step(now, raft::Input::Appended { term, index });
    }
}
