//! What a core knows of the table of users, here and on other nodes.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Freshness, GroupId, NodeId, Time, UserTable};

use crate::admin::Asker;
use crate::state::clients::proposed::Proposed;

#[derive(Default)]
pub(crate) struct Users {
    pub(super) table: UserTable,
    /// The highest version of the table that another node has named.
    pub(super) heard: u64,
    /// A majority of group 0, or of one that owns slots, is in `nodes` and up. Core 0 decides.
    pub(super) has_quorum: bool,
    /// The version and freshness that were last put into `Effects::users`.
    pub(super) published: Option<(u64, Freshness)>,
    /// Something has happened since the last review.
    pub(super) is_stale: bool,

    // The following fields are used on core 0 only.
    /// The version on the disk; `stored <= writing <= table.version`.
    pub(super) stored: u64,
    pub(super) writing: u64,
    /// The version that each other core enforces.
    pub(super) cores: VecMap<CoreId, u64>,
    /// The nodes that were heard since they were last lost.
    pub(super) nodes: VecMap<NodeId, Progress>,
    /// This node's progress, as last announced to the others.
    pub(super) announced: Progress,
    /// The directory's revision at the last review.
    pub(super) revision: u64,
    /// When unanswered questions are repeated.
    pub(super) ask_at: Option<Time>,
    /// How often they were repeated since anything changed.
    pub(super) repeats: u32,
    /// The changes that are in group 0's log and not applied yet.
    pub(super) proposed: Proposed<Asker>,
    /// Changes that were applied, and are answered once they have spread.
    pub(super) spreading: Vec<Spreading>,
    /// The groups for which those changes do not wait, because they serve no slots.
    pub(super) exempt: BTreeSet<GroupId>,
}

/// The versions of the table of users that one node has, enforces and has stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The version that the node's core 0 has.
    pub(super) held: u64,
    /// The version that all cores of the node enforce.
    pub(super) applied: u64,
    pub(super) stored: u64,
}

pub(super) struct Spreading {
    pub(super) asker: Asker,
    pub(super) version: u64,
    pub(super) since: Time,
}

impl Users {
    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.ask_at
    }

    /// Schedules a review of the table of users for the end of the turn.
    pub(crate) const fn review_soon(&mut self) {
        self.is_stale = true;
    }

    /// Whether a change waits here until it has spread.
    pub(crate) const fn is_spreading(&self) -> bool {
        !self.spreading.is_empty()
    }

    /// Takes the groups that the shard master knows to serve no slots.
    pub(crate) fn exempt(&mut self, groups: BTreeSet<GroupId>) {
        self.is_stale |= self.exempt != groups;
        self.exempt = groups;
    }

    pub(crate) fn written(&mut self, version: u64) {
        (self.stored, self.is_stale) = (self.stored.max(version), true);
    }

    pub(super) const fn freshness(&self) -> Freshness {
        match self.has_quorum {
            _ if self.heard > self.table.version => Freshness::Outdated,
            true => Freshness::Current,
            false => Freshness::Unconfirmed,
        }
    }

    /// The progress of this node, which has `smp` cores.
    pub(super) fn own(&self, smp: u16) -> Progress {
        let held = self.table.version;
        let others = (1..smp).map(|core| self.cores.get(&CoreId(core)).copied().unwrap_or(0));
        Progress { held, applied: others.fold(held, u64::min), stored: self.stored }
    }
}
