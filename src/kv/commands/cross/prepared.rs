//! The record of a transaction that is prepared in a slot or a group, and the context in which its commands run.

use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;
use sunstar_base::{Index, Slot};
use sunstar_store::indexes::{KeyLock, Lock, LockKind};
use sunstar_store::slots::Moment;
use sunstar_store::table::Entry;
use sunstar_store::table::records::hold_name;
use sunstar_txn::encoding::{take, take_argument, take_slot, take_word};
use sunstar_txn::{Answer, Transaction};

use crate::api::command::Place;
use crate::calls::keyspace::Keyspace;
use crate::calls::usage::Usage;
use crate::locks::conflicts::placeholder;
use crate::state::transactions::transaction_of;

/// Each request has its own 2 to this power of random numbers.
pub(crate) const DRAWS_APART: u32 = 40;

/// The bit of a context's encoded position that stands for `separates_draws`. No entry has that many commands.
const SEPARATES_DRAWS: u32 = 1 << 31;

/// Everything besides its keys that a command's effect depends on. It stays the same from the prepare to the commit.
#[derive(Clone, Copy)]
pub(crate) struct ExecutionContext {
    /// The slot's time, and the offset from that time to the date.
    now_ms: u64,
    date_ahead_ms: i64,
    /// The seed of the commands' random numbers.
    place: Place,
    /// How random numbers follow from that seed: see [`Keyspace::separates_draws`].
    separates_draws: bool,
    string_max: u64,
}

pub(crate) struct Prepared {
    pub(crate) transaction: Transaction,
    /// The end of the lease, in the slot's time. Until then the coordinator is taken to be at work.
    pub(crate) until_ms: u64,
    pub(crate) context: ExecutionContext,
    /// The last slot of the range, if the transaction locks a range that begins at this slot.
    pub(crate) last: Option<Slot>,
    /// The locked keys. `None` if the whole range is locked or, before cluster version 5, the whole slot.
    pub(crate) keys: Option<Vec<KeyLock>>,
    /// The transaction already had its locks before this step. Not stored in the record.
    pub(crate) is_renewed: bool,
    /// The requests that may change something, each as an argument.
    pub(crate) writes: Vec<u8>,
    /// The writes of a grouped step instead, as encoded [`Part`]s.
    pub(crate) parts: Vec<u8>,
}

/// Prepared writes of one slot. A part needs nothing from the slot of its record, so a backup can finish each slot by itself.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) slot: Slot,
    pub(crate) context: ExecutionContext,
    /// The ordinal by which the first write draws its random numbers.
    pub(crate) ordinal: u32,
    /// The writes, each as an argument.
    pub(crate) writes: &'a [u8],
}

impl<'a> Part<'a> {
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        Self::write_head(self.slot, self.context, self.ordinal, self.writes.len(), out);
        out.extend_from_slice(self.writes);
    }

    /// Appends a part that has a single write.
    pub(crate) fn write_one(
        slot: Slot,
        context: ExecutionContext,
        ordinal: u32,
        write: &[u8],
        out: &mut Vec<u8>,
    ) {
        Self::write_head(slot, context, ordinal, size_of::<u32>() + write.len(), out);
        push_argument(out, write);
    }

    fn write_head(
        slot: Slot,
        context: ExecutionContext,
        ordinal: u32,
        bytes: usize,
        out: &mut Vec<u8>,
    ) {
        out.reserve(64 + bytes);
        out.extend(slot.number().to_le_bytes());
        context.write(out);
        out.extend(ordinal.to_le_bytes());
        out.extend(u32::try_from(bytes).expect("calls are far below 4 GiB").to_le_bytes());
    }

    fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (slot, context) = (take_slot(bytes)?, ExecutionContext::take(bytes)?);
        Some(Self {
            slot,
            context,
            ordinal: u32::from_le_bytes(take(bytes)?),
            writes: take_argument(bytes)?,
        })
    }
}

impl ExecutionContext {
    pub(crate) fn of(space: &Keyspace<'_>) -> Self {
        let (place, string_max) = (space.origin.place, space.string_max as u64);
        Self {
            now_ms: space.tables().now_ms(space.slot),
            date_ahead_ms: space.date_ahead(),
            place,
            separates_draws: space.separates_draws(),
            string_max,
        }
    }

