//! A core's `io_uring`. It owns the memory of each operation until that completes, which makes it safe to use.
//!
//! Operations are queued, and [`Uring::wait`] submits them all and waits in one system call. Linux 5.11 is enough;
//! [`Features`] lists what is used of later kernels.
//!
//! Source: `io_uring(7)`, `io_uring_enter(2)`.
#![expect(
    unsafe_code,
    reason = "the kernel is given addresses that it uses after the call returns"
)]

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use io_uring::squeue::{Entry, Flags};
use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, Probe, cqueue, opcode};

use super::failure::die;
use super::operations::{Completion, FileIo, Interest, TAG_MAX, WaitParams};
use super::receive_buffers::{BUFFER_GROUP_ID, ReceiveBuffers, ReceivedBuffer};
use super::syscall_count;

/// The optional `io_uring` features, newer than Linux 5.11, that a ring uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Features {
    /// Cores wake each other by ring messages (Linux 5.18). Otherwise they use an eventfd.
    pub(crate) msg_ring: bool,
    /// Each socket has one multishot receive, into provided buffers (Linux 6.0). Otherwise each
    /// read takes a poll and a `recv`.
    pub(crate) multishot: bool,
    /// Completions wait for the event loop instead of interrupting the thread (`DEFER_TASKRUN`, Linux 6.1).
    pub(crate) defer_taskrun: bool,
}

impl Features {
    pub(crate) const ALL: Self = Self { msg_ring: true, multishot: true, defer_taskrun: true };
    pub(crate) const NONE: Self = Self { msg_ring: false, multishot: false, defer_taskrun: false };
}

/// The number of low `user_data` bits that hold a tag or an index into `in_flight`. The high bits give the operation's
/// kind.
const TAG_BITS: u32 = TAG_MAX.count_ones();
const OP_READABLE: u64 = Interest::Readable as u64;
const OP_WRITABLE: u64 = Interest::Writable as u64;
const OP_RECEIVE: u64 = Interest::MultishotReceive as u64;
const OP_WITH_BUFFER: u64 = 3;
const OP_WAKE: u64 = 4;
const OP_IGNORED: u64 = 5;

/// The number of deferred completions that Linux 6.13+ processes per `io_uring_enter`, unless more are awaited.
const DEFERRED_CQES_PER_ENTER: usize = 20;
/// The maximum number of extra system calls per event-loop turn to fetch deferred completions.
const EXTRA_ENTERS_PER_TURN_MAX: usize = 8;

enum PendingOperation {
    Send(u64, Vec<u8>),
    FileIo(FileIo),
}

pub(crate) struct Uring {
    queues: IoUring,
    features: Features,
    enter_flags: u32,
    buffers: Option<ReceiveBuffers>,
    /// The buffers of operations in flight, which the kernel may still read or write.
    in_flight: Vec<Option<PendingOperation>>,
    free_indexes: Vec<usize>,
    /// The number of queued operations that complete during submission, and so do not count as awaited events.
    completed_at_submit_count: u32,
    /// Descriptors to close after the next submission. Queued operations may name them, so their
    /// numbers must not be reused yet.
    pending_closes: Vec<OwnedFd>,
    pub(super) completions: Vec<Completion>,
}

impl Uring {
    pub(super) fn new(entries: u32, wanted: Features) -> io::Result<Self> {
        let plain = IoUring::builder().setup_cqsize(4 * entries).clone();
        let deferring = || {
            let mut builder = plain.clone();
            builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
            builder.build(entries).ok()
        };
        let (queues, defer_taskrun): (IoUring, _) =
            match wanted.defer_taskrun.then(deferring).flatten() {
                Some(queues) => (queues, true),
                None => (plain.build(entries)?, false),
            };
        let probe = probe_opcodes(&queues)?;
        // Multishot receive cannot be probed, but was added in the same kernel release as `SendZc`.
        let multishot = wanted.multishot && probe.is_supported(opcode::SendZc::CODE);
        let buffers = multishot.then(|| ReceiveBuffers::register(&queues).ok()).flatten();
        let msg_ring = wanted.msg_ring && probe.is_supported(opcode::MsgRingData::CODE);
        let mut enter_flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        // Without `NO_IOWAIT`, the kernel accounts an idle core's time as iowait.
        enter_flags.set(EnterFlags::NO_IOWAIT, queues.params().is_feature_no_iowait());
        Ok(Self {
            queues,
            features: Features { msg_ring, multishot: buffers.is_some(), defer_taskrun },
            enter_flags: enter_flags.bits(),
            buffers,
            in_flight: Vec::new(),
            free_indexes: Vec::new(),
            completed_at_submit_count: 0,
            pending_closes: Vec::new(),
            completions: Vec::new(),
        })
    }

