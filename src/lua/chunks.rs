//! The compiled chunks of one Lua state, found by their sources.

use std::rc::Rc;

use sunstar_base::collections::Map;

use crate::Source;
use crate::binding::{GcRootIndex, Heap, Value};

/// The total source size, plus `ENTRY_OVERHEAD_BYTES` per source, above which a map of compiled chunks is cleared.
const CACHE_BYTES_MAX: usize = 4 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;

#[derive(Clone, Copy)]
pub(crate) enum ChunkKind {
    Script,
    Library,
}

/// A compiled chunk and its shared source, which is held so that its address is not reused.
type CompiledChunkWithSource = (GcRootIndex, Rc<[u8]>);

/// A cache of compiled chunks. A hit or miss affects neither results nor metering.
pub(crate) struct ChunkCache {
    /// The compiled chunks by source text, with one map per `ChunkKind`.
    by_source_text: [Map<Box<[u8]>, GcRootIndex>; 2],
    text_bytes: usize,
    /// Compiled scripts, keyed by the memory address of their source, so a lookup need not read the text. Each entry
    /// holds its source, so the address is not reused. With SHA-1 keys, a collision could make replicas diverge, as
    /// their caches differ.
    by_source_pointer: [Map<usize, CompiledChunkWithSource>; 2],
    pointer_cache_bytes: usize,
    /// The last permanently rooted Lua value. Cached chunks are rooted after it.
    last_permanent_gc_root: GcRootIndex,
}

impl ChunkCache {
    pub(crate) fn new(heap: Heap) -> Self {
        Self {
            by_source_text: Default::default(),
            text_bytes: 0,
            by_source_pointer: Default::default(),
            pointer_cache_bytes: 0,
            last_permanent_gc_root: heap.last_gc_root(),
        }
    }

    pub(crate) fn find(&mut self, source: Source, kind: ChunkKind) -> Option<GcRootIndex> {
        let Source::RefCounted(text) = source else {
            return self.by_source_text[kind as usize].get(source.bytes()).copied();
        };
        let address = text.as_ptr().addr();
        if let Some(&(chunk, _)) = self.by_source_pointer[kind as usize].get(&address) {
            return Some(chunk);
        }
        let chunk = *self.by_source_text[kind as usize].get(&**text)?;
        if self.pointer_cache_bytes > CACHE_BYTES_MAX {
            (self.by_source_pointer, self.pointer_cache_bytes) = Default::default();
        }
        self.pointer_cache_bytes += text.len() + ENTRY_OVERHEAD_BYTES;
        self.by_source_pointer[kind as usize].insert(address, (chunk, text.clone()));
        Some(chunk)
    }

    /// Caches a compiled chunk. Must not be called during a run, which roots temporary values of its own.
    pub(crate) fn insert<'v>(
        &mut self,
        heap: Heap<'v>,
        source: &[u8],
        kind: ChunkKind,
        chunk: Value<'v>,
    ) -> GcRootIndex {
        if self.text_bytes > CACHE_BYTES_MAX {
            heap.release_gc_roots_after(self.last_permanent_gc_root);
            *self = Self::new(heap);
        }
        let chunk = heap.add_gc_root(chunk);
        self.text_bytes += source.len() + ENTRY_OVERHEAD_BYTES;
        self.by_source_text[kind as usize].insert(source.into(), chunk);
        chunk
    }
}
