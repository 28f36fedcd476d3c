//! Sets a string together with its lifetime.

use crate::calls::keyspace::Keyspace;

/// Sets a key until `expiry`. Without one, the key `keeps` the expiry that it has, or gets none.
#[inline]
pub(super) fn store(
    space: &mut Keyspace<'_>,
    (key, value): (&[u8], &[u8]),
    expiry: Option<u64>,
    keeps: bool,
) {
    match expiry {
        Some(expiry) => put_until(space, (key, value), expiry),
        None if keeps => space.put_keeping(key, value),
        None => space.put(key, value, 0),
    }
}

/// Sets a key with an expiry, or removes it if that has passed.
pub(super) fn put_until(space: &mut Keyspace<'_>, (key, value): (&[u8], &[u8]), expiry: u64) {
    if expiry <= space.now_ms() {
        space.remove(key);
        space.unmark(key);
    } else {
        space.put(key, value, expiry);
    }
}
