//! The agenda: what a core does by the clock or after a rare event, rather than for a request.
//!
//! A turn asks the agenda once whether any chore is due, and most turns then pass none of their code. The same table tells
//! the driver when to wake the core, so a chore with a timer cannot be forgotten.

use sunstar_base::Time;
use sunstar_raft as raft;
use sunstar_wire::retries::Timeout;

use super::Reactor;
use crate::effects::Effects;
use crate::master::own_address::AddressCorrection;
use crate::master::supervising::{is_founding, supervise_new_cluster};
use crate::memory::eviction::evict_if_needed;
use crate::memory::turn::resume_memory_waiters;

#[derive(Clone, Copy, Debug)]
enum Chore {
    SnapshotTimeouts,
    LeaderTransfers,
    Members,
    AwaitedNodes,
    Backups,
    Memory,
    Clocks,
    SlotMoves,
    StateHashes,
    OwnAddress,
    ShardMaster,
}

/// In the order in which they run. `Backups` precedes the chores that its pause stops, and `ShardMaster` follows those that ask it.
const CHORES: [Chore; 11] = [
    Chore::SnapshotTimeouts,
    Chore::LeaderTransfers,
    Chore::Members,
    Chore::AwaitedNodes,
    Chore::Backups,
    Chore::Memory,
    Chore::Clocks,
    Chore::SlotMoves,
    Chore::StateHashes,
    Chore::OwnAddress,
    Chore::ShardMaster,
];

impl Reactor {
    /// Runs the chores that are due.
    #[inline]
    pub(super) fn do_chores(&mut self, now: Time) {
        if CHORES.iter().any(|&chore| self.is_due(chore, now)) {
            self.do_due_chores(now);
        }
    }

    /// Returns the earliest timer of any chore.
    #[inline]
    pub(super) fn chores_deadline(&self) -> Option<Time> {
        CHORES.iter().filter_map(|&chore| self.timer_of(chore)).min()
    }

    /// For the simulator, after a turn: runs the chores that are not due.
    ///
    /// # Panics
    /// If they do anything, which means that the agenda lacks a timer or a mark.
    #[doc(hidden)]
    pub fn check_agenda(&mut self, now: Time) {
        let progress = |it: &Self| (it.deadline(), it.host.replicas_to_process.len());
        let before = progress(self);
        let idle = CHORES.map(|chore| (!self.is_due(chore, now)).then_some(chore));
        idle.into_iter().flatten().for_each(|chore| self.do_chore(chore, now));
        let mut effects = Effects::default();
        self.drain_into_effects(&mut effects);
        assert_eq!(progress(self), before, "one of {idle:?} had work");
        assert!(effects.is_empty(), "one of {idle:?} had work: {effects:?}");
    }

    #[cold]
    #[inline(never)]
    fn do_due_chores(&mut self, now: Time) {
        // Each is asked anew, because a chore may make a later one due.
        for chore in CHORES {
            if self.is_due(chore, now) {
                self.do_chore(chore, now);
            }
        }
    }

    /// Whether a chore's timer has expired, or it is *marked*: due in any turn, although it wakes no core.
    #[expect(clippy::inline_always, reason = "`chore` is a constant in each turn's check")]
    #[inline(always)]
    fn is_due(&self, chore: Chore, now: Time) -> bool {
        let is_marked = match chore {
            Chore::AwaitedNodes => self.awaited_nodes_logger.is_due(now),
            Chore::SlotMoves => self.slot_mover.has_disk_news(&self.host.core),
            Chore::ShardMaster => is_founding(&self.host),
            _ => false,
        };
        is_marked || self.timer_of(chore).is_some_and(|at| at <= now)
    }

    /// Returns when a chore is due. It may share its timer with work of the same subsystem in a later phase of the turn.
    #[expect(clippy::inline_always, reason = "`chore` is a constant in each turn's check")]
    #[inline(always)]
    fn timer_of(&self, chore: Chore) -> Option<Time> {
        match chore {
            Chore::SnapshotTimeouts => self.host.core.snapshots.deadline(),
            Chore::LeaderTransfers => Some(self.leader_transfers.deadline()),
            Chore::Members => self.members.deadline(),
            Chore::AwaitedNodes => None,
            Chore::Backups => self.backups.deadline(),
            Chore::Memory => self.host.core.memory.deadline(),
            Chore::Clocks => self.clock_timers.deadline(),
            Chore::SlotMoves => self.slot_mover.deadline(),
            Chore::StateHashes => self.hash_checks.deadline(),
            Chore::OwnAddress => self.address_correction.as_ref().map(AddressCorrection::deadline),
            Chore::ShardMaster => self.shard_master.deadline(),
        }
    }

    fn do_chore(&mut self, chore: Chore, now: Time) {
        let Self { host, slot_mover, shard_master, clock_timers, backups, .. } = self;
        match chore {
            Chore::SnapshotTimeouts => {
                for (group, to) in host.core.snapshots.outgoing.check_timeouts(now) {
                    Timeout::Snapshot.count();
                    let Some(i) = host.index_of(group) else { continue };
                    host.step_raft(now, i, raft::Input::SnapshotFailed { to });
                }
            }
            Chore::LeaderTransfers => self.leader_transfers.transfer_leaderships_if_due(host, now),
            Chore::Members => self.members.reconcile(host, slot_mover, now),
            Chore::AwaitedNodes => self.awaited_nodes_logger.log_awaited_nodes(host, now),
            Chore::Backups => backups.expire_sessions(&mut host.core, now),
            Chore::Memory => {
                resume_memory_waiters(host, now);
                evict_if_needed(host, now, backups.pauses_writes());
            }
            Chore::Clocks => {
                clock_timers.propose_key_expiry(host, now, backups.pauses_writes());
                clock_timers.correct_wall_clock_offsets(host, now);
            }
            Chore::SlotMoves => self.advance_slot_migrations(now),
            Chore::StateHashes => self.hash_checks.compare_states(host, now),
            Chore::OwnAddress => self.request_address_correction(now),
            Chore::ShardMaster => {
                shard_master.resend_map(host, slot_mover, now);
                shard_master.bootstrap_master(host, now);
                shard_master.reconcile_slot_owners(host, slot_mover, now);
                shard_master.propose_version_upgrades(host, now);
                shard_master.gather_initial_slots(host, now);
                supervise_new_cluster(host, now);
                shard_master.admit_waiting(host, &mut self.admin, now);
                shard_master.check_idle_groups(host, now);
                shard_master.plan_repair_or_rebalance(host, now);
            }
        }
    }
}
