//! The memory that a running call uses, and whether its room has that much.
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
use super::reply::{Bound, Reply};
use super::work;
use crate::state::State;

/// The working memory that is never counted, so ordinary calls run however full the node is.
const FREE_BYTES: usize = CALL_REPLY_MAX;

impl Keyspace<'_> {
    #[inline]
    pub(crate) fn charges_working_memory(&self) -> bool {
        self.rules().counts_working_memory() || !self.is_in_entry()
    }

    /// The call's working memory, as far as it counts.
    #[inline]
    pub(crate) fn working_memory(&self) -> usize {
        if !self.charges_working_memory() {
            return 0;
        }
        let remote = self.remote.as_ref().map_or(0, |remote| remote.memory());
        (self.working_bytes + remote).saturating_sub(FREE_BYTES)
    }

    /// The bytes that the group's tables and the call use together.
    #[inline]
    pub(crate) fn used_bytes(&self) -> u64 {
        self.tables().bytes() + self.tables().journal_bytes() + self.working_memory() as u64
    }

    /// Runs `work` while the call has `bytes` more of working memory.
    pub(crate) fn with_working_memory<T>(
        &mut self,
        bytes: usize,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.working_bytes += bytes;
        let result = work(self);
        self.working_bytes -= bytes;
        result
    }

    /// Refuses to build a result of `bytes` beside all that is used, if there is no room for it.
    #[inline]
    pub(crate) fn check_room(&self, bytes: usize) -> Outcome {
        Ok(self.room.check_running(self.used_bytes() + bytes as u64)?)
    }

    /// Like [`Self::check_room`], for working memory, where the rules count that.
    pub(crate) fn check_working_memory(&self, bytes: usize) -> Outcome {
        let bytes = bytes.saturating_sub(FREE_BYTES);
        let counts = self.charges_working_memory() && bytes + self.working_memory() > 0;
        if counts { self.check_room(bytes) } else { Ok(()) }
    }

    /// Refuses the data that the call has brought so far, if `maxmemory` has no room for it.
    #[inline]
    pub(crate) fn check_data(&self) -> Outcome {
        if self.brings_data { Ok(self.room.check_data(self.tables())?) } else { Ok(()) }
    }

    /// Checks against `maxmemory` the writes that the transaction with this nonce has just tried out, before they are
    /// undone and stored. `before`: the bytes of all data before them.
    pub(crate) fn check_prepared_data(&mut self, nonce: u64, before: u64) -> Outcome {
        let slot = self.slot;
        let State { tables, removals, .. } = self.state_mut();
        let after = tables.all_data().bytes;
        removals.note(tables, slot, nonce, before.saturating_sub(after));
        self.check_data()?;
        // Its records in other slots of the group are padded to what their writes will add. Only a group that is nearly
        // full has to look for them among all its records.
        let (tables, room) = (self.tables(), &self.room);
        let records = tables.bytes().saturating_sub(after);
        if !self.brings_data || after <= before || room.check_data_beside(tables, records).is_ok() {
            return Ok(());
        }
        let own = tables.locks().filter(|it| it.kind == LockKind::Prepared && it.owner == nonce);
        let prepared = own.filter_map(|it| tables.record_of(it)?.text()).map(|it| it.len() as u64);
        Ok(room.check_data_beside(tables, prepared.sum())?)
    }

    /// The bytes of a reply that the call can surely keep, if it may choose to reply with less. A full node can then be drained.
    pub(crate) fn keepable_reply_bytes(&self) -> usize {
        // What is delivered may take thrice its bytes in a group's pending entries.
        self.room.left_at_last(self.tables().bytes()).map_or(usize::MAX, |left| size(left / 4))
    }

    /// The most bytes that [`Self::check_room`] accepts.
    #[inline]
    pub(crate) fn room_left(&self) -> usize {
        size(self.room.left(self.used_bytes()))
    }

    /// Fails if a command that is building this collection has used up its work or its memory.
    pub(crate) fn check_result(&self, result: &Collection<'_>) -> Outcome {
        if !self.rules().meters_calls() {
            return Ok(());
        }
        work::check(0)?;
        self.check_room(size(result.cost().by(self.rules())))
    }

    /// An empty reply in the storage of `buffer`, for a command whose reply is not sent as it is. It may fill half of the
    /// room, because whoever reads it makes a copy.
    #[inline]
    pub(crate) fn inner_reply(&self, buffer: Vec<u8>) -> Reply {
        Reply::inner(buffer, self.reply_bound(self.rules().has_long_values(), self.room_left() / 2))
    }

    /// An empty reply for a blocked client. What it pops only moves into its record, so that needs no room.
    pub(crate) fn waiter_reply(&self, buffer: Vec<u8>) -> Reply {
        Reply::inner(buffer, self.reply_bound(self.rules().has_long_values(), usize::MAX))
    }

    /// An empty reply for the call's client. It may always be as large as the state, or a full node could not give out its
    /// values. Whether an entry has room to keep it is known only at the call's end.
    #[inline]
    pub(crate) fn outer_reply(&self, buffer: Vec<u8>) -> Reply {
        Reply::outer(buffer, self.outer_bound())
    }

    fn outer_bound(&self) -> Bound {
        let (may_be_long, room) = (self.owner.is_some(), self.room_left());
        if self.is_in_entry() {
            return self.reply_bound(may_be_long, room.max(size(self.tables().bytes())));
        }
        // A read's share of the memory has room for its state as stored. Unpacking that state may take the shares of groups without keys.
        let share = size(self.state().read_reply_max);
        let bound = self.reply_bound(may_be_long, share);
        let part = || room / self.state().unpacking_reads;
        if may_be_long { bound.growing_to(part().max(share), self.room.exhausted()) } else { bound }
    }

    /// Whether limits that follow from the state's size grow by what the call unpacks from streams.
    #[inline]
    pub(crate) fn credits_unpacked(&self) -> bool {
        self.rules().credits_unpacked_streams() || !self.is_in_entry()
    }

    #[inline]
    fn reply_bound(&self, may_be_long: bool, room: usize) -> Bound {
        let bound = Bound::of(may_be_long.then(|| self.state().data_bytes()));
        if !self.charges_working_memory() {
            return bound;
        }
        let (room, shortage) = (room.max(FREE_BYTES), self.room.exhausted());
        let bound = bound.within(room, shortage);
        if may_be_long && self.credits_unpacked() {
            bound.growing_to(room, shortage)
        } else {
            bound
        }
    }
}

/// A count of memory as a length.
#[inline]
pub(crate) fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