    pub(super) const fn features(&self) -> Features {
        self.features
    }

    pub(super) fn ring_fd_for_wake(&self) -> io::Result<OwnedFd> {
        // SAFETY: the ring owns the descriptor, and outlives this borrow.
        unsafe { BorrowedFd::borrow_raw(self.queues.as_raw_fd()) }.try_clone_to_owned()
    }

    pub(super) fn watch_fd(&mut self, tag: u64, what: impl AsFd, interest: Interest) {
        let fd = Fd(what.as_fd().as_raw_fd());
        let entry = match interest {
            Interest::Readable => opcode::PollAdd::new(fd, libc::POLLIN as u32).build(),
            Interest::Writable => opcode::PollAdd::new(fd, libc::POLLOUT as u32).build(),
            Interest::MultishotReceive => opcode::RecvMulti::new(fd, BUFFER_GROUP_ID).build(),
        };
        self.push(&entry.user_data(user_data(interest as u64, tag)));
    }

    pub(super) fn cancel(&mut self, tag: u64, interest: Interest) {
        let entry = opcode::AsyncCancel::new(user_data(interest as u64, tag)).build();
        self.push(&entry.user_data(user_data(OP_IGNORED, 0)));
    }

    pub(super) fn close(&mut self, descriptor: OwnedFd) {
        self.pending_closes.push(descriptor);
    }

    pub(super) fn send(&mut self, tag: u64, socket: impl AsFd, bytes: Vec<u8>) {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let entry = opcode::Send::new(Fd(socket.as_fd().as_raw_fd()), bytes.as_ptr(), length);
        let entry = entry.flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build();
        self.push_with_buffer(entry, PendingOperation::Send(tag, bytes));
        self.completed_at_submit_count += 1;
    }

    pub(super) fn submit_file_io(&mut self, mut transfer: FileIo) {
        let (fd, memory) =
            (Fd(transfer.file.as_raw_fd()), transfer.buffer[..transfer.length].as_mut_ptr());
        let length = u32::try_from(transfer.length).expect("a batch is far below 4 GiB");
        let entry = if transfer.is_write {
            opcode::Write::new(fd, memory, length).offset(transfer.offset).build()
        } else {
            opcode::Read::new(fd, memory, length).offset(transfer.offset).build()
        };
        self.push_with_buffer(entry, PendingOperation::FileIo(transfer));
    }

    pub(super) fn wake(&mut self, tag: u64, address: &OwnedFd) {
        let entry =
            opcode::MsgRingData::new(Fd(address.as_raw_fd()), 0, user_data(OP_IGNORED, 0), None);
        self.push(&entry.build().flags(Flags::SKIP_SUCCESS).user_data(user_data(OP_WAKE, tag)));
    }

    pub(super) fn recycle_buffer(&mut self, buffer: ReceivedBuffer) {
        self.buffers.as_mut().expect("it came from them").recycle(buffer);
    }

    pub(super) fn wait(&mut self, wait: WaitParams) -> bool {
        // `push` submits early when the queue is full, so completions may already be pending.
        let has_events = self.completions.iter().any(Completion::counts_toward_min_events);
        let events = self.enter(if has_events { WaitParams::NON_BLOCKING } else { wait });
        if self.features.defer_taskrun && events >= DEFERRED_CQES_PER_ENTER {
            for _ in 0..EXTRA_ENTERS_PER_TURN_MAX {
                if self.enter(WaitParams::NON_BLOCKING) < DEFERRED_CQES_PER_ENTER {
                    break;
                }
            }
        }
        has_events || events > 0
    }

    /// Whether a wait would find an event. Makes no system call.
    pub(super) fn has_events(&mut self) -> bool {
        self.queues.submission().taskrun() || !self.queues.completion().is_empty()
    }

    fn push_with_buffer(&mut self, entry: Entry, operation: PendingOperation) {
        let index = self.free_indexes.pop().unwrap_or_else(|| {
            self.in_flight.push(None);
            self.in_flight.len() - 1
        });
        self.in_flight[index] = Some(operation);
        self.push(&entry.user_data(user_data(OP_WITH_BUFFER, index as u64)));
    }

    fn push(&mut self, entry: &Entry) {
        // SAFETY: an entry points only to heap memory in `in_flight`, which is untouched until it completes.
        while unsafe { self.queues.submission().push(entry) }.is_err() {
            self.enter(WaitParams::NON_BLOCKING);
        }
    }

