//! What follows once entries are durable: votes and acknowledgements leave, and old entries leave memory.

use sunstar_base::{Index, Term, Time};
use sunstar_raft as raft;

use super::persistence::Release;
use crate::host::Host;
use crate::replica::Replica;

/// Delivers what has become durable.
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
            // What a replica vouched for that has gone since, it vouches for no longer.
            Release::Message(group, message) => {
                if let Some(i) = host.position(group) {
                    host.replicas[i].send(&mut host.core, now, &message);
                }
            }
            // The log has it that the group is gone: its snapshots may go too.
            Release::Retired(group) => host.core.snapshots.remove(&[group]),
        }
    }
}

/// Applied entries leave memory, the oldest first, where there are too many.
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
    /// The entry at `index` of that term, and all before it, are durable here.
    fn appended(&mut self, now: Time, term: Term, index: Index) {
        if self.raft.term_at(index) == Some(term) {
            self.durable.index = self.durable.index.max(index);
        }
        self.step(now, raft::Input::Appended { term, index });
    }

    /// A snapshot up to `snapshot` is durable: the log on the disk before it may go. What is in memory
    /// goes when it is old.
    pub(crate) fn compacted(&mut self, now: Time, snapshot: raft::SnapshotMeta) {
        self.durable.snapshot_index = self.durable.snapshot_index.max(snapshot.index);
        let keep_from = self.raft.first_index().min(snapshot.index.next());
        self.step(now, raft::Input::Compacted { snapshot, keep_from });
    }

    /// The applied entries up to `upto` leave memory, if they can be read back by then. Returns whether
    /// they could; `stored_from`: the first entry in the log.
    pub(crate) fn evict(&mut self, now: Time, upto: Index, stored_from: Option<Index>) -> bool {
        // A replica that began anew may not have come so far yet.
        let mut upto = upto.min(self.raft.applied_index());
        if upto > self.durable.index.max(self.durable.snapshot_index) {
            return false;
        }
        let taken = self.lanes.taken(self.group, upto);
        // The rest goes with what comes behind it. Others do not wait for this group.
        upto = upto.min(taken.max(self.durable.snapshot_index));
        let keep_from = upto.next();
        let stored_from = stored_from.unwrap_or(keep_from);
        self.step(now, raft::Input::Evicted { keep_from, stored_from });
        true
    }
}
