//! Notices a log write that takes longer than an election would.
//!
//! A core with such a write takes no appends, sends clients to other nodes, and hands its leaderships over. It also
//! reports itself unfit to lead, and goes on doing so for a while afterwards. So if all disks are slow, leaders stay where
//! they are: an election needs those disks too.

use sunstar_base::{Micros, Time};
use sunstar_raft::hosting::Fitness;
use sunstar_wal::Log;

/// The minimum number of times per election timeout that a core checks a log write in flight.
const CHECKS_PER_ELECTION_TIMEOUT: u64 = 4;

/// Detects a stalled disk by timing one log write at a time. Updated at the end of each event-loop turn.
#[derive(Debug, Default)]
pub(crate) struct DiskStall {
    /// The number of the batch that is being timed, and when it counts as stalled.
    batch_and_stall_deadline: Option<(u64, Time)>,
    /// When to next check whether the log write in `batch_and_stall_deadline` has stalled.
    next_check_at: Time,
    /// When the current disk stall was detected; `None` if the disk is not stalled.
    stalled_since: Option<Time>,
    /// The end of the cooldown after a disk stall, during which this core still reports itself unfit to lead.
    cooldown_until: Time,
}

impl DiskStall {
    /// Checks the progress of log writes. Returns whether a disk stall has just begun.
    #[inline]
    pub(crate) fn observe(&mut self, now: Time, log: &Log, election_timeout: Micros) -> bool {
        let (durable, is_busy) = (log.durable_batch().0, log.in_flight() > 0 || log.has_staged());
        // If the core itself was paused, it may not have submitted the write yet, so restart the stall timer.
        let pause = Micros(election_timeout.0 / CHECKS_PER_ELECTION_TIMEOUT);
        let has_run = now <= std::mem::replace(&mut self.next_check_at, now + pause) + pause;
        if let Some((batch, stalls_at)) = self.batch_and_stall_deadline
            && is_busy
            && durable < batch
            && (has_run || self.is_active())
        {
            let is_new_stall = self.stalled_since.is_none() && stalls_at <= now;
            self.stalled_since = self.stalled_since.or(is_new_stall.then_some(now));
            return is_new_stall;
        }
        if self.stalled_since.take().is_some() {
            self.cooldown_until = Fitness::unfit_until(now, election_timeout);
        }
        // If no write is in flight, watch the next one: it too can stall, while it waits for a new segment file.
        let batch = durable + log.in_flight().max(1) as u64;
        self.batch_and_stall_deadline =
            is_busy.then(|| (batch, Fitness::stalls_at(now, election_timeout)));
        false
    }

    pub(crate) const fn is_active(&self) -> bool {
        self.stalled_since.is_some()
    }

    pub(crate) fn has_lasted(&self, now: Time, span: Micros) -> bool {
        self.stalled_since.is_some_and(|since| since + span <= now)
    }

    /// Whether the disk is stalled, or lately was.
    pub(crate) fn is_active_or_recent(&self, now: Time) -> bool {
        self.is_active() || now < self.cooldown_until
    }

    /// Returns when the write in flight must be checked next.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let (_, stalls_at) = self.batch_and_stall_deadline.filter(|_| !self.is_active())?;
        Some(stalls_at.min(self.next_check_at))
    }
}
