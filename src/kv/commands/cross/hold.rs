//! The record of a hold, and the circumstances in which its commands run.

use sunstar_base::scope::Scope;
use sunstar_base::{Index, Slot};
use sunstar_store::indexes::{KeyLock, LockKind, LockMode};
use sunstar_store::slots::Moment;
use sunstar_store::table::records::hold_name;
use sunstar_store::table::{Entry, Located};
use sunstar_txn::encoding::{take, take_argument, take_word};
use sunstar_txn::{Answer, Transaction};

use crate::api::command::Place;
use crate::calls::keyspace::Keyspace;
use crate::calls::usage::Usage;
use crate::locks::leases;
use crate::state::transactions::transaction_of;

/// All that a command's effect depends on, besides its keys. It stays the same from a receipt to the commit.
#[derive(Clone, Copy)]
pub(crate) struct ExecutionContext {
    /// The slot's time, and what is added to it for a date.
    now_ms: u64,
    date_ahead_ms: i64,
    /// Random numbers follow from it.
    place: Place,
    string_max: u64,
}

pub(crate) struct Hold {
    pub(crate) transaction: Transaction,
    /// Until then, in the slot's time, its gateway is taken to be at work.
    pub(crate) until_ms: u64,
    pub(crate) circumstances: ExecutionContext,
    /// If it holds a run that begins at its slot: where that ends.
    pub(crate) last: Option<Slot>,
    /// What it has locked; `None` if that is its whole run or, before cluster version 5, its whole slot.
    pub(crate) keys: Option<Vec<KeyLock>>,
    /// It has had its keys before this step. No part of the record.
    pub(crate) is_renewed: bool,
    /// The requests that may change something, each as an argument.
    pub(crate) writes: Vec<u8>,
}

impl ExecutionContext {
    pub(crate) fn of(space: &Keyspace<'_>) -> Self {
        let (place, string_max) = (space.origin.place, space.string_max as u64);
        Self { now_ms: space.now_ms(), date_ahead_ms: space.date_ahead(), place, string_max }
    }

    /// That of a rehearsal in a slot whose time is so many milliseconds behind the date.
    pub(crate) const fn at(date: u64, date_ahead_ms: i64, (seed, string_max): (u64, u64)) -> Self {
        // The index 0 stands for a hold that has no circumstances yet.
        let place = Place { index: Index(seed | 1), position: 0 };
        Self { now_ms: date.saturating_sub_signed(date_ahead_ms), date_ahead_ms, place, string_max }
    }

    pub(crate) const fn now_ms(self) -> u64 {
        self.now_ms
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let Self { now_ms, date_ahead_ms, place, string_max } = self;
        let words = [now_ms, date_ahead_ms.cast_unsigned(), place.index.0, string_max];
        out.extend(words.into_iter().flat_map(u64::to_le_bytes));
        out.extend(place.position.to_le_bytes());
    }

    pub(crate) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (now_ms, date_ahead_ms) = (take_word(bytes)?, take_word(bytes)?.cast_signed());
        let (index, string_max) = (Index(take_word(bytes)?), take_word(bytes)?);
        let place = Place { index, position: u32::from_le_bytes(take(bytes)?) };
        Some(Self { now_ms, date_ahead_ms, place, string_max })
    }

    pub(crate) const fn date(self) -> u64 {
        self.now_ms.saturating_add_signed(self.date_ahead_ms)
    }

    pub(crate) const fn set_date(&mut self, date: u64) {
        self.now_ms = date.saturating_sub_signed(self.date_ahead_ms);
    }

    /// Whether commands have found a key expired that others would still find.
    pub(crate) fn is_premature(self, space: &Keyspace<'_>, usage: &Usage) -> bool {
        let (last, _) = usage.expiries.get();
        last != 0
            && self.now_ms.min(last.saturating_sub_signed(self.date_ahead_ms)) > space.now_ms()
    }

    /// Runs `work` under them.
    pub(crate) fn apply<T>(
        self,
        space: &mut Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        let before = (space.tables().moment(), space.origin, space.string_max);
        let offset = space.tables().offsets().of(space.slot);
        let now_ms = self.now_ms.saturating_add_signed(-offset);
        let date_ahead_ms = self.date_ahead_ms.saturating_add(offset);
        space.tables_mut().set_moment(Moment { now_ms, date_ahead_ms, ..before.0 });
        space.string_max = usize::try_from(self.string_max).unwrap_or(usize::MAX);
        space.origin.place = self.place;
        space.draw_from(0);
        // The commands run again later, and must do the same with any room.
        let is_last_chance = std::mem::take(&mut space.room.is_last_chance);
        let result = work(space);
        space.room.is_last_chance = is_last_chance;
        space.tables_mut().set_moment(before.0);
        (space.origin, space.string_max) = (before.1, before.2);
        result
    }
}

impl Hold {
    /// A hold without requests that begins, or goes on, now.
    pub(crate) fn new(space: &Keyspace<'_>, transaction: Transaction, own: Option<&Self>) -> Self {
        let until_ms = space.now_ms() + u64::from(transaction.lease_ms);
        let same_calls = own.filter(|it| it.transaction.joins == transaction.joins);
        let kept = same_calls.map(|it| it.circumstances).filter(|it| it.place.index != Index::ZERO);
        let circumstances = kept.unwrap_or_else(|| ExecutionContext::of(space));
        let last = own.and_then(|it| it.last);
        let keys =
            own.map_or_else(|| space.rules().locks_keys().then(Vec::new), |it| it.keys.clone());
        Self {
            transaction,
            until_ms,
            circumstances,
            last,
            keys,
            is_renewed: kept.is_some(),
            writes: Vec::new(),
        }
    }

