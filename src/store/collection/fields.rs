//! A hash whose fields expire, as commands see it.
//!
//! Millions of fields may fall due at once, and each entry of the log removes only some. So a field is hidden from its
//! deadline on, and no operation takes time for the hidden ones, apart from a scan.

use super::deadlines::{self, DEADLINE_MAX, TIMED};
use super::element::{Element, Kind};
use super::large::{Large, key_of};
use super::timed::{Field, Fields};
use super::value::{Collection, Storage, charged};
use crate::tree::Item;

impl Collection<'_> {
    /// Whether it is a hash in which some field has a deadline.
    #[inline]
    pub fn has_deadlines(&self) -> bool {
        self.timed().is_some()
    }

    #[inline]
    pub(crate) fn timed(&self) -> Option<&Large> {
        match &self.storage {
            Storage::Large(large) if large.has_deadlines() => Some(large),
            _ => None,
        }
    }

    /// Hides the fields whose deadline is not above `now_ms`.
    #[must_use]
    pub(crate) fn at_time(mut self, now_ms: u64) -> Self {
        self.now_ms = now_ms;
        self
    }

    /// How many fields are hidden.
    #[cold]
    pub(super) fn hidden(&self) -> usize {
        self.timed().map_or(0, |hash| hash.count_due(self.now_ms))
    }

    /// A field of a hash.
    pub fn field(&self, name: &[u8]) -> Option<Field<'_>> {
        let Some(hash) = self.timed() else {
            return self.get(name).map(|value| Field { value, deadline: 0 });
        };
        self.charge_lookup(name);
        hash.field(name).filter(|field| self.shows(field.deadline))
    }

    /// All fields of a hash, each with its deadline or 0.
    pub(super) fn fields(&self) -> Option<impl Iterator<Item = (Element<'_>, u64)>> {
        let fields = Fields::new(self.timed()?, self.now_ms, 0..self.len());
        Some(fields.map(|(field, deadline)| (charged(field), deadline)))
    }

    /// Sets a field until `deadline`, or for good if that is 0. Returns whether it is new.
    pub fn put_until(&mut self, name: &[u8], value: &[u8], deadline: u64) -> bool {
        if deadline == 0 && !self.has_deadlines() {
            return self.put(name, value);
        }
        let (is_new, lasting) = (self.field(name).is_none(), key_of(Kind::Hash, name).0);
        self.is_changed = true;
        let hash = self.enlarge();
        if deadline == 0 {
            hash.remove((lasting | TIMED, name));
            hash.put(Item { order: lasting, name, value });
        } else {
            hash.remove((lasting, name));
            let value = &deadlines::join(value, deadline);
            hash.put(Item { order: lasting | TIMED, name, value });
        }
        is_new
    }

    /// Sets a field, and leaves its deadline as it is.
    #[inline]
    pub fn put_keeping(&mut self, name: &[u8], value: &[u8]) -> bool {
        if !self.has_deadlines() {
            return self.put(name, value);
        }
        let deadline = self.field(name).map_or(0, |field| field.deadline);
        self.put_until(name, value, deadline)
    }

    /// Gives a field that is there another deadline; 0: it stays.
    pub fn set_deadline(&mut self, name: &[u8], deadline: u64) {
        let Some(field) = self.field(name) else { return };
        let mut value = Vec::with_capacity(field.value.len());
        sunstar_meter::extend(&mut value, field.value);
        self.put_until(name, &value, deadline);
    }

    /// A copy whose deadlines are later by so many milliseconds.
    #[must_use]
    pub fn postponed(&self, by_ms: i64) -> Collection<'static> {
        let Some(fields) = self.fields().filter(|_| by_ms != 0) else {
            return self.clone().into_owned();
        };
        let mut copy = Collection::new(Kind::Hash);
        for (Element { name, value }, deadline) in fields {
            let later = deadline.saturating_add_signed(by_ms).clamp(1, DEADLINE_MAX);
            copy.put_until(name, value, if deadline == 0 { 0 } else { later });
        }
        copy
    }

    /// Removes a field; returns whether it was there.
    pub(super) fn remove_field(&mut self, name: &[u8]) -> bool {
        let Some(Field { deadline, .. }) = self.field(name) else { return false };
        let order = key_of(Kind::Hash, name).0 | if deadline == 0 { 0 } else { TIMED };
        self.is_changed = true;
        self.enlarge().remove((order, name))
    }

    /// Frees up to `count_max` hidden fields, and returns how many.
    pub(crate) fn remove_hidden(&mut self, count_max: usize) -> usize {
        let count = self.hidden().min(count_max);
        self.is_changed |= count > 0;
        let hash = self.enlarge();
        (0..count).for_each(|_| hash.remove_at(hash.rank_by_deadline(0)));
        count
    }

    /// [`Self::scan`]. A field keeps its cursor when it gains or loses a deadline, so both kinds are walked side by side.
    pub(super) fn scan_fields<'s>(
        &self,
        hash: &'s Large,
        cursor: u64,
        mut visit: impl FnMut(Option<Element<'s>>) -> bool,
    ) -> u64 {
        let (lasting, cursor) = (hash.lasting_len(), cursor.min(TIMED));
        let from = |order| hash.items.rank((order, &[]));
        let [mut one, mut other] = [from(cursor)..lasting, from(cursor + TIMED)..hash.len()]
            .map(|ranks| hash.items.items(ranks).peekable());
        let mut last = None;
        loop {
            let bound = other.peek().map_or(TIMED, |item| item.order - TIMED);
            let Some(item) = one.next_if(|item| item.order <= bound).or_else(|| other.next())
            else {
                return 0;
            };
            let (place, (field, deadline)) = (item.order % TIMED, deadlines::split(item));
            if last.is_some_and(|last| last != place) {
                return place;
            }
            last = visit(self.shows(deadline).then_some(charged(field))).then_some(place);
        }
    }

    const fn shows(&self, deadline: u64) -> bool {
        deadline == 0 || deadline > self.now_ms
    }
}
