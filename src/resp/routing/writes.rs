//! Finds the keys that a pipeline may fill for a blocked client, and then empty again.

use sunstar_commands::Id;
use sunstar_kv::KeyLock;

/// The writes under one lock in one group.
#[derive(Debug, Default)]
pub(super) struct Writes {
    all: Vec<(KeyLock, Id)>,
    may_fill: bool,
}

impl Writes {
    #[inline]
    pub(super) fn add(&mut self, id: Id, keys: &[KeyLock]) {
        self.may_fill |= may_fill(id);
        self.all.extend(keys.iter().map(|&key| (key, id)));
    }

    /// An encoded list. To repeat one command, as in pushing many jobs, does not count.
    pub(super) fn recurring(&mut self) -> Vec<u8> {
        let (mut keys, mut bytes) = (Vec::new(), Vec::new());
        if self.may_fill {
            // The lock of a whole slot comes before those of its keys.
            self.all.sort_unstable_by_key(|it| it.0);
            let mut rest = &self.all[..];
            while let Some(&(key, first)) = rest.first() {
                let count = rest.iter().take_while(|it| it.0.is_within(&[key])).count();
                let mut ids = rest.split_off(..count).into_iter().flatten().map(|it| it.1);
                let is_varied = count > 1 && ids.clone().any(|id| id != first || !id.is_keyed());
                keys.extend((is_varied && ids.any(may_fill)).then_some(key));
            }
        }
        KeyLock::normalize(&mut keys);
        KeyLock::write_list(&keys, &mut bytes);
        bytes
    }
}

#[inline]
const fn may_fill(id: Id) -> bool {
    matches!(id, Id::List(_) | Id::SortedSet(_) | Id::Stream(_) | Id::Geo(_))
        || matches!(id, Id::COPY | Id::MOVE | Id::RENAME | Id::RENAMENX | Id::RESTORE | Id::SORT)
        || !id.is_keyed()
}
