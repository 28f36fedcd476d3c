//! Sets a string together with its lifetime.

use crate::calls::keyspace::Keyspace;

/// Sets a key until `expiry`, or removes it if that has passed. Without one, the key `keeps` the expiry that it has, or gets none.
#[inline]
pub(super) fn store(
    space: &mut Keyspace<'_>,
    key: &[u8],
    value: &[u8],
    expiry: Option<u64>,
    keeps: bool,
) {
    match expiry {
        Some(expiry) if expiry <= space.now_ms() => {
            space.remove(key);
            space.unmark(key);
        }
        Some(expiry) => space.put(key, value, expiry),
        None if keeps => space.put_keeping(key, value),
        None => space.put(key, value, 0),
    }
}
