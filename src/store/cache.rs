//! Asks the processor to bring memory into its cache. Unlike a load, a prefetch does not wait for the bytes.

use std::ptr;

pub(crate) const CACHE_LINE_BYTES: usize = 64;

/// The counts that precede the content of an `Rc`.
const RC_COUNTS_BYTES: usize = 2 * size_of::<usize>();

/// Prefetches the first and the last cache line of `value`, which is all of a small one.
#[inline]
pub(crate) fn prefetch<T: ?Sized>(value: &T) {
    prefetch_at(value, 0);
    prefetch_at(value, size_of_val(value).saturating_sub(1));
}

/// Prefetches all cache lines of `value` within its first `bytes_max` bytes.
#[inline]
pub(crate) fn prefetch_up_to<T: ?Sized>(value: &T, bytes_max: usize) {
    let bytes = size_of_val(value).min(bytes_max);
    (0..bytes).step_by(CACHE_LINE_BYTES).for_each(|offset| prefetch_at(value, offset));
    prefetch_at(value, bytes.saturating_sub(1));
}

/// Prefetches the reference count of the `Rc` that holds `content`, which a write checks.
#[inline]
pub(crate) fn prefetch_count<T>(content: &T) {
    prefetch_at(content, RC_COUNTS_BYTES.wrapping_neg());
}

/// Prefetches the cache line `offset` bytes behind the start of `value`, wherever that ends.
#[inline]
pub(crate) fn prefetch_at<T: ?Sized>(value: &T, offset: usize) {
    const NEAREST_CACHE: i32 = 0;
    let address = ptr::from_ref(value).cast::<u8>().wrapping_add(offset);
    branches::prefetch_read_data::<u8, NEAREST_CACHE>(address);
}
