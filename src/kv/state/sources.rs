//! The sources of scripts that a group keeps, so that calls need only name them (`schema/scripts.md`).
//!
//! They belong to the group and not to a slot, so they never move. They are a cache: a call that misses one is
//! deferred, and its client sends it again with the source. They have their own size limit and do not count towards an
//! entry's memory limit, because a script that frees memory must run when there is none.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use sunstar_base::sources::Name;
use sunstar_store::encoding::content_hash;

/// The limit on the total size of a group's cached script sources, counting `ENTRY_OVERHEAD_BYTES` for each.
const CACHE_BYTES_MAX: usize = 4 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 256;

const SCRIPT_SOURCE_BYTES_MAX: usize = 2 << 20;

const HASH_SEED: u64 = 0x31c7_a95e_40d8_6b2f;

/// A bounded cache of script sources, keyed by SHA-1.
#[derive(Default)]
pub(crate) struct ScriptSources {
    by_sha1: BTreeMap<Name, Rc<[u8]>>,
    /// The SHA-1 digests of the cached scripts, oldest first.
    insertion_order: VecDeque<Name>,
    bytes: usize,
    /// The sum of the hashes of the sources.
    hash: u64,
}

impl ScriptSources {
    pub(crate) fn get(&self, name: &Name) -> Option<Rc<[u8]>> {
        self.by_sha1.get(name).cloned()
    }

    /// Caches a source under its [name](script_sha1), evicting the oldest sources if the cache is full.
    pub(crate) fn insert(&mut self, name: Name, source: Rc<[u8]>) {
        if source.len() > SCRIPT_SOURCE_BYTES_MAX || self.by_sha1.contains_key(&name) {
            return;
        }
        self.bytes += source.len() + ENTRY_OVERHEAD_BYTES;
        self.hash = self.hash.wrapping_add(hash_script_source(&source));
        self.by_sha1.insert(name, source);
        self.insertion_order.push_back(name);
        while self.bytes > CACHE_BYTES_MAX {
            let oldest =
                self.insertion_order.pop_front().and_then(|name| self.by_sha1.remove(&name));
            let oldest = oldest.expect("the bytes are those of some sources");
            self.bytes -= oldest.len() + ENTRY_OVERHEAD_BYTES;
            self.hash = self.hash.wrapping_sub(hash_script_source(&oldest));
        }
    }

    pub(crate) fn all_oldest_first(&self) -> VecDeque<Rc<[u8]>> {
        self.insertion_order.iter().map(|name| self.by_sha1[name].clone()).collect()
    }

    pub(crate) const fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn recomputed_hash(&self) -> u64 {
        self.by_sha1.values().map(|source| hash_script_source(source)).fold(0, u64::wrapping_add)
    }
}

pub(crate) fn script_sha1(source: &[u8]) -> Name {
    sunstar_meter::tick(source.len() as u64 / 4);
    sunstar_lua::sha1_hex_array(source)
}

pub(crate) fn hash_script_source(source: &[u8]) -> u64 {
    content_hash::of_bytes(HASH_SEED, source)
}
