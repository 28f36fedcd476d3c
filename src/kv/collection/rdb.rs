//! Collections as Redis' serialization has them.

use sunstar_rdb::{self as rdb, Type};

use super::{Collection, Kind};

impl Collection<'_> {
    pub(crate) fn to_rdb(&self) -> rdb::Collection {
        let mut out = rdb::Collection::new(match self.kind {
            Kind::List => Type::List,
            Kind::Set => Type::Set,
            Kind::SortedSet => Type::SortedSet,
            Kind::Hash => Type::Hash,
        });
        for element in self.iter() {
            match self.kind {
                Kind::SortedSet => out.push(element.name, &element.score().to_le_bytes()),
                _ => out.push(element.name, element.value),
            }
        }
        out
    }

    /// `None` if it is empty or repeats a name.
    pub(crate) fn from_rdb(source: &rdb::Collection) -> Option<Self> {
        let mut own = Self::new(match source.kind() {
            Type::List => Kind::List,
            Type::Set => Kind::Set,
            Type::SortedSet => Kind::SortedSet,
            Type::Hash => Kind::Hash,
        });
        for [name, value] in source.elements() {
            match own.kind {
                Kind::List => own.insert(own.len(), value),
                Kind::SortedSet => own.set_score(name, rdb::Collection::score(value)),
                Kind::Set | Kind::Hash => _ = own.put(name, value),
            }
        }
        (!own.is_empty() && own.len() == source.elements().len()).then_some(own)
    }
}
