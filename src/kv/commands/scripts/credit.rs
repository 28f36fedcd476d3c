//! A script's limits grow with the data that it handles, from cluster version 4 on.
//!
//! The limits exist to stop infinite loops. A script that reads much data needs memory for it, and one that keeps
//! removing data is not in an endless loop. Both amounts are bounded by what the group held when the script began.
//!
//! Each command that shrinks the data below its smallest size so far in the script earns up to 8,000 instructions.

use sunstar_lua::ScriptLimitIncrease;
use sunstar_meter as meter;

use crate::calls::Keyspace;

/// The bytes of Lua memory needed per byte of a command's reply, if the reply's elements are short.
const MEMORY_PER_REPLY_BYTE: u64 = 10;

/// Command replies raise a script's memory limit by at most `EXTRA_MEMORY_RATIO_MAX` times the group's size, up to `EXTRA_MEMORY_MAX`.
const EXTRA_MEMORY_RATIO_MAX: u64 = 4;
const EXTRA_MEMORY_MAX: u64 = 2 << 30;

/// A script earns extra instructions for each command that makes the data smaller than at any earlier point of the
/// script. It earns at most its base limit divided by this: 8,000 instructions, or about 20 commands.
const REMOVAL_CREDIT_DIVISOR: u64 = 50_000;

/// A running script's memory and work limits are raised only in steps of at least these sizes.
const MEMORY_RAISE_STEP_BYTES: u64 = 1 << 20;
const REMOVALS_PER_LIMIT_RAISE: u64 = 64;

/// The extra memory and work granted to one script for the data that it reads and removes.
pub(super) struct ScriptCredit {
    /// The limit increases not yet passed to the interpreter.
    pending_credit: ScriptLimitIncrease,
    /// The bytes added to the script's memory limit so that it can hold the replies of `redis.call`. At most
    /// [`Self::extra_memory_max`] and `free_memory_bytes`.
    extra_memory_bytes: u64,
    free_memory_bytes: u64,
    /// The group's data size at the script's start, and whether stream entries that it decodes count as more data.
    data_bytes_at_start: u64,
    stream_decode_raises_limits: bool,
    /// A script that deletes data may run longer: the extra instructions that each deletion earns, and their total. The
    /// total is capped at the instructions already run, so the script never has more than the normal limit left.
    work_per_removal: u64,
    extra_work_granted: u64,
    lowest_data_bytes: i64,
}

impl ScriptCredit {
    pub(super) fn new(space: &Keyspace<'_>) -> Self {
        let state = space.state();
        // Grant half of the free memory, because a script may use twice its limit between two garbage collections.
        let free_memory_bytes = if space.charges_working_memory() {
            space.free_bytes() as u64 / 2
        } else {
            EXTRA_MEMORY_MAX
        };
        Self {
            pending_credit: ScriptLimitIncrease::default(),
            extra_memory_bytes: 0,
            free_memory_bytes,
            data_bytes_at_start: state.data_bytes(),
            stream_decode_raises_limits: space.stream_decode_raises_limits(),
            work_per_removal: space.limits.work_max / REMOVAL_CREDIT_DIVISOR,
            extra_work_granted: 0,
            lowest_data_bytes: state.data_bytes_in_cluster_v3(),
        }
    }

    /// After a script's command, allows the script more memory for the reply, and more work if data was removed.
    pub(super) fn raise_limits_after_command(&mut self, space: &Keyspace<'_>, reply_bytes: usize) {
        let increase_max = self.extra_memory_max().min(self.free_memory_bytes);
        let left = increase_max.saturating_sub(self.extra_memory_bytes);
        let memory = (MEMORY_PER_REPLY_BYTE * reply_bytes as u64).min(left);
        self.extra_memory_bytes += memory;
        self.pending_credit.extra_memory += memory;
        let bytes = space.state().data_bytes_in_cluster_v3();
        if bytes < self.lowest_data_bytes {
            let uncredited_work = meter::used().saturating_sub(self.extra_work_granted);
            let work = self.work_per_removal.min(uncredited_work);
            meter::raise_work_limit(work);
            self.pending_credit.extra_instructions += work;
            self.extra_work_granted += work;
            self.lowest_data_bytes = bytes;
        }
    }

    /// Returns whether the script's memory limit was capped by the call's available memory.
    pub(super) fn is_memory_capped(&self) -> bool {
        self.free_memory_bytes < self.extra_memory_max()
            && self.extra_memory_bytes == self.free_memory_bytes
    }

    /// Returns how far a script's memory limit may grow to hold command replies, in bytes, if enough memory is free.
    fn extra_memory_max(&self) -> u64 {
        let unpacked =
            if self.stream_decode_raises_limits { meter::unpacked_bytes() as u64 } else { 0 };
        (EXTRA_MEMORY_RATIO_MAX * (self.data_bytes_at_start + unpacked)).min(EXTRA_MEMORY_MAX)
    }

    pub(super) fn take_credit(&mut self) -> Option<ScriptLimitIncrease> {
        let pending = self.pending_credit;
        let is_worthwhile = pending.extra_memory >= MEMORY_RAISE_STEP_BYTES
            || pending.extra_instructions > REMOVALS_PER_LIMIT_RAISE * self.work_per_removal;
        is_worthwhile.then(|| std::mem::take(&mut self.pending_credit))
    }
}
