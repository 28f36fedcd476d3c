//! Converts collections to and from Redis' RDB representation.

use sunstar_base::ReplayRules;
use sunstar_base::call::arguments_of;
use sunstar_rdb as rdb;
use sunstar_rdb::{StreamId, Type};

use super::element::Kind;
use super::stream::StreamHeader;
use super::value::Collection;
use crate::allocation::MemoryCost;

impl Kind {
    pub(super) const fn to_rdb(self) -> Type {
        match self {
            Self::List => Type::List,
            Self::Set => Type::Set,
            Self::SortedSet => Type::SortedSet,
            Self::Hash => Type::Hash,
            Self::Stream => Type::Stream,
        }
    }
}

impl Collection<'_> {
    /// Converts the collection to its RDB representation. Field deadlines stay relative to the slot's clock.
    pub fn to_rdb(&self) -> rdb::Collection {
        let mut out = self.elements_to_rdb();
        if self.kind == Kind::Stream {
            out.set_stream_state(self.stream_state());
        }
        out
    }

    /// Converts only the elements to their RDB representation, without a stream's counters and groups.
    pub fn elements_to_rdb(&self) -> rdb::Collection {
        let mut out = rdb::Collection::new(self.kind.to_rdb());
        if let Some(fields) = self.fields() {
            for (field, deadline) in fields {
                out.push_field_with_expiry(field.name, field.value, deadline);
            }
            return out;
        }
        if self.kind == Kind::Stream {
            out.push(&StreamId::ZERO.to_bytes(), &self.stream_header().last_id.to_bytes());
            for entry in self.entries_in(self.entry_ranks(), false) {
                out.push(&entry.id.to_bytes(), &entry.fields.to_unpacked());
            }
            return out;
        }
        for element in self.iter() {
            match self.kind {
                Kind::SortedSet => out.push(element.name, &element.score().to_le_bytes()),
                _ => out.push(element.name, element.value),
            }
        }
        out
    }

    /// Converts from RDB. `check` is told how much memory that takes as it grows. Returns `None` if `source` is empty or repeats a name.
    ///
    /// # Errors
    /// The first error of `check`.
    pub fn from_rdb<E>(
        source: &rdb::Collection,
        rules: ReplayRules,
        check: impl Fn(MemoryCost) -> Result<(), E>,
    ) -> Result<Option<Self>, E> {
        let kind = match source.kind() {
            Type::List => Kind::List,
            Type::Set => Kind::Set,
            Type::SortedSet => Kind::SortedSet,
            Type::Hash => Kind::Hash,
            Type::Stream => Kind::Stream,
        };
        // Sorting takes more memory than adding one element after the other, so that remains for a full node.
        let sorting = MemoryCost::same_in_all_versions(Self::bulk_load_bytes(kind, source) as u64);
        if rules.restores_in_one_piece()
            && kind != Kind::Stream
            && !source.has_field_ttls()
            && check(sorting).is_ok()
        {
            let built = Self::from_elements(kind, source).filter(|it| !it.is_empty());
            return built.map(|it| check(it.memory_cost()).map(|()| it)).transpose();
        }
        let (mut own, check) = (Self::new(kind), |it: &Self| check(it.memory_cost()));
        for ([name, value], deadline) in source.elements().zip(source.field_expiries()) {
            match own.kind {
                Kind::List => own.insert(own.len(), value),
                Kind::SortedSet => own.set_score(name, rdb::Collection::score(value)),
                Kind::Stream if own.is_empty() => {
                    let last_id = StreamId::from_bytes(value);
                    own.set_stream_header(StreamHeader { last_id, ..StreamHeader::default() });
                }
                Kind::Hash => _ = own.put_with_deadline(name, value, deadline),
                Kind::Stream => {
                    let strings = arguments_of(value).unwrap_or_default();
                    own.add_entry(StreamId::from_bytes(name), &strings, rules);
                }
                Kind::Set => _ = own.put(name, value),
            }
            check(&own)?;
        }
        let len = if own.kind == Kind::Stream { own.end_of_entries() } else { own.len() };
        if len == 0 || len != source.elements().len() {
            return Ok(None);
        }
        if *source.stream_state() != rdb::StreamState::default() {
            own.restore_stream_state(source.stream_state(), rules, check)?;
        }
        Ok(Some(own))
    }
}
