//! The memory *allowance* of a log entry: the size to which the entry may grow the state.
//!
//! Replicas have different amounts of memory, yet must refuse the same commands. So the leader writes into each entry
//! a size that every member has room for, and replicas only count. The size is that of the whole state, not an amount
//! of growth: any number of entries in flight can bear the same one.
//!
//! That size stands for `--memory`, and bounds data and working memory together. A [`DataLimit`] stands for `maxmemory`,
//! and bounds only data.

use sunstar_base::ReplayRules;
use sunstar_store::allocation::ONE_BYTE_GROWTH_MAX;
use sunstar_store::slots::{Evictable, SlotTables};

use super::limits::Limits;

/// Replies up to this many bytes are cached regardless of the memory limit. A session's replies are bounded anyway.
const SMALL_REPLY_BYTES_MAX: usize = 1 << 10;

/// How many copies a cross-group transaction makes of a large command that was uploaded in pieces. A command that uses
/// more memory than this multiple of its size is assumed to need an unknown amount.
const COPIES_PER_PIECEWISE_UPLOAD: u64 = 5;

/// The size to which one log entry may grow the state machine. Commands that do not grow it always run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The most memory that the group's state may use, as measured by [`Machine::bytes`](crate::Machine::bytes).
    pub bytes_max: u64,
    /// Whether the leader cannot raise the limit. If so, a command that exceeds it is rejected as out of memory.
    /// Otherwise the command and the rest of its frame are deferred, and the client resends them.
    pub is_hard: bool,
}

impl Allowance {
    /// No memory limit: the default for a log entry that specifies none.
    pub const UNLIMITED: Self = Self::hard(u64::MAX);

    /// Creates a limit that the leader cannot raise.
    pub(crate) const fn hard(bytes_max: u64) -> Self {
        Self { bytes_max, is_hard: true }
    }
}

/// A group's share of `maxmemory` while one log entry is applied. A write is rejected if its data plus the unevictable
/// keys would exceed it. So evicting other keys can always bring the group back under the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataLimit {
    /// The most bytes that the keys which cannot be evicted and the command's new data may take together.
    pub bytes_max: u64,
    /// Which keys the eviction policy may evict. They do not count against `bytes_max`.
    pub evictable_keys: Evictable,
    /// Whether a command over the limit is rejected. If false, it waits, since slot migrations may free memory.
    pub is_hard: bool,
}

impl DataLimit {
    /// Returns how many bytes the next command may add to [`SlotTables::total_data`] under `maxmemory`.
    #[inline]
    pub(crate) const fn growth_bytes_max(self, tables: &SlotTables) -> u64 {
        self.bytes_max.saturating_sub(tables.total_data().unevictable_bytes(self.evictable_keys))
    }
}

/// The memory requirement of a command that was stopped at its log entry's memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequiredMemory {
    /// The memory limit, in bytes, that the command needs to get past the point where it ran out of memory.
    pub bytes: u64,
    /// Whether `bytes` is reliable: the command had finished, declared its size, or used memory in proportion to its
    /// arguments. Otherwise it may need arbitrarily more.
    pub is_size_known: bool,
}

/// The current log entry's memory limits, and the memory needed by commands that exceeded earlier limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryMemoryLimits {
    pub(crate) allowance: Allowance,
    /// Whether the proposer could have had a larger allowance.
    pub(crate) is_unopposed: bool,
    /// The group's data size limit: its share of `maxmemory`, plus its migrating slots, which no command can change.
    pub(crate) data_limit: Option<DataLimit>,
    /// The largest memory requirement of a command that was rolled back for lack of memory. Not replicated.
    pub(crate) required_memory: Option<RequiredMemory>,
    /// The smallest overshoot, in bytes, among commands that exceeded the group's `maxmemory` share. Not replicated.
    pub(crate) excess_data_bytes: Option<u64>,
    /// Whether an order has shrunk the state, which outdates the sizes that commands have required. Not replicated.
    pub(crate) has_trimmed_histories: bool,
}

impl Default for EntryMemoryLimits {
    fn default() -> Self {
        Self {
            allowance: Allowance::UNLIMITED,
            is_unopposed: false,
            data_limit: None,
            required_memory: None,
            excess_data_bytes: None,
            has_trimmed_histories: false,
        }
    }
}

