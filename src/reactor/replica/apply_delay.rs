//! Lets a follower acknowledge new entries before it applies older ones.
//!
//! ```text
//! an append brings entries and a commit index ─▶ log write ─▶ acknowledgement ─▶ a turn later: apply
//! ```
//!
//! The leader's clients wait for the acknowledgement, while none waits for a follower to apply. A follower that applied
//! meanwhile would make each round last for two applications, its own and then the leader's.

use sunstar_base::{Micros, Time};
use sunstar_raft as raft;

use super::{ApplyDelay, Replica};

/// The minimum bytes of entries for which applying is delayed. Fewer are applied faster than an extra turn runs.
const DELAYED_BYTES_MIN: usize = 2 << 10;

/// After this time any further message ends the delay, so that the state does not fall behind with a slow disk.
const DELAY_MAX: Micros = Micros::from_millis(1);

impl Replica {
    /// Begins, keeps or ends the delay. Call this before Raft's new entries are staged.
    pub(crate) fn update_apply_delay(&mut self, now: Time) {
        let (index, ends_at) = match self.apply_delay {
            ApplyDelay::LogWrite { index, ends_at } => (index, ends_at),
            ApplyDelay::None if self.has_entries_to_write_and_apply() => {
                (self.raft.last_index(), now + DELAY_MAX)
            }
            _ => return self.apply_delay = ApplyDelay::None,
        };
        let waits = index > self.durable.index.max(self.raft.commit_index())
            && now < ends_at
            && !self.is_leader()
            && self.requests.reads.is_idle();
        self.apply_delay =
            if waits { ApplyDelay::LogWrite { index, ends_at } } else { ApplyDelay::EndOfTurn };
    }

    fn has_entries_to_write_and_apply(&self) -> bool {
        let cost = || self.raft_output.committed.iter().map(raft::Entry::cost).sum::<usize>();
        !self.raft_output.entries.is_empty()
            && !self.is_leader()
            && !self.is_multi_lane()
            && cost() >= DELAYED_BYTES_MIN
    }
}
