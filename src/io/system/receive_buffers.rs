//! The buffers that the kernel receives into, shared by all sockets of a core, so that an idle connection holds none.
//!
//! The memory is never freed: the kernel tears a ring down in the background, and a core lives as long as its process.
//!
//! Source: `io_uring_register_buf_ring(3)`.
#![expect(unsafe_code, reason = "the kernel and this thread take turns owning each buffer")]

use std::io;
use std::ops::Deref;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::IoUring;
use io_uring::types::BufRingEntry;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};

pub(super) const BUFFER_GROUP_ID: u16 = 0;
/// The number of receive buffers. Their entry list fills one page, the only locked memory that they need.
const BUFFER_COUNT: u16 = 256;
/// Bytes of a buffer. Not a power of two, or the starts of all buffers would compete for the same
/// cache sets.
const BUFFER_BYTES: u16 = (16 << 10) + 192;

pub(super) struct ReceiveBuffers {
    ring_entries: *mut BufRingEntry,
    memory: *mut u8,
    tail: u16,
}

/// A buffer of received bytes, aligned for frames. It must be returned with `Ring::recycle_buffer`.
pub(crate) struct ReceivedBuffer {
    start: *mut u8,
    length: usize,
    id: u16,
}

impl ReceiveBuffers {
    pub(super) fn register(ring: &IoUring) -> io::Result<Self> {
        let ring_entries = map_anonymous(usize::from(BUFFER_COUNT) * size_of::<BufRingEntry>())?;
        let memory = map_anonymous(usize::from(BUFFER_COUNT) * usize::from(BUFFER_BYTES))?;
        // SAFETY: the list is page-aligned, has `BUFFER_COUNT` entries and is never freed.
        unsafe {
            ring.submitter().register_buf_ring_with_flags(
                ring_entries as u64,
                BUFFER_COUNT,
                BUFFER_GROUP_ID,
                0,
            )
        }?;
        let mut buffers = Self { ring_entries, memory, tail: 0 };
        (0..BUFFER_COUNT).for_each(|id| buffers.provide_to_kernel(id));
        Ok(buffers)
    }

    /// Takes ownership of a buffer that the kernel has filled.
    ///
    /// # Safety
    /// A completion must just have reported `length` bytes in buffer `id`.
    pub(super) unsafe fn take_filled(&self, id: u16, length: usize) -> ReceivedBuffer {
        let is_in_bounds = id < BUFFER_COUNT && length <= BUFFER_BYTES.into();
        assert!(is_in_bounds, "{length} bytes in buffer {id}");
        ReceivedBuffer { start: self.buffer_ptr(id), length, id }
    }

    #[expect(clippy::needless_pass_by_value, reason = "the kernel overwrites it from now on")]
    pub(super) fn recycle(&mut self, buffer: ReceivedBuffer) {
        assert_eq!(buffer.start, self.buffer_ptr(buffer.id), "a buffer of another ring");
        self.provide_to_kernel(buffer.id);
    }

    fn provide_to_kernel(&mut self, id: u16) {
        // SAFETY: the index is within the list. Fewer than `BUFFER_COUNT` buffers are listed, so this entry is free.
        let entry = unsafe { &mut *self.ring_entries.add(usize::from(self.tail % BUFFER_COUNT)) };
        entry.set_addr(self.buffer_ptr(id) as u64);
        entry.set_len(BUFFER_BYTES.into());
        entry.set_bid(id);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, which the kernel reads atomically.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(self.ring_entries).cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }

    fn buffer_ptr(&self, id: u16) -> *mut u8 {
        self.memory.wrapping_add(usize::from(id) * usize::from(BUFFER_BYTES))
    }
}

impl ReceivedBuffer {
    /// Whether the buffer is full, so that more data probably follows in another one.
    pub(crate) fn is_full(&self) -> bool {
        self.length == usize::from(BUFFER_BYTES)
    }
}

impl Deref for ReceivedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the memory is never freed, and the kernel leaves it alone until `recycle` consumes `self`.
        unsafe { std::slice::from_raw_parts(self.start, self.length) }
    }
}

fn map_anonymous<T>(bytes: usize) -> io::Result<*mut T> {
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses the address, so no existing mapping changes.
    Ok(unsafe { mmap_anonymous(std::ptr::null_mut(), bytes, access, MapFlags::PRIVATE) }?.cast())
}