    /// The context of a rehearsal in a slot whose time is `date_ahead_ms` behind the date. `seed` must be
    /// random and the slot's own. Groups of any cluster version then draw well from it.
    pub(crate) const fn at(date: u64, date_ahead_ms: i64, seed: u64, string_max: u64) -> Self {
        // The index 0 is reserved for a record that has no context yet.
        let place = Place { index: Index(seed | 1), position: 0 };
        Self {
            now_ms: date.saturating_sub_signed(date_ahead_ms),
            date_ahead_ms,
            place,
            separates_draws: false,
            string_max,
        }
    }

    pub(crate) const fn now_ms(self) -> u64 {
        self.now_ms
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let Self { now_ms, date_ahead_ms, place, separates_draws, string_max } = self;
        let words = [now_ms, date_ahead_ms.cast_unsigned(), place.index.0, string_max];
        out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
        let flag = if separates_draws { SEPARATES_DRAWS } else { 0 };
        out.extend((place.position | flag).to_le_bytes());
    }

    pub(crate) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (now_ms, date_ahead_ms) = (take_word(bytes)?, take_word(bytes)?.cast_signed());
        let (index, string_max) = (Index(take_word(bytes)?), take_word(bytes)?);
        let position = u32::from_le_bytes(take(bytes)?);
        let place = Place { index, position: position & !SEPARATES_DRAWS };
        let separates_draws = position & SEPARATES_DRAWS != 0;
        Some(Self { now_ms, date_ahead_ms, place, separates_draws, string_max })
    }

    pub(crate) const fn date(self) -> u64 {
        self.now_ms.saturating_add_signed(self.date_ahead_ms)
    }

    pub(crate) const fn set_date(&mut self, date: u64) {
        self.now_ms = date.saturating_sub_signed(self.date_ahead_ms);
    }

    /// Whether the commands have found a key expired that commands at the slot's real time would still find.
    pub(crate) fn is_premature(self, space: &Keyspace<'_>, usage: &Usage) -> bool {
        let (last, _) = usage.expiries.get();
        last != 0
            && self.now_ms.min(last.saturating_sub_signed(self.date_ahead_ms)) > space.now_ms()
    }

    /// Runs `work` in this context.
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
        let separated_draws = space.context_separates_draws.replace(self.separates_draws);
        // The commands run again later, and must do the same with any room.
        let is_last_chance = std::mem::take(&mut space.room.is_last_chance);
        let result = work(space);
        space.room.is_last_chance = is_last_chance;
        space.context_separates_draws = separated_draws;
        space.tables_mut().set_moment(before.0);
        (space.origin, space.string_max) = (before.1, before.2);
        result
    }
}

impl Prepared {
    /// A record without requests, for a transaction that begins now or that continues its `own` earlier record.
    pub(crate) fn new(space: &Keyspace<'_>, transaction: Transaction, own: Option<&Self>) -> Self {
        let until_ms = space.now_ms() + u64::from(transaction.lease_ms);
        let same_calls = own.filter(|it| it.transaction.joins == transaction.joins);
        let kept = same_calls.map(|it| it.context).filter(|it| it.place.index != Index::ZERO);
        let context = kept.unwrap_or_else(|| ExecutionContext::of(space));
        let last = own.and_then(|it| it.last);
        let keys =
            own.map_or_else(|| space.rules().locks_keys().then(Vec::new), |it| it.keys.clone());
        Self {
            transaction,
            until_ms,
            context,
            last,
            keys,
            is_renewed: kept.is_some(),
            writes: Vec::new(),
            parts: Vec::new(),
        }
    }

