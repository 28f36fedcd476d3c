//! Reads the payloads that recovery has left on the disk (`recovery::outline`), just before they are applied.
//!
//! The groups of a core share its log. So one read serves them all, and it begins where the group that is furthest
//! behind goes on. The log is then read about once, however many groups it has.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index};
use sunstar_wal::{EntryRecord, Stretch};

use crate::convert;
use crate::core::Core;
use crate::host::Host;
use crate::replica::Replica;

/// A group loads `entries_memory_max` divided by this ahead of its state.
const AHEAD_PART: u64 = 8;

/// How many reads make up that much.
const READS_AHEAD: usize = 4;

/// Begins the next read, unless one is in flight or no group has room for more.
pub(super) fn begin_loading(host: &mut Host) -> Option<Stretch> {
    let Host { core, replicas, .. } = host;
    let retention = &mut core.retention;
    if retention.unloaded.is_empty() || retention.is_loading {
        return None;
    }
    retention.unloaded.retain(|&i| replicas[i].raft.unloaded().is_some());
    let wanted = core.retention.unloaded.iter().filter_map(|&i| replicas[i].next_to_load(core));
    let (wanted, bytes_max): (Vec<_>, _) = (wanted.collect(), bytes_ahead(core) / READS_AHEAD);
    let stretch = core.persistence.log_mut().begin_shared_read(&wanted, bytes_max)?;
    core.retention.is_loading = true;
    Some(stretch)
}

/// Gives each group the entries that a read has found.
pub(super) fn loaded(host: &mut Host, records: Vec<(GroupId, EntryRecord)>) {
    host.core.retention.is_loading = false;
    let mut by_group = VecMap::<GroupId, Vec<_>>::new();
    for (group, record) in records {
        by_group.entry(group).or_default().extend(convert::entry_of(record));
    }
    for (group, entries) in by_group {
        let Some(i) = host.position(group) else { continue };
        let replica = host.touch(i);
        replica.raft.load(entries, &mut replica.output);
    }
}

impl Replica {
    /// The next entry to load, if it is committed and the state is near enough to it.
    pub(super) fn next_to_load(&self, core: &Core) -> Option<(GroupId, Index)> {
        let (next, applied) = (*self.raft.unloaded()?.start(), self.raft.applied_index());
        // A lane's entries stay in memory until the merge takes them. A quarantined merge takes none, and heals only
        // once its log has got further.
        let taken =
            if self.is_quarantined() { applied } else { self.lanes.taken(self.group, applied) };
        let has_room = self.raft.bytes_loaded_after(taken.min(applied)) <= bytes_ahead(core);
        (has_room && next <= self.raft.commit_index()).then_some((self.group, next))
    }
}

fn bytes_ahead(core: &Core) -> usize {
    usize::try_from(core.config.entries_memory_max / AHEAD_PART).unwrap_or(usize::MAX)
}
