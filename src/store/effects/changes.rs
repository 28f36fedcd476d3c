//! Which keys change, for whoever tells clients that keep copies of their values.
//!
//! No part of the state: it is the same on a replica that notes changes and on one that does not.

use sunstar_base::{Change, GroupId, Index};

/// Bytes of keys that are noted one by one, each with an overhead: past it any key may have changed.
const BYTES_MAX: usize = 4 << 20;

/// What a noted key costs besides its bytes, about.
const KEY_OVERHEAD: usize = 64;

/// What has changed since it was last taken.
#[derive(Debug, Default)]
pub struct Changes {
    /// In their order. One that says that any key may have changed is alone.
    noted: Vec<Change>,
    /// That of the keys.
    bytes: usize,
}

impl Changes {
    /// The position of the next change, for [`Self::made_by`].
    #[inline]
    pub const fn position(&self) -> usize {
        self.noted.len()
    }

    /// What is there under a key is another.
    pub(crate) fn add_key(&mut self, key: &[u8]) {
        if self.noted.first() == Some(&Change::Any) {
            return;
        }
        self.bytes += key.len() + KEY_OVERHEAD;
        if self.bytes > BYTES_MAX {
            return self.add_any();
        }
        self.noted.push(Change::Key { key: key.to_vec(), by: None });
    }

    /// Any key may have changed.
    pub fn add_any(&mut self) {
        self.noted.clear();
        self.noted.push(Change::Any);
    }

    /// The command of this place did what was noted from the position `from` on.
    pub fn made_by(&mut self, place: (GroupId, Index, u32), from: usize) {
        for change in self.noted.iter_mut().skip(from) {
            if let Change::Key { by, .. } = change {
                *by = Some(place);
            }
        }
    }

    /// What was noted from the position `length` on has not happened. That any key may have changed stays said.
    pub(crate) fn truncate(&mut self, length: usize) {
        if self.noted.first() != Some(&Change::Any) {
            self.noted.truncate(length);
        }
    }

    /// What was noted since the last time, in order.
    pub fn take(&mut self) -> Vec<Change> {
        self.bytes = 0;
        std::mem::take(&mut self.noted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_keys_are_named_and_very_many_are_not() {
        let mut changes = Changes::default();
        changes.add_key(b"a");
        changes.add_key(b"b");
        let by = Some((GroupId(1), Index(2), 3));
        changes.made_by((GroupId(1), Index(2), 3), 1);
        let key = |key: &[u8], by| Change::Key { key: key.to_vec(), by };
        assert_eq!(changes.take(), [key(b"a", None), key(b"b", by)]);
        let many = BYTES_MAX / KEY_OVERHEAD;
        (0..many).for_each(|_| changes.add_key(b"many"));
        assert_eq!(changes.take(), [Change::Any]);
        changes.add_key(b"a");
        assert_eq!(changes.take(), [key(b"a", None)]);
    }
}