    /// Submits and waits in one system call. Returns the number of events.
    fn enter(&mut self, wait: WaitParams) -> usize {
        syscall_count::count_syscall();
        let queued = u32::try_from(self.queues.submission().len()).expect("the queue is small");
        let immediate = std::mem::take(&mut self.completed_at_submit_count);
        let wanted = if wait.min_events == 0 { 0 } else { wait.min_events + immediate };
        let wanted = wanted.min(self.queues.params().cq_entries());
        let timeout = Timespec::from(Duration::from_micros(wait.timeout.0));
        let arguments = SubmitArgs::new().timespec(&timeout);
        // SAFETY: `SubmitArgs` is the `io_uring_getevents_arg` that EXT_ARG announces, and outlives the call.
        let entered = unsafe {
            self.queues.submitter().enter(queued, wanted, self.enter_flags, Some(&arguments))
        };
        if let Err(error) = entered
            // These errors are transient: a timeout, a signal, or a kernel shortage until completions are reaped.
            && !matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY | libc::ENOMEM))
        {
            die("waiting for I/O", &error);
        }
        if self.queues.submission().is_empty() {
            self.pending_closes.clear();
        }
        self.reap().saturating_sub(immediate as usize)
    }

    fn reap(&mut self) -> usize {
        let Self { queues, buffers, in_flight, free_indexes, completions, .. } = self;
        let entries = queues.completion();
        let count = entries.len();
        for entry in entries {
            let tag = entry.user_data() & TAG_MAX;
            match entry.user_data() >> TAG_BITS {
                OP_READABLE => completions.push(Completion::Readable(tag)),
                OP_WRITABLE => completions.push(Completion::Writable(tag)),
                OP_RECEIVE => {
                    on_receive(tag, &entry, buffers.as_ref().expect("it was used"), completions);
                }
                OP_WITH_BUFFER => {
                    let index = usize::try_from(tag).expect("it was a place");
                    free_indexes.push(index);
                    let operation = in_flight[index].take().expect("an operation completes once");
                    let result = cqe_result(&entry);
                    completions.push(match operation {
                        PendingOperation::Send(tag, bytes) => Completion::Sent(tag, bytes, result),
                        PendingOperation::FileIo(io) => Completion::FileIoDone(io, result),
                    });
                }
                OP_WAKE => completions.push(Completion::WakeFailed(tag)),
                _ => {}
            }
        }
        count
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        // Leak the buffers of operations in flight, because the kernel may still use them.
        self.in_flight.drain(..).for_each(std::mem::forget);
    }
}

/// Checks that a ring can be made, probed and entered, with the least locked memory.
pub(crate) fn probe_io_uring() -> io::Result<()> {
    probe_opcodes(&IoUring::new(1)?).map(drop)
}

/// Returns the opcodes that `ring` supports. Fails before Linux 5.11, and if a seccomp profile refuses one of the
/// ring's calls.
fn probe_opcodes(ring: &IoUring) -> io::Result<Probe> {
    if !ring.params().is_feature_ext_arg() {
        return Err(io::Error::from_raw_os_error(libc::ENOSYS));
    }
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe)?;
    ring.submit().map(|_| probe)
}

fn on_receive(
    tag: u64,
    entry: &cqueue::Entry,
    buffers: &ReceiveBuffers,
    completions: &mut Vec<Completion>,
) {
    let result = cqe_result(entry);
    if let Some(id) = cqueue::buffer_select(entry.flags()) {
        // SAFETY: this completion has just reported that length for buffer `id`.
        let buffer = unsafe { buffers.take_filled(id, *result.as_ref().unwrap_or(&0)) };
        completions.push(Completion::Received(tag, buffer));
    }
    if !cqueue::more(entry.flags()) {
        let is_transient =
            |code| matches!(code, libc::ENOBUFS | libc::ECANCELED | libc::EAGAIN | libc::EINTR);
        completions.push(match result {
            Err(error) if !error.raw_os_error().is_some_and(is_transient) => {
                Completion::ReceiveFailed(tag, error)
            }
            // The multishot receive has ended. Fall back to a normal read, which finds EOF or the remaining bytes.
            _ => Completion::Readable(tag),
        });
    }
}

fn cqe_result(entry: &cqueue::Entry) -> io::Result<usize> {
    usize::try_from(entry.result()).map_err(|_| io::Error::from_raw_os_error(-entry.result()))
}

fn user_data(kind: u64, tag: u64) -> u64 {
    assert!(tag <= TAG_MAX, "tag {tag:x}");
    kind << TAG_BITS | tag
}
