//! The compiled chunks of one Lua state, found by their sources.

use std::rc::Rc;

use sunstar_base::collections::Map;

use crate::Source;
use crate::binding::{Heap, Root, Value};

/// The total source size, plus `ENTRY_OVERHEAD_BYTES` per source, above which a map of compiled chunks is cleared.
const CACHE_BYTES_MAX: usize = 4 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;

#[derive(Clone, Copy)]
pub(crate) enum ChunkKind {
    Script,
    Library,
}

/// A compiled chunk and its shared source, which is held so that its address is not reused.
type PinnedChunk = (Root, Rc<[u8]>);

/// A cache of compiled chunks. A hit or miss affects neither results nor metering.
pub(crate) struct ChunkCache {
    /// The compiled chunks by source text, with one map per `ChunkKind`.
    by_source_text: [Map<Box<[u8]>, Root>; 2],
    text_bytes: usize,
    /// Compiled chunks by the address of a shared source, so that a call need not read it. Holding the source keeps the
    /// address from being reused. SHA-1 is not a safe key: two sources can collide, and replicas have different caches.
    by_address: [Map<usize, PinnedChunk>; 2],
    by_address_bytes: usize,
    /// The last permanently rooted Lua value. Cached chunks are rooted after it.
    last_permanent_root: Root,
}

impl ChunkCache {
    pub(crate) fn new(heap: Heap) -> Self {
        let (by_source_text, by_address) = Default::default();
        let last_permanent_root = heap.last_root();
        Self { by_source_text, text_bytes: 0, by_address, by_address_bytes: 0, last_permanent_root }
    }

    pub(crate) fn find(&mut self, source: Source, kind: ChunkKind) -> Option<Root> {
        let Source::Shared(text) = source else {
            return self.by_source_text[kind as usize].get(source.bytes()).copied();
        };
        let address = text.as_ptr().addr();
        if let Some(&(chunk, _)) = self.by_address[kind as usize].get(&address) {
            return Some(chunk);
        }
        let chunk = *self.by_source_text[kind as usize].get(&**text)?;
        if self.by_address_bytes > CACHE_BYTES_MAX {
            (self.by_address, self.by_address_bytes) = Default::default();
        }
        self.by_address_bytes += text.len() + ENTRY_OVERHEAD_BYTES;
        self.by_address[kind as usize].insert(address, (chunk, text.clone()));
        Some(chunk)
    }

    /// Caches a compiled chunk. Must not be called during a run, which roots temporary values of its own.
    pub(crate) fn insert<'v>(
        &mut self,
        heap: Heap<'v>,
        source: &[u8],
        kind: ChunkKind,
        chunk: Value<'v>,
    ) -> Root {
        if self.text_bytes > CACHE_BYTES_MAX {
            heap.unroot_after(self.last_permanent_root);
            *self = Self::new(heap);
        }
        let chunk = heap.root(chunk);
        self.text_bytes += source.len() + ENTRY_OVERHEAD_BYTES;
        self.by_source_text[kind as usize].insert(source.into(), chunk);
        chunk
    }
}
