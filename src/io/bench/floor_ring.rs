//! The ring of the floor, the minimal replicated log that `sunstar-bench floor` compares the server with.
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

/// Sockets and a circular log on one ring. Each turn is one `io_uring_enter`, which submits and waits.
pub struct FloorRing {
    ring: IoUring,
    connections: Vec<Connection>,
    /// One page with the ring of provided buffers, then the buffers. Accessed through pointers only, since
    /// the kernel writes to it.
    pool: Vec<Page>,
    /// Buffers provided so far, wrapping.
    pool_tail: u16,
    /// The log's file and its length.
    log: Option<(File, u64)>,
    log_offset: u64,
    /// Write `n` uses slot `n % WRITES_MAX`.
    writes: [WriteSlot; Self::WRITES_MAX],
    /// Operations whose last completion has not been taken.
    pending: usize,
    counts: FloorCounts,
}

/// The bytes of one connection between two turns.
#[derive(Clone, Debug, Default)]
pub struct Mailbox {
    /// Received bytes; the ring appends, the caller removes.
    pub inbox: Vec<u8>,
    /// Bytes to be sent; the caller appends, the ring removes.
    pub outbox: Vec<u8>,
}

/// What a ring has done since it was made.
#[derive(Clone, Copy, Debug, Default)]
pub struct FloorCounts {
    /// Calls of [`FloorRing::turn`].
    pub turns: u64,
    /// Calls of `io_uring_enter`.
    pub system_calls: u64,
    /// Log writes begun.
    pub begun: usize,
    /// Log writes completed, without a gap. `durable <= begun`.
    pub durable: usize,
}

impl FloorCounts {
    /// Whether another log write may begin.
    pub const fn can_write(&self) -> bool {
        self.begun - self.durable < FloorRing::WRITES_MAX
    }
}

struct Connection {
    socket: TcpStream,
    /// The bytes of the send in flight; empty if there is none.
    sending: Vec<u8>,
    receiving: bool,
}

#[derive(Default)]
struct WriteSlot {
    pages: Vec<Page>,
    /// The write has completed, but is not yet counted as durable.
    completed: bool,
}

/// A page, aligned as `O_DIRECT` and the ring of provided buffers require.
#[derive(Clone)]
#[repr(C, align(4096))]
struct Page([u8; PAGE]);

impl FloorRing {
    /// Log writes in flight, at most.
    pub const WRITES_MAX: usize = 2;

    /// Makes a ring for the calling thread. Writes wrap around at the present end of `log`.
    ///
    /// # Errors
    /// If the system refuses, as Linux before 6.1 does.
    #[expect(unsafe_code, reason = "the kernel is given the address of the provided buffers' ring")]
    pub fn new(sockets: Vec<TcpStream>, log: Option<File>) -> io::Result<Self> {
        sockets.iter().try_for_each(|socket| socket.set_nodelay(true))?;
        let connection = |socket| Connection { socket, sending: Vec::new(), receiving: false };
        let log = log.map(|file| file.metadata().map(|data| (file, data.len()))).transpose()?;
        let mut this = Self {
            ring: IoUring::builder().setup_single_issuer().setup_defer_taskrun().build(ENTRIES)?,
            connections: sockets.into_iter().map(connection).collect(),
            pool: vec![Page([0; PAGE]); 1 + usize::from(BUFFERS) * BUFFER_PAGES],
            pool_tail: 0,
            log,
            log_offset: 0,
            writes: Default::default(),
            pending: 0,
            counts: FloorCounts::default(),
        };
        let address = this.pool.as_mut_ptr() as u64;
        // SAFETY: the page is aligned, holds `BUFFERS` entries, never moves and is dropped after the ring.
        unsafe { this.ring.submitter().register_buf_ring_with_flags(address, BUFFERS, 0, 0)? };
        (0..BUFFERS).for_each(|buffer| this.provide(buffer));
        Ok(this)
    }

    /// What the ring has done so far.
    pub const fn counts(&self) -> FloorCounts {
        self.counts
    }

