//! Which clients have read which keys, in bounded memory.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use sunstar_base::ConnectionId;

/// Roughly the bytes that a tracked key costs besides its name; `BYTES_PER_READER` is added for each of its readers.
const KEY_OVERHEAD: usize = 96;

const BYTES_PER_READER: usize = size_of::<ConnectionId>();

/// The clients that have read each key since it last changed.
#[derive(Debug, Default)]
pub(crate) struct KeyReaders {
    pub(super) by_key: BTreeMap<Vec<u8>, Vec<ConnectionId>>,
    bytes: usize,
}

impl KeyReaders {
    pub(super) fn add(&mut self, key: &[u8], reader: ConnectionId) {
        let Some(readers) = self.by_key.get_mut(key) else {
            self.by_key.insert(key.to_vec(), vec![reader]);
            self.bytes += key.len() + KEY_OVERHEAD + BYTES_PER_READER;
            return;
        };
        if let Err(at) = readers.binary_search(&reader) {
            readers.insert(at, reader);
            self.bytes += BYTES_PER_READER;
        }
    }

    pub(super) fn take_readers_of_key(&mut self, key: &[u8]) -> Vec<ConnectionId> {
        let readers = self.by_key.remove(key).unwrap_or_default();
        if !readers.is_empty() {
            self.bytes -= key.len() + KEY_OVERHEAD + readers.len() * BYTES_PER_READER;
        }
        readers
    }

    /// Evicts a key with its readers, if the table exceeds `bytes_max`: the key after `key`, or else the first.
    pub(super) fn evict_excess(
        &mut self,
        key: &[u8],
        bytes_max: usize,
    ) -> Option<(Vec<u8>, Vec<ConnectionId>)> {
        if self.bytes <= bytes_max {
            return None;
        }
        let mut behind = self.by_key.range::<[u8], _>((Excluded(key), Unbounded));
        let (other, _) = behind.next().or_else(|| self.by_key.first_key_value())?;
        let other = other.clone();
        let readers = self.take_readers_of_key(&other);
        Some((other, readers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_bounds_memory_and_returns_the_readers() {
        let mut readers = KeyReaders::default();
        let (one, two) = (ConnectionId(1), ConnectionId(2));
        readers.add(b"b", two);
        readers.add(b"b", one);
        readers.add(b"b", two);
        readers.add(b"a", one);
        let bytes = readers.bytes;
        assert_eq!(readers.evict_excess(b"a", bytes), None);
        assert_eq!(readers.evict_excess(b"a", bytes - 1), Some((b"b".to_vec(), vec![one, two])));
        // No key follows `a`, so the first key is evicted, which is `a` itself.
        assert_eq!(readers.evict_excess(b"a", 0), Some((b"a".to_vec(), vec![one])));
        assert_eq!((readers.bytes, readers.evict_excess(b"a", 0)), (0, None));
    }
}
