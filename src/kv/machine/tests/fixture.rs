//! Helpers with which all of the crate's tests drive a state machine.

use super::*;
use crate::{Batch, SlotPieceProducer};

impl Machine {
    /// Begins the first log entry at `time`, and opens a session in it.
    pub(crate) fn with_session(mut self, time: WallTime) -> (Self, SessionId) {
        self.begin_entry(Index(1), Term(1), time);
        let session = self.open_session(0).expect("no other session is open");
        (self, session)
    }

    pub(crate) fn begin_next_entry(&mut self, time: WallTime) -> &mut Self {
        self.begin_entry(self.applied().0.next(), Term(1), time);
        self
    }

    /// Returns a replica restored from a snapshot, in chunks of about `chunk_bytes`.
    pub(crate) fn clone_via_snapshot(&self, chunk_bytes: usize) -> Self {
        restore(self.group(), &snapshot_chunks(&mut self.snapshot(), chunk_bytes))
    }

    /// Imports all pieces in `round`, one pass over a migrating slot's data, as part of the current log entry.
    pub(crate) fn import_all(&mut self, mut round: SlotPieceProducer, piece_bytes: usize) {
        while let Some(piece) = round.next_piece(piece_bytes) {
            self.import_piece(&piece).expect("the pieces are in order");
        }
    }

    /// Imports all pieces of one copy pass of a slot migration, each in its own log entry.
    pub(crate) fn import_slot_pieces(&mut self, round: &mut SlotPieceProducer, piece_bytes: usize) {
        while let Some(piece) = round.next_piece(piece_bytes) {
            let (_, _, time) = self.applied();
            self.begin_next_entry(time).import_piece(&piece).expect("the pieces are in order");
        }
    }

    /// Limits reads to the memory that the current log entry may use, and their replies to the size of the stored data.
    pub(crate) fn apply_memory_budget_to_reads(&mut self) {
        let bytes = self.tables().memory();
        let budget = MemoryBudget::new(self.memory_limits.allowance, &self.limits, bytes, 0);
        (self.state_mut().read_memory_budget, self.state_mut().read_reply_bytes_max) =
            (budget, bytes);
    }

    /// Takes the largest memory requirement, in bytes, of the commands that were rolled back for lack of memory.
    pub(crate) fn take_needed_memory_bytes(&mut self) -> Option<u64> {
        self.take_required_memory().map(|need| need.bytes)
    }

    /// Like [`Self::call`], with piecewise replies enabled if `owner` is given.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub(crate) fn call_with_piecewise_replies(
        &self,
        owner: Option<Owner>,
        slot: Slot,
        call: &[u8],
    ) -> Result<(Status, Vec<u8>), WrongSlot> {
        let answer = self.execute_read(owner, slot, call);
        if answer.0 == Status::WrongSlot { Err(WrongSlot) } else { Ok(answer) }
    }
}

impl Batch<'_> {
    /// Applies a command at `position` in the current log entry.
    pub(crate) fn apply_op(
        &mut self,
        within_entry: u32,
        sequence: u64,
        operation: Operation<'_>,
    ) -> Answer {
        let command = Command { sequence: Sequence(sequence), operation };
        self.apply(LogPosition { index: self.log_index, within_entry }, Some(command))
    }
}
