//! The `io_uring` loop of the baseline ("floor"): a minimal replicated log that `sunstar-bench floor` compares the
//! server with.
//!
//! It shares no code with the server's loop, so that a change to the server cannot move the baseline. It is
//! here because only `io` may use `unsafe`. The ring owns every byte whose address the kernel has, and frees
//! none until all operations have completed.

use std::fs::File;
use std::io;
use std::mem;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use io_uring::types::{BufRingEntry, Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};

/// An `io_uring` that drives sockets and a circular log file, with one `io_uring_enter` per loop iteration.
pub struct BaselineRing {
    ring: IoUring,
    connections: Vec<Connection>,
    /// The memory for `io_uring`'s receive buffers: one page for the ring that lists them, then the buffers. Accessed
    /// only through raw pointers, since the kernel writes to it.
    buffer_pool: Vec<Page>,
    /// The wrapping count of receive buffers provided to the kernel.
    provided_buffer_count: u16,
    /// The log's file and its length.
    log_file: Option<(File, u64)>,
    log_offset: u64,
    /// The buffers of the log writes in flight. Write number `n` uses entry `n % WRITES_MAX`.
    in_flight_write_buffers: [DiskWriteBuffer; Self::WRITES_MAX],
    /// The number of operations whose final completion has not been consumed.
    pending_operations: usize,
    counts: RingCounters,
}

/// The input and output buffers of one connection.
#[derive(Clone, Debug, Default)]
pub struct SocketBuffers {
    /// Received bytes; the ring appends, the caller removes.
    pub received: Vec<u8>,
    /// Bytes to be sent; the caller appends, the ring removes.
    pub unsent: Vec<u8>,
}

/// A ring's cumulative operation counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct RingCounters {
    /// Calls of [`BaselineRing::poll`].
    pub poll_count: u64,
    /// Calls of `io_uring_enter`.
    pub system_calls: u64,
    /// The number of log writes started.
    pub writes_started: usize,
    /// The number of log writes completed without a gap; at most `writes_started`.
    pub writes_durable: usize,
}

impl RingCounters {
    /// Whether another log write may begin.
    pub const fn can_write(&self) -> bool {
        self.writes_started - self.writes_durable < BaselineRing::WRITES_MAX
    }
}

struct Connection {
    socket: TcpStream,
    /// The bytes of the send in flight; empty if there is none.
    send_buffer: Vec<u8>,
    is_receiving: bool,
}

#[derive(Default)]
struct DiskWriteBuffer {
    pages: Vec<Page>,
    /// The write has completed, but is not yet counted as durable.
    completed: bool,
}

/// A page, aligned as `O_DIRECT` and the ring of provided buffers require.
#[derive(Clone)]
#[repr(C, align(4096))]
struct Page([u8; PAGE_BYTES]);

impl BaselineRing {
    /// The maximum number of log writes in flight.
    pub const WRITES_MAX: usize = 2;

    /// Creates a ring for the calling thread. Writes wrap around at the current length of `log`.
    ///
    /// # Errors
    /// If the kernel rejects the setup, as Linux before 6.1 does.
    #[expect(unsafe_code, reason = "the kernel is given the address of the provided buffers' ring")]
    pub fn new(sockets: Vec<TcpStream>, log_file: Option<File>) -> io::Result<Self> {
        sockets.iter().try_for_each(|socket| socket.set_nodelay(true))?;
        let connection =
            |socket| Connection { socket, send_buffer: Vec::new(), is_receiving: false };
        let log_file =
            log_file.map(|file| file.metadata().map(|data| (file, data.len()))).transpose()?;
        let mut this = Self {
            ring: IoUring::builder()
                .setup_single_issuer()
                .setup_defer_taskrun()
                .build(QUEUE_SIZE)?,
            connections: sockets.into_iter().map(connection).collect(),
            buffer_pool: vec![Page([0; PAGE_BYTES]); 1 + usize::from(BUFFER_COUNT) * BUFFER_PAGES],
            provided_buffer_count: 0,
            log_file,
            log_offset: 0,
            in_flight_write_buffers: Default::default(),
            pending_operations: 0,
            counts: RingCounters::default(),
        };
        let address = this.buffer_pool.as_mut_ptr() as u64;
        // SAFETY: the page is aligned, holds `BUFFER_COUNT` entries, never moves and is dropped after the ring.
        unsafe { this.ring.submitter().register_buf_ring_with_flags(address, BUFFER_COUNT, 0, 0)? };
        (0..BUFFER_COUNT).for_each(|buffer| this.provide_buffer(buffer));
        Ok(this)
    }

    /// Returns the ring's operation counters.
    pub const fn counts(&self) -> RingCounters {
        self.counts
    }

