//! Finds the keys that a pipeline may push to, waking a blocked client, and then uses again.

use sunstar_commands::{Command, Flags, Id};
use sunstar_kv::KeyLock;

#[inline]
pub(super) fn may_wake_waiter(command: &Command) -> bool {
    match command.id {
        Id::Bitmap(_) | Id::Hash(_) | Id::HyperLogLog(_) | Id::Set(_) | Id::String(_) => false,
        Id::MOVE | Id::RENAME | Id::RENAMENX => true,
        id => command.has(Flags::DENYOOM) || !id.is_keyed(),
    }
}

/// Returns the keys of `wakeups` that occur more than once in `all`. All locks in `all` must be exclusive.
pub(super) fn repeated_wakeup_keys(all: &mut [KeyLock], mut wakeups: Vec<KeyLock>) -> Vec<KeyLock> {
    if !wakeups.is_empty() {
        all.sort_unstable();
    }
    wakeups.retain(|&key| {
        let (before, rest) = all.split_at(all.partition_point(|&it| it < key));
        key.conflict_with(before).or_else(|| key.conflict_with(&rest[1..])).is_some()
    });
    KeyLock::normalize(&mut wakeups);
    wakeups
}
