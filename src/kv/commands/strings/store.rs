//! Stores a string together with its TTL.

use crate::calls::Keyspace;

/// Sets a key with `expiry`, or removes it if that has passed. Without `expiry`, the old TTL is kept only if `keeps`.
#[inline]
pub(super) fn store_string(
    space: &mut Keyspace<'_>,
    key: &[u8],
    value: &[u8],
    expiry: Option<u64>,
    keeps: bool,
) {
    match expiry {
        Some(expiry) if expiry <= space.slot_ms() => {
            space.remove(key);
            space.remove_watch_mark(key);
        }
        Some(expiry) => space.put(key, value, expiry),
        None if keeps => space.put_keeping_ttl(key, value),
        None => space.put(key, value, 0),
    }
}
