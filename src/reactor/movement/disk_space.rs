//! Tracks whether a group's members have disk space for slots that migrate to the group.
//!
//! If most members' disks are full, they soon cannot append, so even a leader with free space commits nothing. A member
//! therefore reports a full disk to the other voters. The leader then imports only slots that must move, and rejects
//! client writes if the shortage lasts (`out_of_space`).

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::META;
use sunstar_wire::movement::Message;

use super::SlotMover;
use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;

/// How often a member repeats that its disk is full.
const DISK_FULL_REPORT_INTERVAL: Micros = Micros::from_millis(300);

/// How long a member's report of a full disk stays valid.
const DISK_FULL_REPORT_TTL: Micros = Micros::from_millis(1_000);

impl SlotMover {
    /// Whether the disk has filled up or got room since the last report.
    pub(crate) fn has_disk_news(&self, core: &CoreState) -> bool {
        core.persistence.is_full() != self.full_disk_report_at.is_some()
    }

    /// Periodically reports a full disk to the other voters of every local group, and reports once when space is free
    /// again.
    pub(crate) fn report_disk_full(&mut self, host: &mut Host, now: Time) {
        let (node, is_full) = (host.core.config.node, host.core.persistence.is_full());
        let message = match self.full_disk_report_at {
            Some(_) if !is_full => Message::DiskHasRoom { node },
            at if is_full && at.is_none_or(|at| at <= now) => Message::DiskFull { node },
            _ => return,
        };
        self.full_disk_report_at = is_full.then(|| now + DISK_FULL_REPORT_INTERVAL);
        // Also report for a multi-leader group's extra logs: if one's core runs out of space, the whole group stalls.
        let has_slots = |it: &&Replica| it.is_hosted() && it.group != META;
        for replica in host.replicas.iter().filter(has_slots) {
            replica.send_to_voters(&mut host.core, replica.group.base(), &message);
        }
    }
}

impl Replica {
    pub(super) fn record_full_disk(&mut self, node: NodeId, now: Time) {
        let since = self.disk_full_since(node, now).unwrap_or(now);
        self.slot_migration.full_disks.insert(node, (since, now));
    }

    fn disk_full_since(&self, node: NodeId, now: Time) -> Option<Time> {
        let &(first, last) = self.slot_migration.full_disks.get(&node)?;
        (now < last + DISK_FULL_REPORT_TTL).then_some(first)
    }

    /// Whether every possible quorum includes a voter whose disk has been full for at least the duration `long`.
    pub(crate) fn full_disks_block_quorum(&self, long: Micros, now: Time) -> bool {
        let has_space = |node| self.disk_full_since(node, now).is_none_or(|at| now < at + long);
        let members = self.raft.configuration();
        !self.slot_migration.full_disks.is_empty()
            && !members.voters.is_empty()
            && !members.is_quorum(has_space)
    }
}
