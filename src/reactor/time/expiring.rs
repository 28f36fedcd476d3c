//! Expires keys while no client writes. Log time only advances with entries, so the leader proposes empty ones.
//!
//! ```text
//! machine: next expiry ──▶ timer of the leader ──▶ entry without commands ──▶ every replica: the key is gone
//! ```
//!
//! Only the log's time decides whether a key exists, so that replicas agree. The leader's count of
//! it (`log_clock`) only decides when to propose an entry, which may have no commands. A group in
//! which nothing is due proposes none, and one in which something always is proposes at most ten a
//! second. So a key may outlive its expiry by a tenth of a second when nothing else is written. But
//! no read returns it: a read that meets it waits, and the leader lets time pass at once. The
//! leader also does that while entries have left due keys behind, which must not fill the memory.
//!
//! While the node's clients are paused, that entry is an eviction without victims instead. It lets time pass and removes
//! nothing, so due keys are hidden and no read waits.

use sunstar_base::{Bytes, Index, Micros, Time, WallTime};
use sunstar_wire::movement::Order;

use super::ClockTimers;
use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::time::{ClientPause, Expirer};

/// The minimum interval between the empty log entries that expire keys, unless a read is waiting for the expiry.
const EXPIRY_INTERVAL: Micros = Micros::from_millis(100);

/// The delay before the leader retries an expiry entry that it could not propose.
const EXPIRY_RETRY_DELAY: Micros = Micros::from_millis(20);

/// Stops this core's groups from removing keys by themselves until the client pause ends at `until`.
pub(crate) fn pause_key_removal(host: &mut Host, now: Time, until: Time) {
    for replica in &mut host.replicas {
        let ongoing = replica.clock_state.unevictable_bytes_in_pause(now);
        let data_bytes_at_start = ongoing.unwrap_or_else(|| replica.machine.data_size().bytes);
        replica.clock_state.client_pause = ClientPause { until, data_bytes_at_start };
    }
}

impl ClockTimers {
    pub(crate) fn schedule_expiry(&mut self, host: &mut Host, now: Time, i: ReplicaIndex) {
        let replica = &mut host.replicas[i];
        let wanted = replica.next_expiry_proposal_at(&host.core, now);
        let before = replica.clock_state.expirer.next_proposal_at;
        self.key_expiry_timers.reschedule(i, before, wanted);
        replica.clock_state.expirer.next_proposal_at = wanted;
    }

    /// Proposes an entry to advance log time in each group with an expired key. `is_paused`: a backup has paused writes.
    pub(crate) fn propose_key_expiry(&mut self, host: &mut Host, now: Time, is_paused: bool) {
        while let Some(i) = self.key_expiry_timers.pop_expired(now) {
            host.replicas[i].clock_state.expirer.next_proposal_at = None;
            host.replicas[i].propose_time_advance(&host.core, now, is_paused);
            host.schedule_replica(i);
        }
    }
}

impl Replica {
    /// Returns when the leader proposes its next expiry entry: at the first key's expiry, subject to the rate limit.
    fn next_expiry_proposal_at(&mut self, core: &CoreState, now: Time) -> Option<Time> {
        if !self.is_trusted_leader() || !self.slots.has_adopted_map() {
            self.clock_state.expirer.last_expiry_entry_index = Index::ZERO;
            self.clock_state.expirer.has_read_awaiting_expiry = false;
            return None;
        }
        if self.clock_state.expirer.last_expiry_entry_index > self.last_applied_in_log().0 {
            return None;
        }
        let due = WallTime(self.machine.next_expiry()?.saturating_mul(1_000));
        self.log_time(core, now);
        let at = self.clock_state.log_clock.when(due);
        let Expirer { proposed_at, proposal_failed_at, has_read_awaiting_expiry, .. } =
            self.clock_state.expirer;
        let is_left = due <= self.machine.expiry_clock() && !self.defers_key_expiry(now);
        let paused_until = proposed_at
            .filter(|_| !has_read_awaiting_expiry && !is_left)
            .map(|at| at + EXPIRY_INTERVAL);
        let at = at.max(paused_until.unwrap_or_default());
        Some(at.max(proposal_failed_at.map_or_default(|at| at + EXPIRY_RETRY_DELAY)))
    }

    fn defers_key_expiry(&self, now: Time) -> bool {
        self.clock_state.unevictable_bytes_in_pause(now).is_some()
    }

    /// Proposes an entry without client commands, whose timestamp advances the state machine's clock.
    fn propose_time_advance(&mut self, core: &CoreState, now: Time, is_paused: bool) {
        self.clock_state.expirer.proposal_failed_at = Some(now);
        // Keys expire only when a new entry advances log time. On a full disk, write such an entry only if a read waits
        // for it. None is needed if commands are queued, because their entry does the same.
        let persistence = &core.persistence;
        let is_awaited = self.clock_state.expirer.has_read_awaiting_expiry;
        let has_room = !persistence.is_full() || is_awaited && !persistence.is_disk_reserve_low();
        let may_write = has_room && persistence.can_write() && !is_paused;
        if !may_write || self.requests.has_queued_commands() {
            return;
        }
        let wall = self.log_time(core, now);
        let mut payload = Bytes::default();
        if self.defers_key_expiry(now) {
            payload = Bytes::copy_of(&Order::ADVANCE_TIME.to_frame());
        }
        if let Ok((_, index)) = self.raft.propose(now, wall, payload, &mut self.raft_output) {
            self.clock_state.expirer = Expirer {
                next_proposal_at: self.clock_state.expirer.next_proposal_at,
                proposed_at: Some(now),
                last_expiry_entry_index: index,
                ..Expirer::default()
            };
        }
    }
}
