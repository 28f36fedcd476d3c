//! The sources of scripts that a group keeps, so that calls need only name them (`schema/scripts.md`).
//!
//! They belong to the group and not to a slot, so they never move. They are a cache: a call that misses one is put off,
//! and its client sends it again with the source. They are bounded by themselves and count towards no allowance, because
//! a script that frees memory must run when there is none.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use sunstar_base::sources::Name;
use sunstar_store::encoding::content_hash;

/// The most bytes of all sources of a group, each counted with `OVERHEAD`.
const BYTES_MAX: usize = 4 << 20;
const OVERHEAD: usize = 256;

/// The length of the longest source that is kept.
const SOURCE_MAX: usize = 2 << 20;

const SEED: u64 = 0x31c7_a95e_40d8_6b2f;

/// Sources by their names.
#[derive(Default)]
pub(crate) struct Sources {
    by_name: BTreeMap<Name, Rc<[u8]>>,
    /// The names of `by_name`, oldest first.
    order: VecDeque<Name>,
    bytes: usize,
    /// The sum of the hashes of the sources.
    hash: u64,
}

impl Sources {
    pub(crate) fn get(&self, name: &Name) -> Option<Rc<[u8]>> {
        self.by_name.get(name).cloned()
    }

    /// Keeps a source under its [name](name_of), in place of the oldest if there is no room.
    pub(crate) fn insert(&mut self, name: Name, source: Rc<[u8]>) {
        if source.len() > SOURCE_MAX || self.by_name.contains_key(&name) {
            return;
        }
        self.bytes += source.len() + OVERHEAD;
        self.hash = self.hash.wrapping_add(hash_of(&source));
        self.by_name.insert(name, source);
        self.order.push_back(name);
        while self.bytes > BYTES_MAX {
            let oldest = self.order.pop_front().and_then(|name| self.by_name.remove(&name));
            let oldest = oldest.expect("the bytes are those of some sources");
            self.bytes -= oldest.len() + OVERHEAD;
            self.hash = self.hash.wrapping_sub(hash_of(&oldest));
        }
    }

    /// All sources, oldest first.
    pub(crate) fn share(&self) -> VecDeque<Rc<[u8]>> {
        self.order.iter().map(|name| self.by_name[name].clone()).collect()
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn recomputed_hash(&self) -> u64 {
        self.by_name.values().map(|source| hash_of(source)).fold(0, u64::wrapping_add)
    }
}

pub(crate) fn name_of(source: &[u8]) -> Name {
    sunstar_meter::pace(source.len() as u64 / 4);
    sunstar_lua::name_of(source)
}

pub(crate) fn hash_of(source: &[u8]) -> u64 {
    content_hash::of_bytes(SEED, source)
}
