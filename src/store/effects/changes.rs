//! Tracks changed keys for client-side cache invalidation.
//!
//! Tracking does not affect the replicated state.

use sunstar_base::{Change, GroupId, Index};

/// The memory limit for tracked keys, including overhead. Beyond it, all keys are reported as changed.
const TRACKED_BYTES_MAX: usize = 4 << 20;

/// The approximate memory overhead of a tracked key, in bytes.
const KEY_OVERHEAD: usize = 64;

/// The keys that have changed since the last call of `take`.
#[derive(Debug, Default)]
pub struct KeyChangeLog {
    /// The changes, in order. `Change::Any`, if present, is the only element.
    entries: Vec<Change>,
    /// The memory used by the tracked keys, including overhead.
    bytes: usize,
}

impl KeyChangeLog {
    /// Returns the position of the next change, for [`Self::attribute_to_command`].
    #[inline]
    pub const fn position(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn add_key(&mut self, key: &[u8]) {
        if self.entries.first() == Some(&Change::Any) {
            return;
        }
        self.bytes += key.len() + KEY_OVERHEAD;
        if self.bytes > TRACKED_BYTES_MAX {
            return self.invalidate_all();
        }
        self.entries.push(Change::Key { key: key.to_vec(), by: None });
    }

    /// Records that any key may have changed.
    pub fn invalidate_all(&mut self) {
        self.entries.clear();
        self.entries.push(Change::Any);
    }

    /// Attributes the changes from position `from` on to the command at log position `position`.
    pub fn attribute_to_command(&mut self, position: (GroupId, Index, u32), from: usize) {
        for change in self.entries.iter_mut().skip(from) {
            if let Change::Key { by, .. } = change {
                *by = Some(position);
            }
        }
    }

    /// Discards the changes from position `length` on, after a rollback. `Change::Any` is kept.
    pub(crate) fn truncate(&mut self, length: usize) {
        if self.entries.first() != Some(&Change::Any) {
            self.entries.truncate(length);
        }
    }

    /// Removes and returns the recorded changes, in order.
    pub fn take(&mut self) -> Vec<Change> {
        self.bytes = 0;
        std::mem::take(&mut self.entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_changed_keys_collapse_into_any() {
        let mut changes = KeyChangeLog::default();
        changes.add_key(b"a");
        changes.add_key(b"b");
        let by = Some((GroupId(1), Index(2), 3));
        changes.attribute_to_command((GroupId(1), Index(2), 3), 1);
        let key = |key: &[u8], by| Change::Key { key: key.to_vec(), by };
        assert_eq!(changes.take(), [key(b"a", None), key(b"b", by)]);
        let count = TRACKED_BYTES_MAX / KEY_OVERHEAD;
        (0..count).for_each(|_| changes.add_key(b"many"));
        assert_eq!(changes.take(), [Change::Any]);
        changes.add_key(b"a");
        assert_eq!(changes.take(), [key(b"a", None)]);
    }
}