    /// All writes of a record that is in the slot `keeper`, in their order.
    pub(crate) fn all_parts(&self, keeper: Slot) -> impl Iterator<Item = Part<'_>> {
        let own = Part { slot: keeper, context: self.context, ordinal: 0, writes: &self.writes };
        let mut rest = &self.parts[..];
        [own].into_iter().chain(std::iter::from_fn(move || Part::take(&mut rest)))
    }

    /// Drops the context. Others may still write in the range, so a later step fixes the context.
    pub(crate) const fn drain(&mut self) {
        self.context.place.index = Index::ZERO;
    }

    /// The record of `transaction` in the slot, or in a range that begins there. If it has none and others have locked the
    /// whole slot, fails with the answer for its coordinator.
    pub(crate) fn of(
        space: &Keyspace<'_>,
        transaction: &Transaction,
    ) -> Result<Option<Self>, Answer<'static>> {
        if let Some(lock) = kept_lock(space, transaction) {
            let record = space.tables().record_of(lock).and_then(Entry::text);
            let own = record.and_then(|text| Self::decode(&text.bytes(), None));
            return Ok(own.map(|own| Self { keys: Some(lock.keys.clone()), ..own }));
        }
        if !space.tables().has_locked_slots() {
            return Ok(None);
        }
        let single = Self::named(space, transaction, None);
        match (single, Self::of_range(space, transaction, space.slot)) {
            (Ok(Some(own)), _) | (_, Ok(Some(own))) => Ok(Some(own)),
            (_, Err(busy)) | (Err(busy), _) => Err(busy),
            // A pipeline's lock waits for nobody, so anybody may wait for it.
            _ if space.tables().has_slot_lock(space.slot) => Err(Answer::Busy(false)),
            _ => Ok(None),
        }
    }

    /// Like [`Self::of`], but only for ranges that overlap the slots from this one to `last`. The owner of a range waits
    /// for all locks in it, so it counts as older than anybody.
    pub(crate) fn of_range(
        space: &Keyspace<'_>,
        transaction: &Transaction,
        last: Slot,
    ) -> Result<Option<Self>, Answer<'static>> {
        let Some(range) = space.tables().locked_range(space.slot..=last) else { return Ok(None) };
        match Self::named(space, transaction, Some(*range.end())) {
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

    /// Removes the record, if it is stored.
    pub(crate) fn remove(&self, space: &mut Keyspace<'_>) {
        let name = match self.keys {
            None => Some(hold_name(self.last)),
            Some(_) => kept_lock(space, &self.transaction).map(|it| it.name.clone()),
        };
        if let Some(name) = name {
            space.record_cursor(&name).remove();
        }
    }

    /// Runs `work` in the transaction's context, on its slot or range.
    pub(crate) fn apply<T>(
        &self,
        space: &mut Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        space.range = self.last.map(|last| space.slot..=last);
        let scope = Scope { is_across: self.last.is_some(), ..space.scope };
        let result = space.within(space.slot, scope, |space| self.context.apply(space, work));
        space.range = None;
        result
    }

    /// Stores the record, padded to reserve the `growth` in memory that its writes will cause.
    pub(crate) fn store(&self, space: &mut Keyspace<'_>, growth: u64) {
        let mut bytes = Vec::with_capacity(88 + self.writes.len() + self.parts.len());
        bytes.extend(self.transaction.to_bytes());
        bytes.extend(self.until_ms.to_le_bytes());
        self.context.write(&mut bytes);
        push_argument(&mut bytes, &self.writes);
        if !self.parts.is_empty() {
            push_argument(&mut bytes, &self.parts);
        }
        let Transaction { nonce, since, .. } = self.transaction;
        // The lock needs a key, or a transaction that locks a range would not wait for it.
        let any = [placeholder(space.slot)];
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
        let context = ExecutionContext::take(bytes)?;
        let writes = take_argument(bytes)?.to_vec();
        // Padding reads as no parts.
        let parts = take_argument(bytes).unwrap_or_default().to_vec();
        Some(Self {
            transaction,
            until_ms,
            context,
            last,
            keys: None,
            is_renewed: true,
            writes,
            parts,
        })
    }
}

/// The transaction's lock whose record is in the present slot.
fn kept_lock<'a>(space: &'a Keyspace<'_>, transaction: &Transaction) -> Option<&'a Lock> {
    let mut owned = space.tables().locks_of(space.slot, LockKind::Prepared, transaction.nonce);
    owned.find(|lock| lock.keeper == space.slot)
}
