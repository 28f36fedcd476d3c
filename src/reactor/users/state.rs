//! What a core knows of the user table, here and on other nodes.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Freshness, GroupId, NodeId, Time, UserTable};

use crate::admin::AdminCaller;
use crate::state::clients::proposed::PendingProposals;

#[derive(Default)]
pub(crate) struct AclUserReplicator {
    pub(super) user_table: UserTable,
    /// The highest user table version that another node has announced.
    pub(super) highest_seen_version: u64,
    /// Whether enough nodes are up and have reported their version of the ACL user table: a majority of the meta group
    /// (0), or of any group that owns slots. Core 0 decides this.
    pub(super) has_report_quorum: bool,
    /// The user table's version, and how current it is known to be, as last reported in `Effects::user_table`.
    pub(super) published_version: Option<(u64, Freshness)>,
    /// Whether the user table may need to be stored, announced or fetched.
    pub(super) table_needs_sync: bool,

    // The following fields are used on core 0 only.
    /// The user table version on disk; `version_on_disk <= version_being_written <= table.version`.
    pub(super) version_on_disk: u64,
    pub(super) version_being_written: u64,
    /// The user table version that each other core of this node enforces.
    pub(super) version_by_core: VecMap<CoreId, u64>,
    /// The versions of the ACL user table that each node has reported. A node's entry is dropped when it goes down.
    pub(super) versions_by_node: VecMap<NodeId, TableVersions>,
    /// This node's user table versions, as last announced to the other nodes.
    pub(super) announced_versions: TableVersions,
    /// The revision of this core's list of groups and their members when it last synchronised the ACL users.
    pub(super) group_directory_revision: u64,
    /// When to next query the nodes that have not reported their table versions.
    pub(super) next_query_at: Option<Time>,
    /// The number of times that the queries were repeated since the last change, for backoff.
    pub(super) query_retries: u32,
    /// The changes that are in group 0's log and not applied yet.
    pub(super) proposed_changes: PendingProposals<AdminCaller>,
    /// The applied user table changes whose replies wait until enough nodes have the new table.
    pub(super) unsynced_changes: Vec<PendingChange>,
    /// The groups that serve no slots. A change to ACL users is acknowledged without waiting for them to store it.
    pub(super) groups_without_slots: BTreeSet<GroupId>,
}

/// The versions of the user table that one node has, enforces and has stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TableVersions {
    /// The user table version that the node's core 0 has received.
    pub(super) received: u64,
    /// The user table version that all cores of the node enforce.
    pub(super) enforced: u64,
    pub(super) on_disk: u64,
}

pub(super) struct PendingChange {
    pub(super) caller: AdminCaller,
    pub(super) table_version: u64,
    pub(super) applied_at: Time,
}

impl AclUserReplicator {
    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.next_query_at
    }

    /// Schedules storing, announcing or fetching the user table at the end of the event-loop turn.
    pub(crate) const fn schedule_sync(&mut self) {
        self.table_needs_sync = true;
    }

    /// Whether a change of users is waiting to reach enough nodes.
    pub(crate) const fn is_propagating(&self) -> bool {
        !self.unsynced_changes.is_empty()
    }

    /// Sets the groups whose members need not confirm a change of ACL users, because those groups serve no slots.
    pub(crate) fn set_groups_without_slots(&mut self, groups: BTreeSet<GroupId>) {
        self.table_needs_sync |= self.groups_without_slots != groups;
        self.groups_without_slots = groups;
    }

    pub(crate) fn mark_version_on_disk(&mut self, version: u64) {
        (self.version_on_disk, self.table_needs_sync) = (self.version_on_disk.max(version), true);
    }

    pub(super) const fn table_freshness(&self) -> Freshness {
        match self.has_report_quorum {
            _ if self.highest_seen_version > self.user_table.version => Freshness::Outdated,
            true => Freshness::Current,
            false => Freshness::Unconfirmed,
        }
    }

    pub(super) fn local_table_versions(&self, smp: u16) -> TableVersions {
        let received = self.user_table.version;
        let others =
            (1..smp).map(|core| self.version_by_core.get(&CoreId(core)).copied().unwrap_or(0));
        let enforced = others.fold(received, u64::min);
        TableVersions { received, enforced, on_disk: self.version_on_disk }
    }
}