    /// Others may still write in its run, so its circumstances are those of a later step.
    pub(crate) const fn drain(&mut self) {
        self.circumstances.place.index = Index::ZERO;
    }

    /// The hold of `transaction` in the slot, or on a run that begins there. Fails with what to answer if it has none, and
    /// others hold the whole slot.
    pub(crate) fn of(
        space: &Keyspace<'_>,
        transaction: &Transaction,
    ) -> Result<Option<Self>, Answer<'static>> {
        if let Some(lock) =
            leases::owned(space.tables(), space.slot, LockKind::Prepared, transaction.nonce)
        {
            let record = space.tables().record_of(lock).and_then(Entry::text);
            let own = record.and_then(|text| Self::decode(&text.bytes(), None));
            return Ok(own.map(|own| Self { keys: Some(lock.keys.clone()), ..own }));
        }
        if !space.tables().has_locked_slots() {
            return Ok(None);
        }
        let single = Self::named(space, transaction, None);
        match (single, Self::of_run(space, transaction, space.slot)) {
            (Ok(Some(own)), _) | (_, Ok(Some(own))) => Ok(Some(own)),
            (_, Err(busy)) | (Err(busy), _) => Err(busy),
            // A claim waits for nobody, so anybody may wait for it.
            _ if space.tables().is_claimed(space.slot) => Err(Answer::Busy(false)),
            _ => Ok(None),
        }
    }

    /// The same of runs alone, among the slots from this one to `last`. The holder of a run waits for all who hold slots
    /// of it, so it counts as older than anybody.
    pub(crate) fn of_run(
        space: &Keyspace<'_>,
        transaction: &Transaction,
        last: Slot,
    ) -> Result<Option<Self>, Answer<'static>> {
        let Some(run) = space.tables().held_range(space.slot..=last) else { return Ok(None) };
        match Self::named(space, transaction, Some(*run.end())) {
            Ok(Some(own)) => Ok(Some(own)),
            _ => Err(Answer::Busy(true)),
        }
    }

    fn named(
        space: &Keyspace<'_>,
        transaction: &Transaction,
        last: Option<Slot>,
    ) -> Result<Option<Self>, Answer<'static>> {
        let Some(record) = space.record(&hold_name(last)) else { return Ok(None) };
        match transaction_of(record) {
            Some(holder) if holder.nonce != transaction.nonce => {
                Err(Answer::Busy(holder.is_older_than(transaction)))
            }
            _ => Ok(record.text().and_then(|text| Self::decode(&text.bytes(), last))),
        }
    }

    /// Takes its record away, if it has one.
    pub(crate) fn remove(&self, space: &mut Keyspace<'_>) {
        let name = match self.keys {
            None => Some(hold_name(self.last)),
            Some(_) => leases::owned(
                space.tables(),
                space.slot,
                LockKind::Prepared,
                self.transaction.nonce,
            )
            .map(|it| it.name.clone()),
        };
        if let Some(name) = name {
            space.record_cursor(&name).remove();
        }
    }

    /// Runs `work` under its circumstances, on the keys that it holds.
    pub(crate) fn apply<T>(
        &self,
        space: &mut Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        space.run = self.last.map(|last| space.slot..=last);
        let scope = Scope { is_across: self.last.is_some(), ..space.scope };
        let result = space.within(space.slot, scope, |space| self.circumstances.apply(space, work));
        space.run = None;
        result
    }

    /// Stores it, with as much memory as its writes will add.
    pub(crate) fn store(&self, space: &mut Keyspace<'_>, growth: u64) {
        let mut bytes = Vec::with_capacity(80 + self.writes.len());
        bytes.extend(self.transaction.to_bytes());
        bytes.extend(self.until_ms.to_le_bytes());
        self.circumstances.write(&mut bytes);
        sunstar_base::call::push_argument(&mut bytes, &self.writes);
        let Transaction { nonce, since, .. } = self.transaction;
        // The holder of a run waits only for locks that have a key.
        let any = [KeyLock::of_key(Located { slot: space.slot, hash: 0 }, LockMode::Shared)];
        let name = self.keys.as_ref().map_or_else(
            || hold_name(self.last),
            |keys| LockKind::Prepared.name(nonce, since, if keys.is_empty() { &any } else { keys }),
        );
        let mut cursor = space.record_cursor(&name);
        cursor.put_until(&bytes, 0);
        let growth = usize::try_from(growth).unwrap_or(usize::MAX);
        if growth > bytes.len() {
            cursor.lengthen(growth);
        }
    }

    pub(crate) fn decode(mut bytes: &[u8], last: Option<Slot>) -> Option<Self> {
        let bytes = &mut bytes;
        let (transaction, until_ms) = (Transaction::take(bytes)?, take_word(bytes)?);
        let circumstances = ExecutionContext::take(bytes)?;
        let writes = take_argument(bytes)?.to_vec();
        Some(Self {
            transaction,
            until_ms,
            circumstances,
            last,
            keys: None,
            is_renewed: true,
            writes,
        })
    }
}
