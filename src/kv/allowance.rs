//! How large an entry may make the state.
//!
//! Replicas have different amounts of memory, yet must refuse the same commands. So the leader writes into each entry
//! a size that every member has room for, and replicas only count. The size is that of the whole state, not an amount
//! of growth: any number of entries in flight can bear the same one.

use super::machine::Machine;

/// The size that the commands of one entry may give the state. A command that does not grow it always runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// Of [`Machine::bytes`].
    pub bytes_max: u64,
    /// Whether the leader has no more to give. A command that needs more is then refused for want of memory.
    /// Otherwise it is put off, with those behind it in its frame, and the client sends them again.
    pub is_final: bool,
}

impl Allowance {
    /// That of an entry that names none.
    pub const UNLIMITED: Self = Self { bytes_max: u64::MAX, is_final: true };
}

/// The current entry's allowance, and what came of those before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    pub(super) allowance: Allowance,
    /// The largest size that a command had reached when it was stopped. No part of the state.
    pub(super) wanted: Option<u64>,
}

impl Default for Grant {
    fn default() -> Self {
        Self { allowance: Allowance::UNLIMITED, wanted: None }
    }
}

impl Machine {
    /// Bounds the rest of the entry that was begun. Before cluster version 4 it has no effect.
    pub const fn allow(&mut self, allowance: Allowance) {
        if self.version().has_allowances() {
            self.grant.allowance = allowance;
        }
    }

    /// If commands were put off or refused for their allowance since this was last asked: the largest size that one of
    /// them had given the state when it was stopped. To run to its end it may need more.
    pub const fn take_wanted_bytes(&mut self) -> Option<u64> {
        self.grant.wanted.take()
    }
}
