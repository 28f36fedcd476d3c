//! Sets a string together with its lifetime.

use crate::calls::keyspace::Keyspace;

/// Sets a key until `expiry`. Without one, it `keeps` the expiry that it has, or stays for good.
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

/// Sets a key that may be gone at once.
pub(super) fn put_until(space: &mut Keyspace<'_>, (key, value): (&[u8], &[u8]), expiry: u64) {
    if expiry <= space.now_ms() {
        space.remove(key);
        space.unmark(key);
    } else {
        space.put(key, value, expiry);
    }
}
