//! Replaces a large state by a received one without holding both in memory.
//!
//! ```text
//!   restored beside the old state ──too large──▶ spooled ──whole──▶ old keys freed ─▶ restored from the spool
//!   └───────────── needs the leader; the old state is intact ──────┘└─────── needs no other node ───────────┘
//! ```
//!
//! So a transfer that breaks off costs the replica nothing. From when its keys are dropped until the new state is
//! installed it is quarantined: it votes, but serves nothing. Its old snapshot and its log stay on the disk until the new
//! snapshot is durable, so a restart finds the old state. If the disk fails the new one, the leader sends another.
//!
//! A replica that is quarantined already has no use for its keys. It drops them at once, and needs no spool.
//!
//! If the disk is short of space, or a spool has failed, spools could take the room that the install needs. The snapshot
//! is then restored beside the old state as far as the node's memory allows, and the keys are dropped at that point.

use sunstar_base::Time;
use sunstar_pool::SpoolId;

use crate::core::{CoreState, KEYS_FREED_PER_TURN};
use crate::replica::Replica;
use crate::state::snapshots::spool::Spool;

impl Replica {
    /// Starts spooling, or drops the old keys, if the next chunk does not fit beside them.
    pub(super) fn make_room_for_received(&mut self, core: &mut CoreState, now: Time) {
        // After the last chunk, the rest of the snapshot is in memory anyway.
        let receiver = self.incoming_snapshot.receiver.as_ref();
        let will_grow = receiver.is_some_and(|it| it.spool.is_none() && !it.has_last_chunk);
        let should_spool =
            core.log_retention.has_disk_space && !self.incoming_snapshot.has_spool_failed;
        let mut room = core.memory_footprint_max().saturating_sub(core.node_bytes());
        if should_spool || self.is_quarantined() {
            room = room.min(core.config.transfer_copy_bytes_max());
        }
        if !will_grow || !self.holds_too_much_twice(core, room) {
            return;
        }
        if (self.is_quarantined() || !should_spool) && self.can_drop_keys(core) {
            self.drop_keys(core, now);
        } else if let Some(receiver) = &mut self.incoming_snapshot.receiver {
            receiver.spool =
                Some(Spool::new(SpoolId::Snapshot { group: self.group, number: core.next_id() }));
        }
    }

    /// Drops the old keys and begins to read the spool, once that is whole.
    #[inline]
    pub(crate) fn replace_state_from_spool(&mut self, core: &mut CoreState, now: Time) {
        let Some(receiver) = &self.incoming_snapshot.receiver else { return };
        if receiver.spool.is_none() || receiver.is_replacing_state || !receiver.is_whole() {
            return;
        }
        if self.can_drop_keys(core) {
            self.drop_keys(core, now);
            self.incoming_snapshot.receiver.iter_mut().for_each(|it| it.is_replacing_state = true);
            core.snapshots.schedule_restore(self.group);
        } else if let Some(job) = &mut core.snapshots.write_job {
            job.throttle = None;
        }
    }

    /// Frees some of the dropped keys. Returns whether more remain: restoring must then wait, or it might outrun the
    /// freeing.
    pub(super) fn free_dropped_keys(&mut self, core: &mut CoreState) -> bool {
        self.has_dropped_keys()
            && (core.free_discarded_states() || self.machine.free_dropped_keys(KEYS_FREED_PER_TURN))
    }

    fn holds_too_much_twice(&self, core: &CoreState, room: u64) -> bool {
        let received = core.node_incoming_snapshot_bytes();
        let bytes_max = core.config.transfer_copy_bytes_max();
        // Small states may stay, because all of them together are within the limit.
        let is_small = self.machine.bytes() <= bytes_max / core.memory.node_replica_count();
        received > room && !is_small && self.machine.key_count() > 0
    }

    /// Whether nothing uses the keys. The replica's own snapshot would keep them in memory.
    fn can_drop_keys(&self, core: &CoreState) -> bool {
        !self.is_leader() && !self.machine.is_suspended() && !core.snapshots.is_writing(self.group)
    }

    fn drop_keys(&mut self, core: &mut CoreState, now: Time) {
        if !self.is_quarantined() {
            self.quarantine_for_log_gap(core, now);
        }
        self.divergence.record_dropped_bytes(self.counted_state_bytes());
        self.machine.discard_all_keys(&mut core.states_to_free);
    }
}
