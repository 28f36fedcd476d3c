//! Whether the members of a group have room on their disks for slots that are to come.
//!
//! A leader with room commits nothing if most of its members have none: what they keep in reserve is soon used up.
//! So a member whose disk is full tells the others. The leader then takes in no slot that can stay where it is,
//! and refuses clients' writes if the shortage lasts (`no_room`).

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::META;
use sunstar_wire::movement::Message;

use super::Movement;
use crate::host::Host;
use crate::replica::Replica;

/// How often a member repeats that its disk is full.
const TELL_EVERY: Micros = Micros::from_millis(300);

/// How long a member's report of a full disk counts.
const BELIEVED_FOR: Micros = Micros::from_millis(1_000);

impl Movement {
    /// Tells the other voters of every group here that the disk is full, at intervals, and once
    /// that it has room again.
    pub(crate) fn tell_disk_full(&mut self, host: &mut Host, now: Time) {
        let (node, is_full) = (host.core.config.node, host.core.persistence.is_full());
        let message = match self.full_told_at {
            Some(_) if !is_full => Message::DiskHasRoom { node },
            at if is_full && at.is_none_or(|at| at <= now) => Message::DiskFull { node },
            _ => return,
        };
        self.full_told_at = is_full.then(|| now + TELL_EVERY);
        // A further lane reports too: its core may fill before the others, and its group stops with
        // it.
        let has_slots = |it: &&Replica| it.is_here() && it.group != META;
        for replica in host.replicas.iter().filter(has_slots) {
            replica.tell_voters(&mut host.core, replica.group.base(), &message);
        }
    }
}

impl Replica {
    /// Records a member's report that its disk is full.
    pub(super) fn note_full(&mut self, node: NodeId, now: Time) {
        let since = self.full_since(node, now).unwrap_or(now);
        self.moves.full.insert(node, (since, now));
    }

    fn full_since(&self, node: NodeId, now: Time) -> Option<Time> {
        let &(first, last) = self.moves.full.get(&node)?;
        (now < last + BELIEVED_FOR).then_some(first)
    }

    /// Whether the other voters cannot commit without those whose disks have been full for at least
    /// `long`.
    pub(crate) fn has_full_majority(&self, long: Micros, now: Time) -> bool {
        let told =
            |node: &&NodeId| self.full_since(**node, now).is_some_and(|since| since + long <= now);
        let configuration = self.raft.configuration();
        let lacks =
            |voters: &[NodeId]| voters.iter().filter(told).count() * 2 >= voters.len().max(1);
        !self.moves.full.is_empty()
            && [&configuration.voters, &configuration.outgoing].into_iter().any(|it| lacks(it))
    }
}
