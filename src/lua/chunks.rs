//! The compiled chunks of one Lua state, found by their sources.

use std::rc::Rc;

use sunstar_base::collections::Map;

use crate::Source;
use crate::binding::{Heap, Kept, Value};

/// Each index is emptied when its sources, each counted with the overhead, exceed this size.
const BYTES_MAX: usize = 4 << 20;
const OVERHEAD: usize = 1 << 10;

/// What a source is compiled as.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Script,
    Library,
}

/// A chunk, and the shared source by whose address it is found.
type Pinned = (Kept, Rc<[u8]>);

/// A cache: whether it has a chunk changes no result and no charge.
pub(crate) struct Chunks {
    /// By kind.
    by_text: [Map<Box<[u8]>, Kept>; 2],
    text_bytes: usize,
    /// Compiled chunks by the address of a shared source, so that a call need not read it. Holding the source keeps the
    /// address from being reused. A SHA-1 would not do: two sources can have the same, and replicas have different pasts.
    by_address: [Map<usize, Pinned>; 2],
    address_bytes: usize,
    /// The state keeps the chunks after this value.
    last_permanent: Kept,
}

impl Chunks {
    pub(crate) fn new(heap: Heap) -> Self {
        let (by_text, by_address) = Default::default();
        Self {
            by_text,
            text_bytes: 0,
            by_address,
            address_bytes: 0,
            last_permanent: heap.last_kept(),
        }
    }

    pub(crate) fn find(&mut self, source: Source, kind: Kind) -> Option<Kept> {
        let Source::Shared(text) = source else {
            return self.by_text[kind as usize].get(source.bytes()).copied();
        };
        let address = text.as_ptr().addr();
        if let Some(&(chunk, _)) = self.by_address[kind as usize].get(&address) {
            return Some(chunk);
        }
        let chunk = *self.by_text[kind as usize].get(&**text)?;
        if self.address_bytes > BYTES_MAX {
            (self.by_address, self.address_bytes) = Default::default();
        }
        self.address_bytes += text.len() + OVERHEAD;
        self.by_address[kind as usize].insert(address, (chunk, text.clone()));
        Some(chunk)
    }

    /// Not during a run, which keeps values of its own.
    pub(crate) fn insert<'v>(
        &mut self,
        heap: Heap<'v>,
        source: &[u8],
        kind: Kind,
        chunk: Value<'v>,
    ) -> Kept {
        if self.text_bytes > BYTES_MAX {
            heap.forget_after(self.last_permanent);
            *self = Self::new(heap);
        }
        let chunk = heap.keep(chunk);
        self.text_bytes += source.len() + OVERHEAD;
        self.by_text[kind as usize].insert(source.into(), chunk);
        chunk
    }
}
