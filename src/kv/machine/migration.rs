//! Slot migration: how log entries change the set of a group's slots.
//!
//! The mutating methods are called while applying entries, and behave identically on every replica, also when they
//! fail. They are idempotent, because a new leader may repeat its predecessor's step. See `ownership` for states and
//! IDs, and `export` for pieces.

use sunstar_base::{Index, Slot, SlotSet, WallTime};
use sunstar_store::indexes::{Lock, SlotClockOffsets};
use sunstar_store::relocation::{Relocation, RelocationCursor};
use sunstar_store::slots::{ImportProgress, SlotCountsByState, SlotState, SlotTables};
use sunstar_store::transfer::{
    EntryChange, SlotError, SlotExport, SlotPiece, SlotPieceHeader, set_piece_slot_time,
};

use super::Machine;
use crate::locks::{leases, queue};

/// The methods that migrate slots into and out of this group.
impl Machine {
    /// Returns whether a slot is absent, arriving, served or frozen.
    pub fn slot_state(&self, slot: Slot) -> SlotState {
        self.slot_ownership().state(slot)
    }

    /// Iterates over the slots migrating in or out, in ascending order. A new leader must continue their migrations.
    pub fn migrating_slots(&self) -> impl Iterator<Item = (Slot, SlotState)> {
        self.slot_ownership().migrating_slots_from(Slot::default())
    }

    /// Returns the slots that are served.
    pub fn served_slots(&self) -> &SlotSet {
        self.slot_ownership().served_slots()
    }

    /// Returns the number of slots in each ownership state.
    pub fn slot_counts(&self) -> SlotCountsByState {
        self.slot_ownership().counts()
    }

    /// Returns a snapshot of a slot's content, which can be read while the slot keeps changing. Takes constant time.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] unless the slot is served or frozen.
    pub fn export_slot(&self, slot: Slot) -> Result<SlotExport, SlotError> {
        let is_final = match self.slot_state(slot) {
            SlotState::Served => false,
            SlotState::Frozen { .. } => true,
            state => return Err(SlotError::WrongState { slot, state }),
        };
        let table = self.tables().standalone_table(slot);
        let export =
            SlotExport::new(slot, table, is_final, self.to_slot_time(slot, self.expiry_clock()));
        Ok(export.with_memory_estimate_rules(self.rules()))
    }

    /// Stamps a piece of the migrating `slot` with the time `now` at which it is sent, not the time it was built.
    pub fn set_piece_send_time(&self, slot: Slot, piece: &mut [u8], now: WallTime) {
        set_piece_slot_time(piece, self.to_slot_time(slot, now.max(self.expiry_clock())));
    }

