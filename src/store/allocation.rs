//! How the server's allocator rounds sizes. Counts of memory follow it, so it belongs to the cluster version.

/// A count steps by so much at most when a value grows by one byte.
pub const STEP_MAX: u64 = 64 << 10;

/// The block that holds so many bytes, more than one: allocators have four sizes between two powers of two.
#[inline]
pub(crate) fn allocated(bytes: u64) -> u64 {
    let last = bytes - 1;
    let step = (1 << last.ilog2() >> 2).clamp(16, STEP_MAX);
    (last | (step - 1)) + 1
}
