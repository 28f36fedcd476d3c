//! Accounts for the memory that a running call uses, and checks it against the call's budget.
//!
//! ```text
//! used = tables + journal + working memory: requests and receipts of other slots, copies of values, a script's data
//! ```
//!
//! Replicas must refuse the same calls, so all of it is counted by content and none is measured. In entries, working memory
//! counts from cluster version 5 on. A read's always does, because no replica repeats it.
//!
//! All of that counts against `--memory`. Only the data that a call leaves behind counts against `maxmemory`.

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_store::collection::Collection;
use sunstar_store::indexes::LockKind;

use super::failure::Outcome;
use super::keyspace::Keyspace;
use super::reply::{Reply, ReplyLimit};
use super::work;
use crate::state::State;

/// The temporary memory that a command may use without being charged, so ordinary commands run on a full node.
const UNCOUNTED_WORKING_BYTES: usize = CALL_REPLY_MAX;

impl Keyspace<'_> {
    #[inline]
    pub(crate) fn charges_working_memory(&self) -> bool {
        self.rules().counts_working_memory() || !self.is_in_log_entry()
    }

    /// Returns the part of the call's working memory that counts against its budget.
    #[inline]
    pub(crate) fn charged_working_bytes(&self) -> usize {
        if !self.charges_working_memory() {
            return 0;
        }
        let remote = self.cross_slot_requests.as_ref().map_or(0, |remote| remote.memory_bytes());
        (self.working_memory_bytes + remote).saturating_sub(UNCOUNTED_WORKING_BYTES)
    }

    /// The bytes that the group's tables and the call use together.
    #[inline]
    pub(crate) fn used_bytes(&self) -> u64 {
        self.tables().memory() + self.tables().journal_bytes() + self.charged_working_bytes() as u64
    }

    /// Runs `work` with `bytes` of temporary memory counted against the call's memory budget.
    pub(crate) fn with_working_memory<T>(
        &mut self,
        bytes: usize,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.working_memory_bytes += bytes;
        let result = work(self);
        self.working_memory_bytes -= bytes;
        result
    }

    /// Fails unless the call's memory budget can hold `bytes` more.
    #[inline]
    pub(crate) fn check_memory(&self, bytes: usize) -> Outcome {
        Ok(self.budget.check_mid_call(self.used_bytes() + bytes as u64)?)
    }

    /// Like [`Self::check_memory`], but for a command's temporary memory, which older cluster versions do not count.
    pub(crate) fn check_working_memory(&self, bytes: usize) -> Outcome {
        let bytes = bytes.saturating_sub(UNCOUNTED_WORKING_BYTES);
        let counts = self.charges_working_memory() && bytes + self.charged_working_bytes() > 0;
        if counts { self.check_memory(bytes) } else { Ok(()) }
    }

    /// Fails if the data that the call has added so far exceeds `maxmemory`.
    #[inline]
    pub(crate) fn check_maxmemory(&self) -> Outcome {
        if self.adds_data { Ok(self.budget.check_maxmemory(self.tables())?) } else { Ok(()) }
    }

    /// Checks `maxmemory` while preparing the transaction with ID `nonce`. Preparing runs its writes, undoes them, and
    /// stores them for the commit; call this before the undo. `before`: the size of all data before the writes.
    pub(crate) fn check_maxmemory_at_prepare(&mut self, nonce: u64, before: u64) -> Outcome {
        let slot = self.slot;
        let State { tables, pending_txn_removals, .. } = self.state_mut();
        let after = tables.total_data().bytes;
        pending_txn_removals.record(tables, slot, nonce, before.saturating_sub(after));
        self.check_maxmemory()?;
        // Also count what this transaction has prepared in the group's other slots: each of those records is padded to
        // the size that its writes will add. Skip the search for them unless the group is nearly full.
        let (tables, budget) = (self.tables(), &self.budget);
        let records = tables.memory().saturating_sub(after);
        let grows_data = self.adds_data && after > before;
        if !grows_data || budget.check_maxmemory_with_extra(tables, records).is_ok() {
            return Ok(());
        }
        let locks = tables.locks().filter(|it| it.kind == LockKind::Prepared && it.owner == nonce);
        let prepared =
            locks.filter_map(|it| tables.lock_record(it)?.as_string()).map(|it| it.len() as u64);
        Ok(budget.check_maxmemory_with_extra(tables, prepared.sum())?)
    }

    /// Returns a reply size that is sure to fit in memory, for commands that may return fewer elements than asked.
    /// Clients can then still consume data from a node whose memory is full.
    pub(crate) fn affordable_reply_bytes(&self) -> usize {
        // Allow the reply a quarter of the free memory. The rest is for the consumer group's pending list, where the
        // delivered stream entries may take three times their size.
        let headroom = self.budget.free_bytes_if_last_attempt(self.tables().memory());
        headroom.map_or(usize::MAX, |bytes| to_usize(bytes / 4))
    }

    /// Returns the largest size that [`Self::check_memory`] accepts.
    #[inline]
    pub(crate) fn free_bytes(&self) -> usize {
        to_usize(self.budget.remaining_bytes(self.used_bytes()))
    }

    /// Fails if a command that is building this collection has used up its work or its memory.
    pub(crate) fn check_result_limits(&self, result: &Collection<'_>) -> Outcome {
        if !self.rules().meters_calls() {
            return Ok(());
        }
        work::check_work_limits(0)?;
        self.check_memory(to_usize(result.memory_cost().bytes_for(self.rules())))
    }

    /// Creates an empty reply in `buffer`, for a script or another command to read. It may use only half of the
    /// available memory, because the reader makes a copy.
    #[inline]
    pub(crate) fn new_nested_reply(&self, buffer: Vec<u8>) -> Reply {
        let limit = self.reply_limit(self.rules().has_long_values(), self.free_bytes() / 2);
        Reply::new_nested(buffer, limit)
    }

    /// Creates an empty reply for a blocked client. It has no memory limit, because a pop needs no new memory: the
    /// elements only move from the key into the record that holds the client's reply.
    pub(crate) fn new_waiter_reply(&self, buffer: Vec<u8>) -> Reply {
        Reply::new_nested(buffer, self.reply_limit(self.rules().has_long_values(), usize::MAX))
    }

    /// Creates an empty reply for the client. A reply may always be as large as the group's data, or a node at its
    /// memory limit could not return its values. Memory for caching the reply is checked when the call ends.
    #[inline]
    pub(crate) fn new_client_reply(&self, buffer: Vec<u8>) -> Reply {
        Reply::new_for_client(buffer, self.client_reply_limit())
    }

    fn client_reply_limit(&self) -> ReplyLimit {
        let (may_be_long, free_bytes) = (self.piece_owner.is_some(), self.free_bytes());
        if self.is_in_log_entry() {
            return self.reply_limit(may_be_long, free_bytes.max(to_usize(self.tables().memory())));
        }
        // The node's memory for replies to reads is divided among its groups, and this reply may use its group's share.
        // A reply that decompresses stream entries may also use the shares of groups that have no data.
        let share = to_usize(self.state().read_reply_bytes_max);
        let bound = self.reply_limit(may_be_long, share);
        if !may_be_long {
            return bound;
        }
        let part = free_bytes / self.state().groups_sharing_read_memory;
        bound.growable_up_to(part.max(share), self.budget.out_of_memory_error())
    }

    /// Whether limits that scale with the stored data grow as the command unpacks compactly stored stream entries.
    #[inline]
    pub(crate) fn stream_decode_raises_limits(&self) -> bool {
        self.rules().credits_unpacked_streams() || !self.is_in_log_entry()
    }

    #[inline]
    fn reply_limit(&self, may_be_long: bool, free_bytes: usize) -> ReplyLimit {
        let bound = ReplyLimit::for_state_size(may_be_long.then(|| self.state().data_bytes()));
        if !self.charges_working_memory() {
            return bound;
        }
        let (free_bytes, oom) =
            (free_bytes.max(UNCOUNTED_WORKING_BYTES), self.budget.out_of_memory_error());
        let bound = bound.capped_at(free_bytes, oom);
        let may_grow = may_be_long && self.stream_decode_raises_limits();
        if may_grow { bound.growable_up_to(free_bytes, oom) } else { bound }
    }
}

#[inline]
pub(crate) fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