    /// Sends each socket's pending output, writes `record` to the log, and waits for `events` receives or completed
    /// writes, at most for `timeout`. Returns whether all connections are still open.
    ///
    /// # Errors
    /// If the ring or the disk fails.
    ///
    /// # Panics
    /// If `mailboxes` is not one per socket, or if `record` is given without a log or at the limit of writes in flight.
    pub fn poll(
        &mut self,
        mailboxes: &mut [SocketBuffers],
        record: Option<&[u8]>,
        mut events: usize,
        timeout: Option<Duration>,
    ) -> io::Result<bool> {
        assert_eq!(mailboxes.len(), self.connections.len(), "one mailbox per socket");
        for (number, mailbox) in mailboxes.iter_mut().enumerate() {
            self.arm_receive(number)?;
            // A send usually completes at once and would end the wait early, so wait for one extra completion.
            events += usize::from(self.maybe_send(number, &mut mailbox.unsent)?);
        }
        if let Some(record) = record {
            self.submit_log_write(record)?;
        }
        self.enter(events, timeout)?;
        self.counts.poll_count += 1;
        let mut open = true;
        while let Some(completion) = self.take_completion() {
            let number = usize::try_from(completion.user_data() / OP_KINDS).expect("was a usize");
            match completion.user_data() % OP_KINDS {
                OP_RECEIVE => {
                    open &= self.on_receive(number, &completion, &mut mailboxes[number].received);
                }
                OP_SEND => open &= self.complete_send(number, completion.result()),
                _ => self.complete_write(number, completion.result())?,
            }
        }
        Ok(open)
    }

    fn arm_receive(&mut self, number: usize) -> io::Result<()> {
        let connection = &mut self.connections[number];
        if mem::replace(&mut connection.is_receiving, true) {
            return Ok(());
        }
        let receive = opcode::RecvMulti::new(Fd(connection.socket.as_raw_fd()), 0);
        self.push(receive.build(), OP_RECEIVE, number)
    }

    fn maybe_send(&mut self, number: usize, outbox: &mut Vec<u8>) -> io::Result<bool> {
        let Connection { socket, send_buffer, .. } = &mut self.connections[number];
        if outbox.is_empty() || !send_buffer.is_empty() {
            return Ok(false);
        }
        mem::swap(send_buffer, outbox);
        let length = u32::try_from(send_buffer.len()).map_err(io::Error::other)?;
        let send = opcode::Send::new(Fd(socket.as_raw_fd()), send_buffer.as_ptr(), length);
        self.push(send.flags(libc::MSG_WAITALL).build(), OP_SEND, number)?;
        Ok(true)
    }

    fn submit_log_write(&mut self, record: &[u8]) -> io::Result<()> {
        assert!(self.counts.can_write(), "the kernel still reads the slot: {:?}", self.counts);
        let (file, file_length) = self.log_file.as_ref().expect("a record needs a log");
        let slot = self.counts.writes_started % Self::WRITES_MAX;
        let pages = &mut self.in_flight_write_buffers[slot].pages;
        pages.resize_with(record.len().div_ceil(PAGE_BYTES), || Page([0; PAGE_BYTES]));
        for (Page(page), bytes) in pages.iter_mut().zip(record.chunks(PAGE_BYTES)) {
            page[..bytes.len()].copy_from_slice(bytes);
            page[bytes.len()..].fill(0);
        }
        let length = u32::try_from(pages.len() * PAGE_BYTES).map_err(io::Error::other)?;
        let fits = self.log_offset + u64::from(length) <= *file_length;
        let offset = if fits { self.log_offset } else { 0 };
        let write = opcode::Write::new(Fd(file.as_raw_fd()), pages.as_ptr().cast(), length);
        self.log_offset = offset + u64::from(length);
        self.counts.writes_started += 1;
        self.push(write.offset(offset).build(), OP_WRITE, slot)
    }

    #[expect(unsafe_code, reason = "the kernel is given the addresses of what it sends and writes")]
    fn push(&mut self, entry: squeue::Entry, kind: u64, number: usize) -> io::Result<()> {
        let entry = entry.user_data(number as u64 * OP_KINDS + kind);
        // SAFETY: an entry points into a `send_buffer` or a write slot. Neither is touched until its completion is
        // taken, and `drop` waits for that.
        while unsafe { self.ring.submission().push(&entry) }.is_err() {
            self.enter(0, None)?;
        }
        self.pending_operations += 1;
        Ok(())
    }