    /// Sends the outboxes, writes `record` to the log, and waits for `events` receives or completed writes, at
    /// most for `timeout`. Returns whether all connections are still open.
    ///
    /// # Errors
    /// If the ring or the disk fails.
    ///
    /// # Panics
    /// Unless there is one mailbox per socket; if there is a record, but no log or no room for another write.
    pub fn turn(
        &mut self,
        mailboxes: &mut [Mailbox],
        record: Option<&[u8]>,
        mut events: usize,
        timeout: Option<Duration>,
    ) -> io::Result<bool> {
        assert_eq!(mailboxes.len(), self.connections.len(), "one mailbox per socket");
        for (number, mailbox) in mailboxes.iter_mut().enumerate() {
            self.keep_receiving(number)?;
            // A send nearly always completes at once, which must not end the wait.
            events += usize::from(self.maybe_send(number, &mut mailbox.outbox)?);
        }
        if let Some(record) = record {
            self.write(record)?;
        }
        self.enter(events, timeout)?;
        self.counts.turns += 1;
        let mut open = true;
        while let Some(completion) = self.take_completion() {
            let number = usize::try_from(completion.user_data() / KINDS).expect("was a usize");
            match completion.user_data() % KINDS {
                RECEIVE => open &= self.received(number, &completion, &mut mailboxes[number].inbox),
                SEND => open &= self.sent(number, completion.result()),
                _ => self.written(number, completion.result())?,
            }
        }
        Ok(open)
    }

    fn keep_receiving(&mut self, number: usize) -> io::Result<()> {
        let connection = &mut self.connections[number];
        if mem::replace(&mut connection.receiving, true) {
            return Ok(());
        }
        let receive = opcode::RecvMulti::new(Fd(connection.socket.as_raw_fd()), 0);
        self.push(receive.build(), RECEIVE, number)
    }

    fn maybe_send(&mut self, number: usize, outbox: &mut Vec<u8>) -> io::Result<bool> {
        let Connection { socket, sending, .. } = &mut self.connections[number];
        if outbox.is_empty() || !sending.is_empty() {
            return Ok(false);
        }
        mem::swap(sending, outbox);
        let length = u32::try_from(sending.len()).map_err(io::Error::other)?;
        let send = opcode::Send::new(Fd(socket.as_raw_fd()), sending.as_ptr(), length);
        self.push(send.flags(libc::MSG_WAITALL).build(), SEND, number)?;
        Ok(true)
    }

    fn write(&mut self, record: &[u8]) -> io::Result<()> {
        assert!(self.counts.can_write(), "the kernel still reads the slot: {:?}", self.counts);
        let (file, file_length) = self.log.as_ref().expect("a record needs a log");
        let slot = self.counts.begun % Self::WRITES_MAX;
        let pages = &mut self.writes[slot].pages;
        pages.resize_with(record.len().div_ceil(PAGE), || Page([0; PAGE]));
        for (Page(page), bytes) in pages.iter_mut().zip(record.chunks(PAGE)) {
            page[..bytes.len()].copy_from_slice(bytes);
            page[bytes.len()..].fill(0);
        }
        let length = u32::try_from(pages.len() * PAGE).map_err(io::Error::other)?;
        let fits = self.log_offset + u64::from(length) <= *file_length;
        let offset = if fits { self.log_offset } else { 0 };
        let write = opcode::Write::new(Fd(file.as_raw_fd()), pages.as_ptr().cast(), length);
        self.log_offset = offset + u64::from(length);
        self.counts.begun += 1;
        self.push(write.offset(offset).build(), WRITE, slot)
    }

    #[expect(unsafe_code, reason = "the kernel is given the addresses of what it sends and writes")]
    fn push(&mut self, entry: squeue::Entry, kind: u64, number: usize) -> io::Result<()> {
        let entry = entry.user_data(number as u64 * KINDS + kind);
        // SAFETY: an entry points into `sending` or a write slot. Neither is touched until its completion is
        // taken, and `drop` waits for that.
        while unsafe { self.ring.submission().push(&entry) }.is_err() {
            self.enter(0, None)?;
        }
        self.pending += 1;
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
        self.pending -= usize::from(!cqueue::more(completion.flags()));
        Some(completion)
    }