impl EntryMemoryLimits {
    /// Records that a command was rolled back for lack of memory. Returns true to reject it, false to defer it.
    pub(crate) fn record_shortage(&mut self, oom: OutOfMemory) -> bool {
        match oom {
            OutOfMemory::Allowance(need) => {
                self.required_memory = self.required_memory.max(Some(need));
                self.allowance.is_hard
            }
            OutOfMemory::DataLimit { excess_bytes } => {
                self.excess_data_bytes =
                    Some(self.excess_data_bytes.map_or(excess_bytes, |it| it.min(excess_bytes)));
                self.data_limit.is_none_or(|it| it.is_hard)
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutOfMemory {
    /// The command needs more memory than the replicas have reserved. Each log entry states that reserved size.
    Allowance(RequiredMemory),
    DataLimit {
        excess_bytes: u64,
    },
}

/// The memory that a group's keys may use during one command. The methods take the keys' current size in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryBudget {
    /// The memory use of the key tables when the command began, in bytes.
    bytes_used_at_command_start: u64,
    /// The total size of the pieces in which the command was uploaded, or 0.
    uploaded_bytes: u64,
    /// The size of the sessions and host metadata, in bytes.
    overhead_bytes: u64,
    /// The limit on the size of the whole state, in bytes.
    bytes_max: u64,
    /// Bytes beyond `bytes_max` for commands that add no user data. TTLs, `WATCH` marks, blocked clients, `ONCE`
    /// records and the target of an `LMOVE` take a little memory, and applications need them in order to free more.
    bookkeeping_reserve_bytes: u64,
    journal_bytes_max: u64,
    /// The limit on [`SlotTables::total_data`] for a command that adds user data.
    maxmemory_bytes: u64,
    /// Whether the command may return a partial result, because it will not be retried with a higher memory limit.
    pub(crate) is_last_attempt: bool,
}

impl MemoryBudget {
    /// No memory limit, for commands that must not fail, such as a committed transaction's writes.
    pub(crate) const UNLIMITED: Self = Self {
        bytes_used_at_command_start: 0,
        uploaded_bytes: 0,
        overhead_bytes: 0,
        bytes_max: u64::MAX,
        bookkeeping_reserve_bytes: 0,
        journal_bytes_max: 0,
        maxmemory_bytes: u64::MAX,
        is_last_attempt: false,
    };

    /// Creates the budget for one command. `bytes_used_at_command_start` counts the tables, `overhead_bytes` the sessions and metadata.
    pub(crate) fn new(
        allowance: Allowance,
        limits: &Limits,
        bytes_used_at_command_start: u64,
        overhead_bytes: u64,
    ) -> Self {
        let bytes_max = allowance.bytes_max;
        let bookkeeping_reserve_bytes = bytes_max / 16 + limits.memory_reserve_min;
        Self {
            bytes_used_at_command_start,
            overhead_bytes,
            bytes_max,
            bookkeeping_reserve_bytes,
            journal_bytes_max: limits.undo_headroom_max,
            ..Self::UNLIMITED
        }
    }

    /// Applies the group's `maxmemory` limit to the next command on these tables.
    #[inline]
    pub(crate) const fn set_data_limit(&mut self, limit: DataLimit, tables: &SlotTables) {
        self.maxmemory_bytes =
            tables.total_data().bytes.saturating_add(limit.growth_bytes_max(tables));
    }

    /// Checks the group's share of `maxmemory` at the end of a command that adds user data.
    #[inline]
    pub(crate) const fn check_maxmemory(&self, tables: &SlotTables) -> Result<(), OutOfMemory> {
        self.check_maxmemory_with_extra(tables, 0)
    }

    /// Like [`Self::check_maxmemory`], but counts `more` additional bytes of data.
    #[inline]
    pub(crate) const fn check_maxmemory_with_extra(
        &self,
        tables: &SlotTables,
        more: u64,
    ) -> Result<(), OutOfMemory> {
        match (tables.total_data().bytes + more).saturating_sub(self.maxmemory_bytes) {
            0 => Ok(()),
            excess_bytes => Err(OutOfMemory::DataLimit { excess_bytes }),
        }
    }

    /// Checks `maxmemory` in the middle of a script or transaction, with slack because it may still remove data.
    #[inline]
    pub(crate) const fn check_maxmemory_with_slack(
        &self,
        tables: &SlotTables,
    ) -> Result<(), OutOfMemory> {
        let data_max = self.maxmemory_bytes.saturating_add(self.journal_bytes_max);
        if tables.total_data().bytes <= data_max { Ok(()) } else { self.check_maxmemory(tables) }
    }

    /// Returns the free bytes for a command that adds no user data; `None` if it could be retried with more memory.
    pub(crate) fn free_bytes_if_last_attempt(&self, tables: u64) -> Option<u64> {
        self.is_last_attempt.then(|| self.table_bytes_max().saturating_sub(tables))
    }

    /// Returns the size to which the histories of feeds may grow the tables. They leave half of the reserve to commands.
    pub(crate) const fn feed_bytes_max(&self, rules: ReplayRules) -> u64 {
        // Earlier versions took an allowance far below the state for a new leader's, which says nothing about free memory.
        let used = self.bytes_used_at_command_start + self.overhead_bytes;
        let is_outdated = used > self.bytes_max.saturating_add(self.bookkeeping_reserve_bytes);
        let is_ignored = self.bytes_max == 0 || is_outdated && !self.is_last_attempt;
        if is_ignored && !rules.bounds_histories_always() {
            return u64::MAX;
        }
        let with_reserve = self.bytes_max.saturating_add(self.bookkeeping_reserve_bytes / 2);
        with_reserve.saturating_sub(self.overhead_bytes)
    }

    /// Returns a threshold for skipping the exact memory check. A native-protocol command certainly fits if the size of
    /// the key tables plus twice its own size is below it.
    pub(crate) const fn skip_check_below_bytes(bytes_max: u64, others: u64) -> u64 {
        bytes_max.saturating_sub(others + 2 * ONE_BYTE_GROWTH_MAX)
    }

    /// Counts the `bytes` that were uploaded in pieces for this command as its own memory use, not as existing data.
    pub(crate) const fn charge_uploaded_bytes(&mut self, bytes: u64) {
        self.bytes_used_at_command_start = self.bytes_used_at_command_start.saturating_sub(bytes);
        self.uploaded_bytes = bytes;
    }

    /// Exempts the tables' growth so far from the memory limit. A cross-group transaction must store internal records
    /// even to remove keys or to finish, so otherwise a full node would stay full. The records are bounded: a slot has
    /// one hold record and one abort fence, and commit decisions are short-lived.
    pub(crate) fn exempt_growth_from_limit(&mut self, tables: u64) {
        self.bytes_used_at_command_start = self.bytes_used_at_command_start.max(tables);
    }

    /// Checks the memory limit at the end of a command.
    pub(crate) fn check(&self, tables: u64, adds_data: bool) -> Result<(), OutOfMemory> {
        self.check_size(tables, if adds_data { 0 } else { self.bookkeeping_reserve_bytes }, true)
    }

    /// Checks the memory limit while a command is still running, and so may yet delete data. `used_bytes`: the size of
    /// the key tables plus the command's undo log.
    pub(crate) fn check_mid_call(&self, used_bytes: u64) -> Result<(), OutOfMemory> {
        let is_bounded = used_bytes.saturating_sub(self.bytes_used_at_command_start)
            <= COPIES_PER_PIECEWISE_UPLOAD * self.uploaded_bytes;
        let counted_bytes = used_bytes.saturating_sub(self.journal_bytes_max);
        self.check_size(counted_bytes, self.bookkeeping_reserve_bytes, is_bounded)
    }

    /// Returns the bytes that a call may use beyond `used_bytes` before [`Self::check_mid_call`] fails.
    pub(crate) fn remaining_bytes(&self, used_bytes: u64) -> u64 {
        self.table_bytes_max().saturating_add(self.journal_bytes_max).saturating_sub(used_bytes)
    }

    /// Returns the out-of-memory error for a call that has used up its budget and needs an unknown amount more.
    pub(crate) fn out_of_memory_error(&self) -> OutOfMemory {
        let bytes = self.table_bytes_max().saturating_add(self.overhead_bytes + 1);
        OutOfMemory::Allowance(RequiredMemory { bytes, is_size_known: false })
    }

    fn table_bytes_max(&self) -> u64 {
        let with_reserve = self.bytes_max.saturating_add(self.bookkeeping_reserve_bytes);
        with_reserve.saturating_sub(self.overhead_bytes).max(self.bytes_used_at_command_start)
    }

    /// Checks that there is memory to cache a reply for retries. Even reads need this if pipelined with writes, so the
    /// check is lenient: it always passes until the sessions take more than `journal_bytes_max`.
    pub(crate) fn check_reply_fits(&self, tables: u64, reply: usize) -> Result<(), OutOfMemory> {
        if reply <= SMALL_REPLY_BYTES_MAX || self.overhead_bytes <= self.journal_bytes_max {
            return Ok(());
        }
        self.check_size(tables + reply as u64, self.bookkeeping_reserve_bytes, true)
    }

    fn check_size(&self, tables: u64, extra: u64, is_size_known: bool) -> Result<(), OutOfMemory> {
        let bytes = tables + self.overhead_bytes;
        let fits = tables <= self.bytes_used_at_command_start
            || bytes <= self.bytes_max.saturating_add(extra);
        let required = RequiredMemory { bytes, is_size_known };
        if fits { Ok(()) } else { Err(OutOfMemory::Allowance(required)) }
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::ClusterVersion;

    use super::*;

    #[test]
    fn feeds_heed_an_outgrown_allowance_from_version_9_on() {
        let feed_bytes_max = |version: ClusterVersion, used, is_hard| {
            let allowance = Allowance { bytes_max: 64 << 20, is_hard };
            let budget = MemoryBudget::new(allowance, &Limits::default(), used, 0);
            MemoryBudget { is_last_attempt: is_hard, ..budget }
                .feed_bytes_max(version.replay_rules())
        };
        let [old, new] = [ClusterVersion::EIGHTH, ClusterVersion::NINTH];
        let bound = feed_bytes_max(old, 0, false);
        assert!(bound < 128 << 20, "{bound}");
        assert_eq!(feed_bytes_max(old, bound + 1, false), bound);
        assert_eq!(feed_bytes_max(old, 128 << 20, true), bound);
        assert_eq!(feed_bytes_max(old, 128 << 20, false), u64::MAX);
        assert_eq!(feed_bytes_max(new, 128 << 20, false), bound);
    }
}
