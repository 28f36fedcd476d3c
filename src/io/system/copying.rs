//! The program's `memcpy`: the C library's, except for one case in which that is twelve times slower.
//!
//! Before 2.39, glibc copies more than about 2 KiB with `rep movsb`. AMD's Zen 3 and later run that instruction bytewise
//! if the target lies a few bytes further into its page than the source (glibc's bug 30994). That is the usual case here:
//! large blocks begin at a page, and a value is copied behind its key or a short header. Shorter copies use vectors.
#![expect(unsafe_code, reason = "`memcpy` takes raw pointers")]

/// The longest copy that glibc makes with vector instructions on every CPU.
const PIECE_BYTES: usize = 2 << 10;

const PAGE_BYTES: usize = 4 << 10;

/// How far the target may be ahead within its page for the CPU to suspect an overlap.
const ALIASING_BYTES: usize = 32;

/// Makes [`copy_bytes`] the program's `memcpy`. A library must leave that choice to its program, hence a macro.
#[macro_export]
macro_rules! define_memcpy {
    () => {
        // Elsewhere `memmove` may call `memcpy`, or the two come in one object of a static library.
        #[cfg(all(target_arch = "x86_64", target_env = "gnu", not(target_feature = "crt-static")))]
        #[unsafe(no_mangle)]
        unsafe extern "C" fn memcpy(
            target: *mut std::ffi::c_void,
            source: *const std::ffi::c_void,
            count: usize,
        ) -> *mut std::ffi::c_void {
            // SAFETY: the contracts are the same.
            unsafe { $crate::copy_bytes(target.cast(), source.cast(), count).cast() }
        }
    };
}

/// Copies `count` bytes, and returns `target`.
///
/// # Safety
/// As for `memcpy`.
#[doc(hidden)]
#[inline(always)]
#[expect(clippy::inline_always, reason = "a short copy must cost only a comparison more")]
pub unsafe fn copy_bytes(target: *mut u8, source: *const u8, count: usize) -> *mut u8 {
    // SAFETY: the caller's. `memmove` is the same code as glibc's `memcpy`, under a name that is not replaced.
    unsafe {
        if count > PIECE_BYTES {
            return copy_long(target, source, count);
        }
        libc::memmove(target.cast(), source.cast(), count).cast()
    }
}

#[inline(never)]
unsafe fn copy_long(target: *mut u8, source: *const u8, count: usize) -> *mut u8 {
    let lead = target.addr().wrapping_sub(source.addr()) % PAGE_BYTES;
    let step = if (1..ALIASING_BYTES).contains(&lead) { PIECE_BYTES } else { count };
    // No iterator: an unoptimised build may move one with `memcpy`.
    let mut done = 0;
    while done < count {
        let length = step.min(count - done);
        // SAFETY: `done + length <= count`.
        unsafe { libc::memmove(target.add(done).cast(), source.add(done).cast(), length) };
        done += length;
    }
    target
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lead_and_length_copies_exactly_its_bytes() {
        let mut random = fastrand::Rng::with_seed(1);
        let source: Vec<_> = (0..4 * PAGE_BYTES).map(|_| random.u8(1..)).collect();
        let mut target = vec![0; source.len() + 2 * PAGE_BYTES];
        let level = source.as_ptr().addr().wrapping_sub(target.as_ptr().addr()) % PAGE_BYTES;
        for start in level..level + ALIASING_BYTES + 2 {
            for count in [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES, source.len() - 1] {
                target.fill(0);
                let at = target[start..].as_mut_ptr();
                // SAFETY: both have `count` bytes.
                assert_eq!(unsafe { copy_bytes(at, source.as_ptr(), count) }, at);
                assert_eq!(target[start..][..count], source[..count]);
                assert_eq!(target.iter().filter(|&&it| it != 0).count(), count);
            }
        }
    }
}