    /// Appends the bytes of a completed receive to `inbox`. Returns whether the connection is open.
    #[expect(unsafe_code, reason = "reads what the kernel has put into a provided buffer")]
    fn received(&mut self, number: usize, completion: &cqueue::Entry, inbox: &mut Vec<u8>) -> bool {
        self.connections[number].receiving = cqueue::more(completion.flags());
        let length = usize::try_from(completion.result()).unwrap_or(0);
        if let Some(buffer) = cqueue::buffer_select(completion.flags()) {
            // SAFETY: the kernel has filled `length` bytes of this buffer, and leaves it alone until it is
            // provided again.
            inbox.extend_from_slice(unsafe {
                std::slice::from_raw_parts(self.buffer(buffer), length)
            });
            self.provide(buffer);
        }
        // If all buffers were in use, the next turn receives again.
        length > 0 || completion.result() == -libc::ENOBUFS
    }

    /// Finishes a send. Returns whether the connection is open: `MSG_WAITALL` sends less only if it
    /// is not.
    fn sent(&mut self, number: usize, result: i32) -> bool {
        let sending = &mut self.connections[number].sending;
        let whole = usize::try_from(result) == Ok(sending.len());
        sending.clear();
        whole
    }

    fn written(&mut self, slot: usize, result: i32) -> io::Result<()> {
        let length = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result))?;
        if length != self.writes[slot].pages.len() * PAGE {
            return Err(io::Error::other("a short write to the log"));
        }
        self.writes[slot].completed = true;
        while mem::take(&mut self.writes[self.counts.durable % Self::WRITES_MAX].completed) {
            self.counts.durable += 1;
        }
        Ok(())
    }

    /// Gives the kernel a buffer to receive into.
    #[expect(unsafe_code, reason = "the ring of provided buffers is shared with the kernel")]
    fn provide(&mut self, buffer: u16) {
        let address = self.buffer(buffer) as u64;
        let entries = self.pool.as_mut_ptr().cast::<BufRingEntry>();
        // SAFETY: the entry lies in the first page. With `DEFER_TASKRUN` the kernel reads that page only while
        // this thread is in `enter`.
        let entry = unsafe { &mut *entries.add(usize::from(self.pool_tail % BUFFERS)) };
        entry.set_addr(address);
        entry.set_len(u32::try_from(BUFFER_PAGES * PAGE).expect("a few pages"));
        entry.set_bid(buffer);
        self.pool_tail = self.pool_tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, and only this thread writes it.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(entries).cast_mut()) };
        tail.store(self.pool_tail, Ordering::Release);
    }

    fn buffer(&mut self, buffer: u16) -> *mut u8 {
        assert!(buffer < BUFFERS, "buffer {buffer} was never provided");
        self.pool.as_mut_ptr().wrapping_add(1 + usize::from(buffer) * BUFFER_PAGES).cast()
    }
}

impl Drop for FloorRing {
    fn drop(&mut self) {
        for connection in &self.connections {
            // This ends the connection's receive and send. It fails only if the peer has ended them
            // already.
            _ = connection.socket.shutdown(Shutdown::Both);
        }
        while self.pending > 0 {
            if self.take_completion().is_none() && self.enter(1, None).is_err() {
                // The kernel may still use this memory.
                mem::forget(mem::take(&mut self.connections));
                mem::forget(mem::take(&mut self.pool));
                mem::forget(mem::take(&mut self.writes));
                return;
            }
        }
    }
}

const PAGE: usize = 4096;
/// The size of the submission queue.
const ENTRIES: u32 = 256;
const BUFFERS: u16 = 64;
const BUFFER_PAGES: usize = 4;
const _: () = assert!(BUFFERS.is_power_of_two());
const _: () = assert!(BUFFERS as usize * size_of::<BufRingEntry>() <= PAGE);

/// An operation's `user_data` is its connection or write slot times this, plus its kind.
const KINDS: u64 = 4;
const RECEIVE: u64 = 0;
const SEND: u64 = 1;
const WRITE: u64 = 2;
