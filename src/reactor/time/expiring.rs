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
use crate::core::Core;
use crate::host::Host;
use crate::planted::{PlantedBug, is_planted};
use crate::replica::Replica;
use crate::state::time::{ClientPause, Expirer};

/// The shortest pause between two entries that expire keys for which no read waits.
const EXPIRY_INTERVAL: Micros = Micros::from_millis(100);

/// The delay before the leader retries an expiry entry that it could not propose.
const EXPIRY_RETRY_DELAY: Micros = Micros::from_millis(20);

/// Stops this core's groups from removing keys by themselves until the client pause ends at `until`.
pub(crate) fn pause_key_removal(host: &mut Host, now: Time, until: Time) {
    for replica in &mut host.replicas {
        let data_bytes =
            replica.time.eviction_floor(now).unwrap_or_else(|| replica.machine.data_size().bytes);
        replica.time.client_pause = ClientPause { until, data_bytes };
    }
}

impl ClockTimers {
    pub(crate) fn schedule_expiry(&mut self, host: &mut Host, now: Time, i: usize) {
        let replica = &mut host.replicas[i];
        if is_planted(PlantedBug::ExpiresByOwnClock) {
            replica.machine.expire_by_own_clock(host.core.config.clock(now));
        }
        let wanted = replica.next_expiry(&host.core, now);
        let before = replica.time.expirer.next_at;
        if before == wanted {
            return;
        }
        replica.time.expirer.next_at = wanted;
        if let Some(at) = before {
            self.expiries.remove(at, i);
        }
        if let Some(at) = wanted {
            self.expiries.insert(at, i);
        }
    }

    /// Proposes an entry to advance log time in each group with an expired key. `is_paused`: a backup has paused writes.
    pub(crate) fn propose_key_expiry(&mut self, host: &mut Host, now: Time, is_paused: bool) {
        while let Some(i) = self.expiries.pop_expired(now) {
            host.replicas[i].time.expirer.next_at = None;
            host.replicas[i].propose_time_advance(&host.core, now, is_paused);
            host.touch(i);
        }
    }
}

impl Replica {
    /// Returns when the leader proposes its next expiry entry: at the first key's expiry, subject to the rate limit.
    fn next_expiry(&mut self, core: &Core, now: Time) -> Option<Time> {
        if !self.is_trusted_leader() || !self.slots.has_adopted_map() {
            (self.time.expirer.proposed_index, self.time.expirer.has_waiting_read) =
                (Index::ZERO, false);
            return None;
        }
        if self.time.expirer.proposed_index > self.last_applied_in_log().0 {
            return None;
        }
        let due = WallTime(self.machine.next_expiry()?.saturating_mul(1_000));
        self.log_time(core, now);
        let at = self.time.log_clock.when(due);
        let Expirer { proposed_at, failed_at, has_waiting_read, .. } = self.time.expirer;
        let is_left = due <= self.machine.clock()
            && !self.defers_key_expiry(now)
            && !is_planted(PlantedBug::DueKeysPileUp);
        let paused_until =
            proposed_at.filter(|_| !has_waiting_read && !is_left).map(|at| at + EXPIRY_INTERVAL);
        let at = at.max(paused_until.unwrap_or_default());
        Some(at.max(failed_at.map(|at| at + EXPIRY_RETRY_DELAY).unwrap_or_default()))
    }

    fn defers_key_expiry(&self, now: Time) -> bool {
        self.time.eviction_floor(now).is_some() && self.machine.rules().passes_time_alone()
    }

    /// Proposes an entry without client commands, whose timestamp advances the state machine's clock.
    fn propose_time_advance(&mut self, core: &Core, now: Time, is_paused: bool) {
        self.time.expirer.failed_at = Some(now);
        // On a full disk, skip the key expiry entry unless a read waits for it. Queued commands advance the time anyway.
        let persistence = &core.persistence;
        let has_room = !persistence.is_full()
            || self.time.expirer.has_waiting_read && !persistence.is_reserve_low();
        let may_write = has_room && persistence.can_write() && !is_paused;
        if !may_write || self.requests.has_commands() {
            return;
        }
        let wall = self.log_time(core, now);
        let mut payload = Bytes::default();
        if self.defers_key_expiry(now) {
            payload = Bytes::copy_of(&Order::ADVANCE_TIME.to_frame());
        }
        if let Ok((_, index)) = self.raft.propose(now, wall, payload, &mut self.output) {
            let (next_at, proposed_at) = (self.time.expirer.next_at, Some(now));
            self.time.expirer =
                Expirer { next_at, proposed_at, proposed_index: index, ..Expirer::default() };
        }
    }
}
