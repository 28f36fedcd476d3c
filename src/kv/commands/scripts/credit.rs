//! A script's limits grow with the data that it handles, from cluster version 4 on.
//!
//! The limits exist to stop infinite loops. A script that reads much data needs memory for it, and one that keeps
//! removing data is not in an endless loop. Both amounts are bounded by what the group held when the script began.

use sunstar_lua::LimitIncrease;
use sunstar_meter as meter;

use crate::calls::Keyspace;

/// The bytes of Lua memory needed per byte of a command's reply, if the reply's elements are short.
const MEMORY_PER_REPLY_BYTE: u64 = 10;

/// Command replies raise a script's memory limit by at most `STATE_SIZE_FACTOR_MAX` times the group's size, up to `EXTRA_MEMORY_MAX`.
const STATE_SIZE_FACTOR_MAX: u64 = 4;
const EXTRA_MEMORY_MAX: u64 = 2 << 30;

/// A command that shrinks the data to a new low raises a script's limit by up to the base limit divided by this: 8,000
/// instructions, or about 20 commands.
const WORK_PER_REMOVAL_DIVISOR: u64 = 50_000;

/// The smallest increases of the memory and work limits that are worth passing to the interpreter.
const MEMORY_CREDIT_BYTES_MIN: u64 = 1 << 20;
const REMOVALS_PER_LIMIT_RAISE: u64 = 64;

/// The extra memory and work granted to one script for the data that it reads and removes.
pub(super) struct ScriptCredit {
    /// The limit increases not yet passed to the interpreter.
    pending_credit: LimitIncrease,
    /// The increase of the script's memory limit for command replies. At most [`Self::extra_memory_max`] and `free_bytes`.
    extra_memory_bytes: u64,
    free_bytes: u64,
    /// The group's data size when the script began, and whether bytes unpacked from streams are added to that size.
    data_bytes: u64,
    unpacking_raises_limits: bool,
    /// The extra instructions granted to a script per removal of data, and in total. The total never exceeds the work
    /// already done, so a script that stops removing data has at most the normal budget left.
    work_per_removal: u64,
    extra_work: u64,
    lowest_state_bytes: i64,
}

impl ScriptCredit {
    pub(super) fn new(space: &Keyspace<'_>) -> Self {
        let state = space.state();
        // Grant half of the free memory, because a script may use twice its limit between two garbage collections.
        let free_bytes = if space.charges_working_memory() {
            space.free_bytes() as u64 / 2
        } else {
            EXTRA_MEMORY_MAX
        };
        Self {
            pending_credit: LimitIncrease::default(),
            extra_memory_bytes: 0,
            free_bytes,
            data_bytes: state.data_bytes(),
            unpacking_raises_limits: space.unpacking_raises_limits(),
            work_per_removal: space.limits.work_max / WORK_PER_REMOVAL_DIVISOR,
            extra_work: 0,
            lowest_state_bytes: state.v3_data_bytes(),
        }
    }

    /// Raises the script's limits after a command, for its reply of `reply_bytes` and for any data that it removed.
    pub(super) fn raise_limits_after_command(&mut self, space: &Keyspace<'_>, reply_bytes: usize) {
        let left =
            self.extra_memory_max().min(self.free_bytes).saturating_sub(self.extra_memory_bytes);
        let memory = (MEMORY_PER_REPLY_BYTE * reply_bytes as u64).min(left);
        self.extra_memory_bytes += memory;
        self.pending_credit.memory += memory;
        let bytes = space.state().v3_data_bytes();
        if bytes < self.lowest_state_bytes {
            let work = self.work_per_removal.min(meter::used().saturating_sub(self.extra_work));
            meter::raise_work_limit(work);
            self.pending_credit.work += work;
            (self.lowest_state_bytes, self.extra_work) = (bytes, self.extra_work + work);
        }
    }

    /// Returns whether the script's memory limit was capped by the call's available memory.
    pub(super) fn is_memory_capped(&self) -> bool {
        self.free_bytes < self.extra_memory_max() && self.extra_memory_bytes == self.free_bytes
    }

    /// Returns the most bytes by which command replies can raise the script's memory limit, ignoring free memory.
    fn extra_memory_max(&self) -> u64 {
        let unpacked =
            if self.unpacking_raises_limits { meter::unpacked_bytes() as u64 } else { 0 };
        (STATE_SIZE_FACTOR_MAX * (self.data_bytes + unpacked)).min(EXTRA_MEMORY_MAX)
    }

    pub(super) fn take_limit_increase(&mut self) -> Option<LimitIncrease> {
        let is_worthwhile = self.pending_credit.memory >= MEMORY_CREDIT_BYTES_MIN
            || self.pending_credit.work > REMOVALS_PER_LIMIT_RAISE * self.work_per_removal;
        is_worthwhile.then(|| std::mem::take(&mut self.pending_credit))
    }
}