    fn enter(&mut self, completions: usize, timeout: Option<Duration>) -> io::Result<()> {
        self.counts.system_calls += 1;
        let submitter = self.ring.submitter();
        let result = match timeout.map(Timespec::from) {
            Some(time) => {
                submitter.submit_with_args(completions, &SubmitArgs::new().timespec(&time))
            }
            None => submitter.submit_and_wait(completions),
        };
        match result {
            Err(error) if !matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR)) => {
                Err(error)
            }
            _ => Ok(()),
        }
    }

    fn take_completion(&mut self) -> Option<cqueue::Entry> {
        let completion = self.ring.completion().next()?;
        self.pending_operations -= usize::from(!cqueue::more(completion.flags()));
        Some(completion)
    }

    /// Appends the bytes of a completed receive to `inbox`. Returns whether the connection is open.
    #[expect(unsafe_code, reason = "reads what the kernel has put into a provided buffer")]
    fn on_receive(
        &mut self,
        number: usize,
        completion: &cqueue::Entry,
        inbox: &mut Vec<u8>,
    ) -> bool {
        self.connections[number].is_receiving = cqueue::more(completion.flags());
        let length = usize::try_from(completion.result()).unwrap_or(0);
        if let Some(buffer) = cqueue::buffer_select(completion.flags()) {
            // SAFETY: the kernel has filled `length` bytes of this buffer, and leaves it alone until it is
            // provided again.
            inbox.extend_from_slice(unsafe {
                std::slice::from_raw_parts(self.buffer_ptr(buffer), length)
            });
            self.provide_buffer(buffer);
        }
        // `ENOBUFS` only means that all buffers were in use. The next turn retries.
        length > 0 || completion.result() == -libc::ENOBUFS
    }

    /// Completes a send and returns whether the connection is open. With `MSG_WAITALL`, a short send means that it is
    /// closed.
    fn complete_send(&mut self, number: usize, result: i32) -> bool {
        let sending = &mut self.connections[number].send_buffer;
        let whole = usize::try_from(result) == Ok(sending.len());
        sending.clear();
        whole
    }

    fn complete_write(&mut self, slot: usize, result: i32) -> io::Result<()> {
        let length = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))?;
        let buffers = &mut self.in_flight_write_buffers;
        if length != buffers[slot].pages.len() * PAGE_BYTES {
            return Err(io::Error::other("a short write to the log"));
        }
        buffers[slot].completed = true;
        while mem::take(&mut buffers[self.counts.writes_durable % Self::WRITES_MAX].completed) {
            self.counts.writes_durable += 1;
        }
        Ok(())
    }

    /// Gives the kernel a buffer to receive into.
    #[expect(unsafe_code, reason = "the ring of provided buffers is shared with the kernel")]
    fn provide_buffer(&mut self, buffer: u16) {
        let address = self.buffer_ptr(buffer) as u64;
        let entries = self.buffer_pool.as_mut_ptr().cast::<BufRingEntry>();
        // SAFETY: the entry lies in the first page. With `DEFER_TASKRUN` the kernel reads that page only while
        // this thread is in `enter`.
        let entry =
            unsafe { &mut *entries.add(usize::from(self.provided_buffer_count % BUFFER_COUNT)) };
        entry.set_addr(address);
        entry.set_len(u32::try_from(BUFFER_PAGES * PAGE_BYTES).expect("a few pages"));
        entry.set_bid(buffer);
        self.provided_buffer_count = self.provided_buffer_count.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, and only this thread writes it.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(entries).cast_mut()) };
        tail.store(self.provided_buffer_count, Ordering::Release);
    }

    fn buffer_ptr(&mut self, buffer: u16) -> *mut u8 {
        assert!(buffer < BUFFER_COUNT, "buffer {buffer} was never provided");
        self.buffer_pool.as_mut_ptr().wrapping_add(1 + usize::from(buffer) * BUFFER_PAGES).cast()
    }
}

impl Drop for BaselineRing {
    fn drop(&mut self) {
        for connection in &self.connections {
            // Shutting down completes the pending receive and send. It fails only if the peer has already closed the
            // connection.
            _ = connection.socket.shutdown(Shutdown::Both);
        }
        while self.pending_operations > 0 {
            if self.take_completion().is_none() && self.enter(1, None).is_err() {
                // Leak the buffers, because the kernel may still use them.
                mem::forget(mem::take(&mut self.connections));
                mem::forget(mem::take(&mut self.buffer_pool));
                mem::forget(mem::take(&mut self.in_flight_write_buffers));
                return;
            }
        }
    }
}

const PAGE_BYTES: usize = 4096;
/// The size of the submission queue.
const QUEUE_SIZE: u32 = 256;
const BUFFER_COUNT: u16 = 64;
const BUFFER_PAGES: usize = 4;
const _: () = assert!(BUFFER_COUNT.is_power_of_two());
const _: () = assert!(BUFFER_COUNT as usize * size_of::<BufRingEntry>() <= PAGE_BYTES);

/// The multiplier in `user_data`, which is `connection or write slot * OP_KINDS + kind`.
const OP_KINDS: u64 = 4;
const OP_RECEIVE: u64 = 0;
const OP_SEND: u64 = 1;
const OP_WRITE: u64 = 2;
