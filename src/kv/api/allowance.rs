//! How large an entry may make the state.
//!
//! Replicas have different amounts of memory, yet must refuse the same commands. So the leader writes into each entry
//! a size that every member has room for, and replicas only count. The size is that of the whole state, not an amount
//! of growth: any number of entries in flight can bear the same one.
//!
//! That size stands for `--memory`, and bounds data and working memory together. A [`DataLimit`] stands for `maxmemory`,
//! and bounds only data.

use sunstar_store::allocation::STEP_MAX;
use sunstar_store::slots::{Evictable, SlotTables};

use super::limits::Limits;
use crate::planted::{PlantedBug, is_planted};

/// A reply of up to this many bytes is remembered whatever the allowance. A session's replies are bounded anyway.
const SMALL_REPLY_MAX: usize = 1 << 10;

/// A call that came in pieces may use this multiple of their bytes, because a transaction across groups copies its data that often.
const COPIES_MAX: u64 = 5;

/// The size that the commands of one entry may give the state. A command that does not grow it always runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The bound on [`Machine::bytes`](crate::Machine::bytes).
    pub bytes_max: u64,
    /// Whether the leader has no more to give. A command that needs more is then refused for want of memory.
    /// Otherwise it is put off, with those behind it in its frame, and the client sends them again.
    pub is_final: bool,
}

impl Allowance {
    /// The allowance of an entry that names none.
    pub const UNLIMITED: Self = Self { bytes_max: u64::MAX, is_final: true };
}

/// What `maxmemory` leaves to a group in one entry. A command that brings data is refused unless what it adds fits beside
/// the keys that cannot be evicted. So eviction can always bring the node back, and no command evicts itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataLimit {
    /// The bound on the keys that cannot be evicted, together with the command's growth.
    pub bytes_max: u64,
    /// The keys that can be evicted, and so do not count.
    pub evictable: Evictable,
    /// Whether a command that exceeds the limit is refused. Otherwise it is put off, because slots may leave the node.
    pub is_final: bool,
}

impl DataLimit {
    /// By how much the next command may grow the data. The limit is that of [`SlotTables::all_data`].
    #[inline]
    pub(crate) const fn growth_max(self, tables: &SlotTables) -> u64 {
        self.bytes_max.saturating_sub(tables.all_data().kept(self.evictable))
    }
}

/// What a command that was stopped for its allowance has shown of its need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Need {
    /// The least allowance with which the command gets further.
    pub bytes: u64,
    /// Whether the command had finished its work or announced its size, or held no more than its arguments explain.
    /// Otherwise it may need any amount more.
    pub is_bounded: bool,
}

/// The current entry's allowance, and the need of the commands that earlier allowances have stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub(crate) allowance: Allowance,
    /// The limit on data, raised by the keys of moving slots, which no command changes.
    pub(crate) data_limit: Option<DataLimit>,
    /// The largest need of a command that was stopped. No part of the state.
    pub(crate) need: Option<Need>,
    /// The fewest bytes by which a command has exceeded its limit on data. No part of the state.
    pub(crate) data_excess: Option<u64>,
}

impl Default for Grant {
    fn default() -> Self {
        Self { allowance: Allowance::UNLIMITED, data_limit: None, need: None, data_excess: None }
    }
}

impl Grant {
    /// Notes that a command was undone for lack of memory. Returns whether the refusal is final.
    pub(crate) fn note(&mut self, shortage: Shortage) -> bool {
        match shortage {
            Shortage::Memory(need) => {
                self.need = self.need.max(Some(need));
                self.allowance.is_final
            }
            Shortage::Data { excess } => {
                self.data_excess = Some(self.data_excess.map_or(excess, |it| it.min(excess)));
                self.data_limit.is_none_or(|it| it.is_final)
            }
        }
    }
}

/// Why a command has no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The command needs a larger allowance.
    Memory(Need),
    /// The command exceeds the [`DataLimit`] by `excess` bytes.
    Data { excess: u64 },
}

/// The memory that an allowance leaves to the tables in one command. The methods take the tables' present size in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// The size of the tables when the command began.
    before: u64,
    /// Bytes of the pieces in which the command came, if it did.
    pieces: u64,
    /// The size of sessions and metadata.
    others: u64,
    /// The bound on the whole state.
    bytes_max: u64,
    /// What commands that bring no data may add to `bytes_max`. Expiries, marks of `WATCH`, waiting clients, records of `ONCE`
    /// and the target of an `LMOVE` take a little memory, and programs need them in order to free more.
    reserve: u64,
    journal_max: u64,
    /// The size that a command which brings data may give [`SlotTables::all_data`].
    data_max: u64,
    /// No more memory is to be had, and the command runs only this once. So it may do less rather than be refused.
    pub(crate) is_last_chance: bool,
}

impl Room {
    /// The room of work that nothing may refuse.
    pub(crate) const UNLIMITED: Self = Self {
        before: 0,
        pieces: 0,
        others: 0,
        bytes_max: u64::MAX,
        reserve: 0,
        journal_max: 0,
        data_max: u64::MAX,
        is_last_chance: false,
    };

