//! Slots that come and go: what the entries of a group's log do to the set of its slots.
//!
//! The calls that change something are made where entries are applied, like those for commands, and do
//! the same on every replica, also when they refuse. Each may be made again: a leader that cannot know
//! whether its predecessor's call is in the log makes it once more. States and names: `ownership`;
//! pieces: `export`.

use sunstar_base::{Index, Slot, SlotSet, WallTime};
use sunstar_store::indexes::{Lock, Offsets};
use sunstar_store::slots::{Arrival, SlotCounts, SlotState, SlotTables};
use sunstar_store::transfer::{Change, Header, Piece, SlotError, SlotExport, set_time};

use super::Machine;
use crate::locks::{leases, queue};
use crate::planted::{PlantedBug, is_planted};

/// Slots that come and go.
impl Machine {
    /// Whether a slot is absent, arriving, served or frozen.
    pub fn slot_state(&self, slot: Slot) -> SlotState {
        self.ownership().state(slot)
    }

    /// The slots on their way in or out, ascending. A new leader has to continue their moves.
    pub fn moving_slots(&self) -> impl Iterator<Item = (Slot, SlotState)> {
        self.ownership().moving_from(Slot::default())
    }

    /// The slots that are served.
    pub fn served_slots(&self) -> &SlotSet {
        self.ownership().served()
    }

    /// How many slots are in which state.
    pub fn slot_counts(&self) -> SlotCounts {
        self.ownership().counts()
    }

    /// The content of a slot as it is now, to be read out while it goes on changing. Takes
    /// constant time.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] unless the slot is served or frozen.
    pub fn export(&self, slot: Slot) -> Result<SlotExport, SlotError> {
        let is_final = match self.slot_state(slot) {
            SlotState::Served => is_planted(PlantedBug::FinalBeforeFrozen),
            SlotState::Frozen { .. } => true,
            state => return Err(SlotError::WrongState { slot, state }),
        };
        let table = self.tables().share_table(slot);
        let export = SlotExport::new(slot, table, is_final, self.time_of(slot, self.clock()));
        Ok(export.counted_by(self.rules()))
    }

    /// Stamps a piece of `slot` as sent at log time `now`, however long ago it was read out.
    pub fn stamp_piece(&self, slot: Slot, piece: &mut [u8], now: WallTime) {
        set_time(piece, self.time_of(slot, now.max(self.clock())));
    }