    /// Starts serving a new, empty slot that no group has ever owned. Does nothing if the slot is already served.
    ///
    /// Call this only for the log entry that records that the slot had no owner. The machine does not track dropped
    /// slots, so a slot that has migrated away would otherwise get two owners.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is frozen or being imported.
    pub fn create_slot(&mut self, slot: Slot) -> Result<(), SlotError> {
        match self.slot_state(slot) {
            SlotState::Served => Ok(()),
            SlotState::Absent => {
                self.set_slot_state(slot, SlotState::Served);
                Ok(())
            }
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Begins importing a slot, and returns the log index that identifies the import. An import in progress keeps its ID.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is served or frozen.
    pub fn begin_import(&mut self, slot: Slot) -> Result<Index, SlotError> {
        match self.slot_state(slot) {
            SlotState::Absent => Ok(self.start_new_import(slot)),
            SlotState::Arriving(import) => Ok(import.id),
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Discards the data of a slot import, restarts it, and returns its new ID.
    ///
    /// # Errors
    /// [`SlotError::StaleMigration`] if the import was already restarted. [`SlotError::WrongState`] if none is in progress.
    pub fn restart_import(&mut self, slot: Slot, import_id: Index) -> Result<Index, SlotError> {
        self.find_import(slot, import_id)?;
        self.tables_mut().clear(slot);
        Ok(self.start_new_import(slot))
    }

    /// Applies one piece of a slot import, and returns the import's progress. Duplicate pieces are ignored.
    ///
    /// # Errors
    /// If the piece is malformed or out of order. Nothing was changed.
    pub fn import_piece(&mut self, bytes: &[u8]) -> Result<ImportProgress, SlotError> {
        let piece = SlotPiece::parse(bytes)?;
        let header = piece.header;
        let import = self.find_import(header.slot, header.import_id)?;
        if header.sequence < import.next {
            return Ok(import);
        }
        self.check_piece_order(&header, &import)?;
        // Upgrade if the piece needs it. That is safe: its sender could upgrade only once all nodes were able to.
        if piece.min_cluster_version() > self.cluster_version() {
            self.raise_cluster_version(piece.min_cluster_version());
        }
        for change in piece.entry_changes() {
            match change {
                EntryChange::Put { name, meta, format, value } => {
                    let tables = self.tables_mut();
                    tables.raw_cursor(header.slot, name).load_encoded(format, value, meta);
                }
                EntryChange::Remove { name } => {
                    self.tables_mut().raw_cursor(header.slot, name).remove();
                }
            }
        }
        self.advance_imported_slot_clock(&header);
        let SlotPieceHeader { ends_round: is_round_done, is_final, hash_after: hash, .. } = header;
        let import =
            ImportProgress { next: import.next + 1, hash, is_final, is_round_done, ..import };
        self.set_slot_state(header.slot, SlotState::Arriving(import));
        Ok(import)
    }

    /// Starts serving a fully imported slot. Does nothing if the slot is already served.
    ///
    /// # Errors
    /// [`SlotError::MigrationIncomplete`] if pieces are missing, [`SlotError::WrongContent`] if the content differs
    /// from the source's; [`SlotError::StaleMigration`] or [`SlotError::WrongState`] if no import has the ID `import_id`.
    pub fn serve_imported_slot(&mut self, slot: Slot, import_id: Index) -> Result<(), SlotError> {
        if self.slot_state(slot) == SlotState::Served {
            return Ok(());
        }
        let import_id = self.find_import(slot, import_id)?;
        if !(import_id.is_round_done && import_id.is_final) {
            return Err(SlotError::MigrationIncomplete { slot });
        }
        self.check_content_hash(slot, import_id.hash)?;
        self.set_slot_state(slot, SlotState::Served);
        Ok(())
    }

    /// Freezes a slot for migration, and returns the log index that identifies the freeze. Idempotent.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is absent or being imported, or if locks prevent the freeze.
    pub fn freeze_slot(&mut self, slot: Slot) -> Result<Index, SlotError> {
        let tables = self.tables();
        let is_in_range = tables.locked_range(slot..=slot).is_some();
        let is_stuck = leases::locks_blocking_migration(tables, slot)
            .any(|lock| queue::is_txn_lease_expired(tables, lock));
        match self.slot_state(slot) {
            // An abandoned transaction may keep its lock for as long as another group is down. So fail instead of
            // waiting for the lock: a waiting migration blocks all new locks on the slot.
            state @ SlotState::Served if is_stuck => Err(SlotError::WrongState { slot, state }),
            // Wait for locks on several slots: another slot stores them, so they would not move with this one.
            state @ SlotState::Served
                if is_in_range
                    || self.tables().is_locked_or_stores_lock(slot)
                    || leases::locks_blocking_migration(self.tables(), slot).next().is_some() =>
            {
                queue::enqueue_migration(self.tables_mut(), slot);
                Err(SlotError::WrongState { slot, state })
            }
            SlotState::Served => Ok(self.freeze(slot)),
            SlotState::Frozen { frozen_at_index } => Ok(frozen_at_index),
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    fn freeze(&mut self, slot: Slot) -> Index {
        let frozen_at_index = self.applied().0;
        queue::dequeue_migration(self.tables_mut(), slot);
        // This group will not see the slot's further changes, so caching clients must drop their keys.
        if let Some(changes) = self.tables_mut().key_changes_mut() {
            changes.invalidate_all();
        }
        self.set_slot_state(slot, SlotState::Frozen { frozen_at_index });
        frozen_at_index
    }

    /// Resumes serving a frozen slot. The destination group must have permanently rejected this migration.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is not frozen, [`SlotError::StaleMigration`] if its freeze ID is not `named`.
    pub fn unfreeze_slot(&mut self, slot: Slot, named: Index) -> Result<(), SlotError> {
        match self.slot_state(slot) {
            SlotState::Frozen { frozen_at_index: since } if since == named => {
                self.set_slot_state(slot, SlotState::Served);
                Ok(())
            }
            SlotState::Frozen { frozen_at_index: since } => {
                Err(SlotError::StaleMigration { slot, named, since })
            }
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Drops a frozen or importing slot whose migration has the ID `named`. Does nothing if the slot is absent.
    ///
    /// Takes little time however many keys there are: [`Self::free_dropped_keys`] gives their memory back.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is served, [`SlotError::StaleMigration`] if the ID differs.
    pub fn drop_slot(&mut self, slot: Slot, named: Index) -> Result<(), SlotError> {
        let since = match self.slot_state(slot) {
            SlotState::Absent => return Ok(()),
            SlotState::Frozen { frozen_at_index: since }
            | SlotState::Arriving(ImportProgress { id: since, .. }) => since,
            state @ SlotState::Served => return Err(SlotError::WrongState { slot, state }),
        };
        if since != named {
            return Err(SlotError::StaleMigration { slot, named, since });
        }
        self.tables_mut().clear(slot);
        self.tables_mut().set_clock_offset(slot, 0);
        self.set_slot_state(slot, SlotState::Absent);
        Ok(())
    }

    /// Returns whether an importing slot has received a full copy, which matches its source's content when it was sent.
    pub fn has_complete_copy(&self, slot: Slot) -> bool {
        let SlotState::Arriving(import) = self.slot_state(slot) else { return false };
        import.is_round_done
            && import.next > 0
            && self.check_content_hash(slot, import.hash).is_ok()
    }

    /// Serves a slot with the best available data: its frozen content, a completely imported copy, or no keys. The
    /// caller must know that no other group serves it, or will.
    pub fn force_serve_slot(&mut self, slot: Slot) {
        let is_arriving = matches!(self.slot_state(slot), SlotState::Arriving(_));
        if is_arriving && !self.has_complete_copy(slot) {
            // Discard an unfinished import, because it may hold only part of a collection.
            self.discard_slot(slot);
        }
        self.set_slot_state(slot, SlotState::Served);
        // If the slot was migrating in, drop the prepared multi-slot transactions that were copied with it. They are
        // stale, because this group's other slots have already applied their writes.
        let is_copied = |it: &&Lock| is_arriving && it.stored_in_slot == slot && it.spans_slots();
        let copied = self.tables().locks_on(slot).filter(is_copied);
        for name in copied.map(|it| it.name.clone()).collect::<Vec<_>>() {
            leases::remove_lock(self.tables_mut(), slot, &name);
        }
    }

    /// Drops a slot and its data in any state, even if it is served.
    pub fn discard_slot(&mut self, slot: Slot) {
        let name = match self.slot_state(slot) {
            SlotState::Absent => return,
            SlotState::Arriving(import) => import.id,
            SlotState::Frozen { frozen_at_index } => frozen_at_index,
            SlotState::Served => self.freeze(slot),
        };
        self.drop_slot(slot, name).expect("it has that name");
    }

    /// Frees about `keys_max` keys of dropped slots, at about 50 ns per key, and returns whether more can be freed now.
    /// Call it between event-loop turns.
    ///
    /// The keys are no longer part of the state, and [`Self::bytes`] does not count them.
    pub fn free_dropped_keys(&mut self, keys_max: usize) -> bool {
        !self.is_suspended() && self.tables_mut().free_discarded(keys_max)
    }

    /// Returns how many keys of dropped slots are still in memory, including those that a snapshot or an export refers to.
    pub fn unfreed_key_count(&self) -> usize {
        self.tables_unless_suspended().map_or(0, SlotTables::unfreed_key_count)
    }

    /// Moves keys and values to new addresses, from `cursor` on, until `step` is spent. Returns whether the walk has
    /// reached its end. It ends early while a suspended command holds the keys.
    pub fn relocate(&mut self, cursor: &mut RelocationCursor, step: &mut Relocation<'_>) -> bool {
        step.has_skipped |= self.is_suspended();
        self.is_suspended() || self.tables_mut().relocate(cursor, step)
    }

    /// Converts the group's log time to the clock by which the slot's keys expire, which a migration may have offset.
    fn to_slot_time(&self, slot: Slot, log_time: WallTime) -> WallTime {
        let offset = self.tables().offsets().get(slot).saturating_mul(1_000);
        WallTime(log_time.0.saturating_add_signed(offset))
    }

    /// Advances an importing slot's time to at least a piece's timestamp, so that expired keys stay expired.
    fn advance_imported_slot_clock(&mut self, header: &SlotPieceHeader) {
        let SlotPieceHeader { slot, sequence, slot_time, .. } = *header;
        if !self.rules().has_slot_times() {
            return self.advance_clock(slot_time);
        }
        let offset =
            SlotClockOffsets::estimate_offset(slot_time.0 / 1_000, self.expiry_clock().0 / 1_000);
        let known = if sequence == 0 { offset } else { self.tables().offsets().get(slot) };
        self.tables_mut().set_clock_offset(slot, offset.max(known));
    }

    fn start_new_import(&mut self, slot: Slot) -> Index {
        let import_id = self.applied().0;
        self.set_slot_state(slot, SlotState::Arriving(ImportProgress::new(import_id)));
        import_id
    }

    /// Returns the slot's import, which must have the ID `named`.
    fn find_import(&self, slot: Slot, named: Index) -> Result<ImportProgress, SlotError> {
        match self.slot_state(slot) {
            SlotState::Arriving(import) if import.id == named => Ok(import),
            SlotState::Arriving(ImportProgress { id: since, .. }) => {
                Err(SlotError::StaleMigration { slot, named, since })
            }
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Fails unless a piece is the next one that the import expects.
    fn check_piece_order(
        &self,
        header: &SlotPieceHeader,
        import: &ImportProgress,
    ) -> Result<(), SlotError> {
        let SlotPieceHeader { slot, sequence: number, hash_before, hash_after, is_final, .. } =
            *header;
        if number > import.next {
            return Err(SlotError::PieceOutOfOrder { slot, expected: import.next, found: number });
        }
        if import.is_round_done {
            return self.check_content_hash(slot, hash_before);
        }
        let is_same_round = (hash_after, is_final) == (import.hash, import.is_final);
        if is_same_round { Ok(()) } else { Err(SlotError::WrongTransferRound { slot, number }) }
    }

    fn check_content_hash(&self, slot: Slot, expected: u64) -> Result<(), SlotError> {
        let found = self.tables().slot_content_hash(slot);
        if found != expected {
            return Err(SlotError::WrongContent { slot, expected, found });
        }
        Ok(())
    }

    fn set_slot_state(&mut self, slot: Slot, state: SlotState) {
        self.tables_mut().dissolve_page_map(slot);
        self.tables_mut().ownership_mut().set(slot, state);
    }
}

#[cfg(test)]
mod tests;