    /// The room under an allowance. `before`: the size of the tables. `others`: the size of sessions and metadata.
    pub(crate) fn new(allowance: Allowance, limits: &Limits, before: u64, others: u64) -> Self {
        let bytes_max =
            if is_planted(PlantedBug::AllowanceIgnored) { u64::MAX } else { allowance.bytes_max };
        let reserve = bytes_max / 16 + limits.reserve_min;
        Self {
            before,
            others,
            bytes_max,
            reserve,
            journal_max: limits.journal_max,
            ..Self::UNLIMITED
        }
    }

    /// Adds a limit on data, for the next command on these tables.
    #[inline]
    pub(crate) const fn limit_data(&mut self, limit: DataLimit, tables: &SlotTables) {
        self.data_max = tables.all_data().bytes.saturating_add(limit.growth_max(tables));
    }

    /// Checks the limit on data at the end of a command that brings data.
    #[inline]
    pub(crate) const fn check_data(&self, tables: &SlotTables) -> Result<(), Shortage> {
        self.check_data_beside(tables, 0)
    }

    /// Like [`Self::check_data`], as if the tables had `more` bytes of data besides.
    #[inline]
    pub(crate) const fn check_data_beside(
        &self,
        tables: &SlotTables,
        more: u64,
    ) -> Result<(), Shortage> {
        match (tables.all_data().bytes + more).saturating_sub(self.data_max) {
            0 => Ok(()),
            excess => Err(Shortage::Data { excess }),
        }
    }

    /// Checks the limit on data in the middle of a call that brings data, which may yet remove what it has added.
    #[inline]
    pub(crate) const fn check_running_data(&self, tables: &SlotTables) -> Result<(), Shortage> {
        let data_max = self.data_max.saturating_add(self.journal_max);
        if tables.all_data().bytes <= data_max { Ok(()) } else { self.check_data(tables) }
    }

    /// What a call that brings no data may leave in the tables beside `tables`, if it cannot have more.
    pub(crate) fn left_at_last(&self, tables: u64) -> Option<u64> {
        self.is_last_chance.then(|| self.tables_max().saturating_sub(tables))
    }

    /// The size of the tables below which a native command surely fits, after twice its own bytes are added.
    pub(crate) const fn safe_bytes(allowance: Allowance, others: u64) -> u64 {
        allowance.bytes_max.saturating_sub(others + 2 * STEP_MAX)
    }

    /// Discounts `bytes` of the tables' first size, because they were the command's own staged pieces.
    pub(crate) const fn leave_out(&mut self, bytes: u64) {
        self.before = self.before.saturating_sub(bytes);
        self.pieces = bytes;
    }

    /// Accepts all that the tables have grown by so far. That is for the records without which a transaction across groups could not remove
    /// keys, or not end: a full node would stay full. A slot has one prepare record and one fence, and a decision lasts little longer than
    /// its prepares.
    pub(crate) fn exempt(&mut self, tables: u64) {
        self.before = self.before.max(tables);
    }

    /// Checks the allowance at the end of a command.
    pub(crate) fn check(&self, tables: u64, brings_data: bool) -> Result<(), Shortage> {
        self.check_within(tables, if brings_data { 0 } else { self.reserve }, true)
    }

    /// Checks the allowance in the middle of a call, which may yet remove what it has added. `held`: the tables with the call's journal.
    pub(crate) fn check_running(&self, held: u64) -> Result<(), Shortage> {
        let is_bounded = held.saturating_sub(self.before) <= COPIES_MAX * self.pieces;
        self.check_within(held.saturating_sub(self.journal_max), self.reserve, is_bounded)
    }

    /// The bytes that a call may use beyond `held` before [`Self::check_running`] fails.
    pub(crate) fn left(&self, held: u64) -> u64 {
        self.tables_max().saturating_add(self.journal_max).saturating_sub(held)
    }

    /// The shortage of a call that has used up its room, and cannot tell how much it needs.
    pub(crate) fn exhausted(&self) -> Shortage {
        let bytes = self.tables_max().saturating_add(self.others + 1);
        Shortage::Memory(Need { bytes, is_bounded: false })
    }

    fn tables_max(&self) -> u64 {
        self.bytes_max.saturating_add(self.reserve).saturating_sub(self.others).max(self.before)
    }

    /// Checks that a call's session has room to remember its reply. Reads among a pipeline's writes are such calls, so
    /// replies are refused only when the sessions hold a journal's worth already.
    pub(crate) fn check_reply(&self, tables: u64, reply: usize) -> Result<(), Shortage> {
        if reply <= SMALL_REPLY_MAX || self.others <= self.journal_max {
            return Ok(());
        }
        self.check_within(tables + reply as u64, self.reserve, true)
    }

    fn check_within(&self, tables: u64, extra: u64, is_bounded: bool) -> Result<(), Shortage> {
        let bytes = tables + self.others;
        let fits = tables <= self.before || bytes <= self.bytes_max.saturating_add(extra);
        if fits { Ok(()) } else { Err(Shortage::Memory(Need { bytes, is_bounded })) }
    }
}
