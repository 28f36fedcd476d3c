//! Notices a log write that takes longer than an election would.
//!
//! A host with such a write takes no appends, and hands its leaderships over. It also
//! reports itself unfit to lead, and goes on doing so for a while afterwards. So if all disks are slow, leaders stay where
//! they are: an election needs those disks too.

use sunstar_base::{Micros, Time};

/// The minimum number of times per election timeout that a host checks a log write in flight.
const CHECKS_PER_ELECTION_TIMEOUT: u64 = 4;
/// For how many election timeouts a host stays unfit to lead after a stall, since a slow disk soon stalls again.
const COOLDOWN_TIMEOUTS: u64 = 5;

/// Detects a stalled disk by timing one log write at a time. Updated in each event-loop turn.
#[derive(Debug, Default)]
pub struct DiskStall {
    /// The number of the batch that is being timed, and when it counts as stalled.
    batch_and_stall_deadline: Option<(u64, Time)>,
    /// When to next check whether the log write in `batch_and_stall_deadline` has stalled.
    next_check_at: Time,
    /// When the current disk stall was detected; `None` if the disk is not stalled.
    stalled_since: Option<Time>,
    /// The end of the cooldown after a disk stall, during which this host still reports itself unfit to lead.
    cooldown_until: Time,
}

impl DiskStall {
    /// Checks the progress of the log, which has made `durable` batches durable and waits for `pending` more. Returns
    /// whether a stall has just begun.
    #[inline]
    pub fn observe(
        &mut self,
        now: Time,
        durable: u64,
        pending: usize,
        election_timeout: Micros,
    ) -> bool {
        // If the host itself was paused, it may not have submitted the write yet, so restart the stall timer.
        let pause = Micros(election_timeout.0 / CHECKS_PER_ELECTION_TIMEOUT);
        let has_run = now <= std::mem::replace(&mut self.next_check_at, now + pause) + pause;
        if let Some((batch, stalls_at)) = self.batch_and_stall_deadline
            && pending > 0
            && durable < batch
            && (has_run || self.is_active())
        {
            let is_new_stall = self.stalled_since.is_none() && stalls_at <= now;
            self.stalled_since = self.stalled_since.or(is_new_stall.then_some(now));
            return is_new_stall;
        }
        if self.stalled_since.take().is_some() {
            self.cooldown_until = now + Micros(COOLDOWN_TIMEOUTS * election_timeout.0);
        }
        self.batch_and_stall_deadline =
            (pending > 0).then(|| (durable + pending as u64, now + election_timeout));
        false
    }

    /// Whether the disk is stalled.
    pub const fn is_active(&self) -> bool {
        self.stalled_since.is_some()
    }

    /// Whether the disk has been stalled for `span`.
    pub fn has_lasted(&self, now: Time, span: Micros) -> bool {
        self.stalled_since.is_some_and(|since| since + span <= now)
    }

    /// Whether the disk is stalled, or lately was.
    pub fn is_active_or_recent(&self, now: Time) -> bool {
        self.is_active() || now < self.cooldown_until
    }

    /// Returns when the write in flight must be checked next.
    #[inline]
    pub fn deadline(&self) -> Option<Time> {
        let (_, stalls_at) = self.batch_and_stall_deadline.filter(|_| !self.is_active())?;
        Some(stalls_at.min(self.next_check_at))
    }
}