    /// Serves a slot that no group ever had: it begins empty. A slot that is served stays so.
    ///
    /// Whoever decides on this must know that there was no owner, and make the call for nothing but the
    /// entry that says so: a slot that was dropped is not remembered here, and one that is served by another
    /// group by now would have two owners.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is frozen or arriving.
    pub fn create_slot(&mut self, slot: Slot) -> Result<(), SlotError> {
        match self.slot_state(slot) {
            SlotState::Served => Ok(()),
            SlotState::Absent => {
                self.set_slot(slot, SlotState::Served);
                Ok(())
            }
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Begins the arrival of a slot, and returns the index that names it. An arrival that is in progress
    /// keeps its name.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is here.
    pub fn begin_arrival(&mut self, slot: Slot) -> Result<Index, SlotError> {
        match self.slot_state(slot) {
            SlotState::Absent => Ok(self.arrive_anew(slot)),
            SlotState::Arriving(arrival) => Ok(arrival.since),
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Drops what an arrival has brought, and begins it anew under the name that is returned.
    ///
    /// # Errors
    /// [`SlotError::Stale`] if another arrival is in progress: this one was restarted before.
    /// [`SlotError::WrongState`] if none is.
    pub fn restart_arrival(&mut self, slot: Slot, arrival: Index) -> Result<Index, SlotError> {
        self.arrival(slot, arrival)?;
        if !is_planted(PlantedBug::RestartKeepsContent) {
            self.tables_mut().clear(slot);
        }
        Ok(self.arrive_anew(slot))
    }

    /// Takes in a piece, as [`SlotPieces::next_piece`](crate::SlotPieces::next_piece) gave it, and
    /// returns how far its arrival is. A piece that was taken in before changes nothing.
    ///
    /// # Errors
    /// If the bytes are not a piece, or not the one to come. Nothing was changed then.
    pub fn take_piece(&mut self, bytes: &[u8]) -> Result<Arrival, SlotError> {
        let piece = Piece::parse(bytes)?;
        let header = piece.header;
        let arrival = self.arrival(header.slot, header.arrival)?;
        if header.number < arrival.next {
            return Ok(arrival);
        }
        self.check_place(&header, &arrival)?;
        // The piece's source goes by that version, so every node knows it.
        if piece.version() > self.version() {
            self.raise(piece.version());
        }
        for change in piece.changes() {
            match change {
                Change::Put { name, meta, form, value } => {
                    self.tables_mut().raw_cursor(header.slot, name).load(form, value, meta);
                }
                Change::Remove { name } => {
                    self.tables_mut().raw_cursor(header.slot, name).remove();
                }
            }
        }
        self.take_time(&header);
        let Header { is_last: is_whole, is_final, to: target, .. } = header;
        let arrival = Arrival { next: arrival.next + 1, target, is_final, is_whole, ..arrival };
        self.set_slot(header.slot, SlotState::Arriving(arrival));
        Ok(arrival)
    }

    /// Serves a slot that has arrived. A slot that is served stays so.
    ///
    /// # Errors
    /// [`SlotError::NotArrived`] if pieces are missing, [`SlotError::WrongContent`] if what came is not
    /// what the source had; [`SlotError::Stale`] and [`SlotError::WrongState`] if there is no such
    /// arrival.
    pub fn serve_slot(&mut self, slot: Slot, arrival: Index) -> Result<(), SlotError> {
        if self.slot_state(slot) == SlotState::Served {
            return Ok(());
        }
        let arrival = self.arrival(slot, arrival)?;
        if !(arrival.is_whole && arrival.is_final) {
            return Err(SlotError::NotArrived { slot });
        }
        self.check_content(slot, arrival.target)?;
        if is_planted(PlantedBug::OnceLeftBehind) {
            self.tables_mut().forget_records(slot);
        }
        self.set_slot(slot, SlotState::Served);
        Ok(())
    }

    /// Stops serving a slot, and returns the index that names the freeze. A slot that is frozen stays so.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is not here, or not yet.
    pub fn freeze_slot(&mut self, slot: Slot) -> Result<Index, SlotError> {
        let tables = self.tables();
        let is_in_range = tables.locked_range(slot..=slot).is_some();
        let is_stuck = leases::binding(tables, slot).any(|lock| queue::is_abandoned(tables, lock));
        match self.slot_state(slot) {
            // The slot may have to wait for a group that is down, and must not keep new locks away for that long.
            state @ SlotState::Served if is_stuck => Err(SlotError::WrongState { slot, state }),
            // The locks of pipelines, ranges and groups are records of another slot, and would stay behind.
            state @ SlotState::Served
                if is_in_range && !is_planted(PlantedBug::HeldRunFrozen)
                    || self.tables().is_bound_by_slot_lock(slot)
                    || leases::binding(self.tables(), slot).next().is_some() =>
            {
                queue::announce_leaving(self.tables_mut(), slot);
                Err(SlotError::WrongState { slot, state })
            }
            SlotState::Served => Ok(self.freeze(slot)),
            SlotState::Frozen { since } => Ok(since),
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    fn freeze(&mut self, slot: Slot) -> Index {
        let since = self.applied().0;
        queue::end_leaving(self.tables_mut(), slot);
        // This group will not see the slot's further changes, so caching clients must drop their keys.
        if let Some(changes) = self.tables_mut().changes_mut() {
            changes.add_any();
        }
        self.set_slot(slot, SlotState::Frozen { since });
        since
    }

    /// Serves a frozen slot again. The caller must know that the receiving group has refused this freeze for good.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is not frozen, [`SlotError::Stale`] if the freeze has another name.
    pub fn thaw_slot(&mut self, slot: Slot, named: Index) -> Result<(), SlotError> {
        match self.slot_state(slot) {
            SlotState::Frozen { since } if since == named => {
                self.set_slot(slot, SlotState::Served);
                Ok(())
            }
            SlotState::Frozen { since } => Err(SlotError::Stale { slot, named, since }),
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Drops the frozen slot or the arrival of that name, if the slot is here.
    ///
    /// Takes little time however many keys there are: [`Self::reclaim`] gives their memory back.
    ///
    /// # Errors
    /// [`SlotError::WrongState`] if the slot is served, [`SlotError::Stale`] if it has another name.
    pub fn drop_slot(&mut self, slot: Slot, named: Index) -> Result<(), SlotError> {
        let since = match self.slot_state(slot) {
            SlotState::Absent => return Ok(()),
            SlotState::Frozen { since } | SlotState::Arriving(Arrival { since, .. }) => since,
            state @ SlotState::Served => return Err(SlotError::WrongState { slot, state }),
        };
        if since != named {
            return Err(SlotError::Stale { slot, named, since });
        }
        self.tables_mut().clear(slot);
        self.tables_mut().set_offset(slot, 0);
        self.set_slot(slot, SlotState::Absent);
        Ok(())
    }

    /// Whether a round of a slot's arrival has ended with the content that its source had then.
    pub fn has_copy(&self, slot: Slot) -> bool {
        let SlotState::Arriving(arrival) = self.slot_state(slot) else { return false };
        arrival.is_whole && arrival.next > 0 && self.check_content(slot, arrival.target).is_ok()
    }

    /// Serves whatever there is of a slot: what was frozen, a [copy](Self::has_copy), or else nothing. The caller must
    /// know that no other group serves it, or will.
    pub fn keep_slot(&mut self, slot: Slot) {
        let is_arriving = matches!(self.slot_state(slot), SlotState::Arriving(_));
        if is_arriving && !self.has_copy(slot) {
            // Part of a round may hold part of a collection.
            self.discard_slot(slot);
        }
        self.set_slot(slot, SlotState::Served);
        // A copy may have an old record with writes for other slots of its source. Any of those that are here have had them.
        let is_copied = |it: &&Lock| is_arriving && it.keeper == slot && it.is_grouped();
        let copied = self.tables().locks_on(slot).filter(is_copied);
        for name in copied.map(|it| it.name.clone()).collect::<Vec<_>>() {
            leases::remove(self.tables_mut(), slot, &name);
        }
    }

    /// Drops whatever there is of a slot, even if it is served.
    pub fn discard_slot(&mut self, slot: Slot) {
        let name = match self.slot_state(slot) {
            SlotState::Absent => return,
            SlotState::Arriving(arrival) => arrival.since,
            SlotState::Frozen { since } => since,
            SlotState::Served => self.freeze(slot),
        };
        self.drop_slot(slot, name).expect("it has that name");
    }

    /// Gives back the memory of about `keys_max` keys of slots that were dropped; returns whether there
    /// is more to give back now. To be called between turns until there is not: some 50 ns a key.
    ///
    /// No part of the state, which has lost the keys before; [`Self::bytes`] does not count them.
    pub fn reclaim(&mut self, keys_max: usize) -> bool {
        !self.is_suspended() && self.tables_mut().reclaim(keys_max)
    }

    /// How many keys of dropped slots are still in memory, including those that a snapshot or an export refers to.
    pub fn unreclaimed_keys(&self) -> usize {
        self.tables_if_here().map_or(0, SlotTables::unreclaimed_keys)
    }

    /// The time of a slot at a log time.
    fn time_of(&self, slot: Slot, log_time: WallTime) -> WallTime {
        let offset = self.tables().offsets().of(slot).saturating_mul(1_000);
        WallTime(log_time.0.saturating_add_signed(offset))
    }

    /// Advances the time of a piece's slot to at least the piece's stamp, so that keys which had expired stay expired.
    fn take_time(&mut self, &Header { slot, number, time, .. }: &Header) {
        if !self.rules().has_slot_times() || is_planted(PlantedBug::SlotSetsClock) {
            return self.advance_clock(time);
        }
        let offset = Offsets::between(time.0 / 1_000, self.clock().0 / 1_000);
        let known = if number == 0 { offset } else { self.tables().offsets().of(slot) };
        self.tables_mut().set_offset(slot, offset.max(known));
    }

    fn arrive_anew(&mut self, slot: Slot) -> Index {
        let since = self.applied().0;
        self.set_slot(slot, SlotState::Arriving(Arrival::new(since)));
        since
    }

    /// The slot's arrival of the name `named`.
    fn arrival(&self, slot: Slot, named: Index) -> Result<Arrival, SlotError> {
        match self.slot_state(slot) {
            SlotState::Arriving(arrival) if arrival.since == named => Ok(arrival),
            SlotState::Arriving(Arrival { since, .. }) => {
                Err(SlotError::Stale { slot, named, since })
            }
            state => Err(SlotError::WrongState { slot, state }),
        }
    }

    /// Fails unless a piece continues where the arrival has got to.
    fn check_place(&self, header: &Header, arrival: &Arrival) -> Result<(), SlotError> {
        let Header { slot, number, from, to, is_final, .. } = *header;
        if number > arrival.next {
            return Err(SlotError::Early { slot, expected: arrival.next, found: number });
        }
        if arrival.is_whole {
            return self.check_content(slot, from);
        }
        if (to, is_final) == (arrival.target, arrival.is_final) {
            Ok(())
        } else {
            Err(SlotError::OtherRound { slot, number })
        }
    }

    fn check_content(&self, slot: Slot, expected: u64) -> Result<(), SlotError> {
        let found = self.tables().slot_content_hash(slot);
        if found == expected {
            Ok(())
        } else {
            Err(SlotError::WrongContent { slot, expected, found })
        }
    }

    fn set_slot(&mut self, slot: Slot, state: SlotState) {
        self.tables_mut().ownership_mut().set(slot, state);
    }
}

#[cfg(test)]
mod tests;
