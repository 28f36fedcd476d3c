//! Operations on hashes with expiring fields.
//!
//! Millions of fields may expire at once, and each log entry removes only some. So a field is hidden from its deadline
//! on, and only a scan spends time on hidden fields.

use super::deadline_order::{HashField, UnexpiredFieldIter};
use super::deadlines::{self, DEADLINE_MAX, TTL_BIT};
use super::element::{Element, Kind};
use super::large::{LargeCollection, tree_key};
use super::value::{Collection, Storage, charge_element_read};
use crate::tree::Item;

impl Collection<'_> {
    /// Returns whether this is a hash with at least one expiring field.
    #[inline]
    pub fn has_deadlines(&self) -> bool {
        self.as_expiring_hash().is_some()
    }

    #[inline]
    pub(crate) fn as_expiring_hash(&self) -> Option<&LargeCollection> {
        match &self.storage {
            Storage::Large(large) if large.has_deadlines() => Some(large),
            _ => None,
        }
    }

    /// Hides the hash fields that expire at or before `now_ms`.
    #[must_use]
    pub(crate) fn hide_expired_at(mut self, now_ms: u64) -> Self {
        self.now_ms = now_ms;
        self
    }

    /// Returns the number of fields that have expired but are not yet removed.
    #[cold]
    pub(super) fn expired_count(&self) -> usize {
        self.as_expiring_hash().map_or(0, |hash| hash.count_expired(self.now_ms))
    }

    /// Returns a hash field's value and deadline, unless the field is absent or expired.
    pub fn field(&self, name: &[u8]) -> Option<HashField<'_>> {
        let Some(hash) = self.as_expiring_hash() else {
            return self.get(name).map(|value| HashField { value, deadline: 0 });
        };
        self.charge_lookup_cost(name);
        hash.hash_field_even_if_expired(name).filter(|field| self.is_unexpired(field.deadline))
    }

    /// All fields of a hash, each with its deadline or 0.
    pub(super) fn fields(&self) -> Option<impl Iterator<Item = (Element<'_>, u64)>> {
        let fields = UnexpiredFieldIter::new(self.as_expiring_hash()?, self.now_ms, 0..self.len());
        Some(fields.map(|(field, deadline)| (charge_element_read(field), deadline)))
    }

    /// Sets a field that expires at `deadline`, or never if that is 0. Returns whether the field is new.
    pub fn put_with_deadline(&mut self, name: &[u8], value: &[u8], deadline: u64) -> bool {
        if deadline == 0 && !self.has_deadlines() {
            return self.put(name, value);
        }
        let (is_new, base_key) = (self.field(name).is_none(), tree_key(Kind::Hash, name).0);
        self.is_changed = true;
        let hash = self.convert_to_large();
        if deadline == 0 {
            hash.remove((base_key | TTL_BIT, name));
            hash.put(Item { order: base_key, name, value });
        } else {
            hash.remove((base_key, name));
            let value = &deadlines::append_deadline(value, deadline);
            hash.put(Item { order: base_key | TTL_BIT, name, value });
        }
        is_new
    }

    /// Sets a field, and leaves its deadline as it is.
    #[inline]
    pub fn put_keep_ttl(&mut self, name: &[u8], value: &[u8]) -> bool {
        if !self.has_deadlines() {
            return self.put(name, value);
        }
        let deadline = self.field(name).map_or(0, |field| field.deadline);
        self.put_with_deadline(name, value, deadline)
    }

    /// Changes the deadline of an existing field. Zero removes the deadline.
    pub fn set_deadline(&mut self, name: &[u8], deadline: u64) {
        let Some(field) = self.field(name) else { return };
        let mut value = Vec::with_capacity(field.value.len());
        sunstar_meter::append_with_yields(&mut value, field.value);
        self.put_with_deadline(name, &value, deadline);
    }

    /// Returns a copy with all field deadlines shifted by `by_ms` milliseconds.
    #[must_use]
    pub fn shift_ttls(&self, by_ms: i64) -> Collection<'static> {
        let Some(fields) = self.fields().filter(|_| by_ms != 0) else {
            return self.clone().into_owned();
        };
        let mut copy = Collection::new(Kind::Hash);
        for (Element { name, value }, deadline) in fields {
            let shifted = deadline.saturating_add_signed(by_ms).clamp(1, DEADLINE_MAX);
            copy.put_with_deadline(name, value, if deadline == 0 { 0 } else { shifted });
        }
        copy
    }

    /// Removes a field; returns whether it was there.
    pub(super) fn remove_field(&mut self, name: &[u8]) -> bool {
        let Some(HashField { deadline, .. }) = self.field(name) else { return false };
        let order = tree_key(Kind::Hash, name).0 | if deadline == 0 { 0 } else { TTL_BIT };
        self.is_changed = true;
        self.convert_to_large().remove((order, name))
    }

    /// Removes up to `count_max` expired fields, and returns how many it removed.
    pub(crate) fn remove_expired(&mut self, count_max: usize) -> usize {
        let count = self.expired_count().min(count_max);
        self.is_changed |= count > 0;
        let hash = self.convert_to_large();
        (0..count).for_each(|_| hash.remove_at(hash.item_rank_of_nth_deadline(0)));
        count
    }

    /// Implements [`Self::scan`] for hashes that store fields with and without a TTL apart. Both are scanned in one
    /// merged order, so changing a field's TTL does not move it relative to the cursor.
    pub(super) fn scan_fields<'s>(
        &self,
        hash: &'s LargeCollection,
        cursor: u64,
        mut visit: impl FnMut(Option<Element<'s>>) -> bool,
    ) -> u64 {
        let (persistent, cursor) = (hash.non_expiring_count(), cursor.min(TTL_BIT));
        let from = |order| hash.items.rank((order, &[]));
        let [mut one, mut other] = [from(cursor)..persistent, from(cursor + TTL_BIT)..hash.len()]
            .map(|ranks| hash.items.items(ranks).peekable());
        let mut last = None;
        loop {
            let bound = other.peek().map_or(TTL_BIT, |item| item.order - TTL_BIT);
            let Some(item) = one.next_if(|item| item.order <= bound).or_else(|| other.next())
            else {
                return 0;
            };
            let (position, (field, deadline)) =
                (item.order % TTL_BIT, deadlines::split_deadline(item));
            if last.is_some_and(|last| last != position) {
                return position;
            }
            last = visit(self.is_unexpired(deadline).then_some(charge_element_read(field)))
                .then_some(position);
        }
    }

    const fn is_unexpired(&self, deadline: u64) -> bool {
        deadline == 0 || deadline > self.now_ms
    }
}
