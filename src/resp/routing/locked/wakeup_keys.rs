//! Finds the keys that a pipeline uses again after a write, such as `LPUSH`, that may wake a client blocked on them.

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

/// Returns the keys that a pipeline may push to (`wakeups`) and that occur more than once among `all` its keys. All
/// locks in `all` must be exclusive.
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
