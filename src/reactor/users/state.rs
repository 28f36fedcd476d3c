//! What a core knows of the user table, here and on other nodes.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Freshness, GroupId, NodeId, Time, UserTable};

use crate::admin::Caller;
use crate::state::clients::proposed::PendingProposals;

#[derive(Default)]
pub(crate) struct UserReplicator {
    pub(super) table: UserTable,
    /// The highest user table version that another node has announced.
    pub(super) highest_seen_version: u64,
    /// Whether a majority of group 0, or of any group with slots, is up and has reported its user table version. Core 0
    /// decides this.
    pub(super) has_quorum: bool,
    /// The user table's version, and how current it is known to be, as last reported in `Effects::user_table`.
    pub(super) published_version: Option<(u64, Freshness)>,
    /// Whether the user table may need to be stored, announced or fetched.
    pub(super) needs_sync: bool,

    // The following fields are used on core 0 only.
    /// The user table version on disk; `on_disk <= writing_version <= table.version`.
    pub(super) on_disk: u64,
    pub(super) writing_version: u64,
    /// The user table version that each other core of this node enforces.
    pub(super) core_versions: VecMap<CoreId, u64>,
    /// The table versions of each node that has reported since it was last down.
    pub(super) node_versions: VecMap<NodeId, TableVersions>,
    /// This node's user table versions, as last announced to the other nodes.
    pub(super) announced_versions: TableVersions,
    /// The group directory's revision when the user table was last synchronised.
    pub(super) directory_revision: u64,
    /// When to next query the nodes that have not reported their table versions.
    pub(super) next_query_at: Option<Time>,
    /// The number of times that the queries were repeated since the last change, for backoff.
    pub(super) query_retries: u32,
    /// The changes that are in group 0's log and not applied yet.
    pub(super) proposed_changes: PendingProposals<Caller>,
    /// The applied user table changes whose replies wait until enough nodes have the new table.
    pub(super) unsynced_changes: Vec<PendingChange>,
    /// The groups that need not store a change of users before it is answered, because they serve no slots.
    pub(super) exempt_groups: BTreeSet<GroupId>,
}

/// The versions of the user table that one node has, enforces and has stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TableVersions {
    /// The user table version that the node's core 0 has received.
    pub(super) received: u64,
    /// The user table version that all cores of the node enforce.
    pub(super) applied: u64,
    pub(super) stored: u64,
}

pub(super) struct PendingChange {
    pub(super) caller: Caller,
    pub(super) version: u64,
    pub(super) applied_at: Time,
}

impl UserReplicator {
    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.next_query_at
    }

    /// Schedules storing, announcing or fetching the user table at the end of the event-loop turn.
    pub(crate) const fn schedule_sync(&mut self) {
        self.needs_sync = true;
    }

    /// Whether a change of users is waiting to reach enough nodes.
    pub(crate) const fn is_propagating(&self) -> bool {
        !self.unsynced_changes.is_empty()
    }

    /// Sets the groups that a change of users need not reach, because they serve no slots.
    pub(crate) fn set_exempt_groups(&mut self, groups: BTreeSet<GroupId>) {
        self.needs_sync |= self.exempt_groups != groups;
        self.exempt_groups = groups;
    }

    pub(crate) fn mark_stored(&mut self, version: u64) {
        (self.on_disk, self.needs_sync) = (self.on_disk.max(version), true);
    }

    pub(super) const fn table_freshness(&self) -> Freshness {
        match self.has_quorum {
            _ if self.highest_seen_version > self.table.version => Freshness::Outdated,
            true => Freshness::Current,
            false => Freshness::Unconfirmed,
        }
    }

    pub(super) fn own_versions(&self, smp: u16) -> TableVersions {
        let received = self.table.version;
        let others =
            (1..smp).map(|core| self.core_versions.get(&CoreId(core)).copied().unwrap_or(0));
        TableVersions { received, applied: others.fold(received, u64::min), stored: self.on_disk }
    }
}
