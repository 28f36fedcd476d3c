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

use super::calls;
use super::failure::die;
use super::operations::{Completion, Interest, TAG_MAX, Transfer, Wait};
use super::receive_buffers::{Buffer, GROUP, ReceiveBuffers};

/// What a ring uses beyond Linux 5.11.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Features {
    /// Cores wake each other by ring messages (Linux 5.18). Otherwise they use an eventfd.
    pub(crate) messages: bool,
    /// Each socket has one multishot receive, into provided buffers (Linux 6.0). Otherwise each
    /// read takes a poll and a `recv`.
    pub(crate) multishot: bool,
    /// Completions wait for the next turn (`DEFER_TASKRUN`, Linux 6.1). Otherwise they interrupt
    /// the thread.
    pub(crate) deferred: bool,
}

impl Features {
    pub(crate) const ALL: Self = Self { messages: true, multishot: true, deferred: true };
    pub(crate) const NONE: Self = Self { messages: false, multishot: false, deferred: false };
}

/// The top bits of `user_data` say what completed; the rest is a tag, or a place in `held`.
const TAG_BITS: u32 = TAG_MAX.count_ones();
const READABLE: u64 = Interest::Readable as u64;
const WRITABLE: u64 = Interest::Writable as u64;
const BYTES: u64 = Interest::Bytes as u64;
const HELD: u64 = 3;
const WAKE: u64 = 4;
const IGNORED: u64 = 5;

/// Linux 6.13 and later stop after this many deferred completions, unless the caller waits for more.
const DEFERRED_AT_ONCE: usize = 20;
/// The most system calls that fetch further deferred completions for the same turn.
const FETCHES_MAX: usize = 8;

enum Held {
    Send(u64, Vec<u8>),
    Transfer(Transfer),
}

pub(crate) struct Uring {
    queues: IoUring,
    features: Features,
    enter_flags: u32,
    buffers: Option<ReceiveBuffers>,
    /// The buffers of operations in flight, which the kernel may still read or write.
    held: Vec<Option<Held>>,
    /// Empty places of `held`.
    free: Vec<usize>,
    /// How many queued operations complete while they are submitted. They must not end the wait.
    immediate: u32,
    /// Descriptors to close after the next submission. Queued operations may name them, so their
    /// numbers must not be reused yet.
    closing: Vec<OwnedFd>,
    pub(super) completions: Vec<Completion>,
}

impl Uring {
    pub(super) fn new(entries: u32, wanted: Features) -> io::Result<Self> {
        let plain = IoUring::builder().setup_cqsize(4 * entries).clone();
        let deferring = || {
            plain
                .clone()
                .setup_single_issuer()
                .setup_defer_taskrun()
                .setup_taskrun_flag()
                .build(entries)
                .ok()
        };
        let (queues, deferred): (IoUring, _) = match wanted.deferred.then(deferring).flatten() {
            Some(queues) => (queues, true),
            None => (plain.build(entries)?, false),
        };
        let probe = probe(&queues)?;
        // Multishot receives cannot be probed for, but came in the same release as this operation.
        let multishot = wanted.multishot && probe.is_supported(opcode::SendZc::CODE);
        let buffers = multishot.then(|| ReceiveBuffers::register(&queues).ok()).flatten();
        let messages = wanted.messages && probe.is_supported(opcode::MsgRingData::CODE);
        let mut enter_flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        // Otherwise an idle core is accounted as waiting for the disk.
        enter_flags.set(EnterFlags::NO_IOWAIT, queues.params().is_feature_no_iowait());
        Ok(Self {
            queues,
            features: Features { messages, multishot: buffers.is_some(), deferred },
            enter_flags: enter_flags.bits(),
            buffers,
            held: Vec::new(),
            free: Vec::new(),
            immediate: 0,
            closing: Vec::new(),
            completions: Vec::new(),
        })
    }

    pub(super) const fn features(&self) -> Features {
        self.features
    }

    pub(super) fn address(&self) -> io::Result<OwnedFd> {
        // SAFETY: the ring owns the descriptor, and outlives this borrow.
        unsafe { BorrowedFd::borrow_raw(self.queues.as_raw_fd()) }.try_clone_to_owned()
    }

    pub(super) fn watch(&mut self, tag: u64, what: impl AsFd, interest: Interest) {
        let fd = Fd(what.as_fd().as_raw_fd());
        let entry = match interest {
            Interest::Readable => opcode::PollAdd::new(fd, libc::POLLIN as u32).build(),
            Interest::Writable => opcode::PollAdd::new(fd, libc::POLLOUT as u32).build(),
            Interest::Bytes => opcode::RecvMulti::new(fd, GROUP).build(),
        };
        self.push(&entry.user_data(user_data(interest as u64, tag)));
    }

    pub(super) fn cancel(&mut self, tag: u64, interest: Interest) {
        let entry = opcode::AsyncCancel::new(user_data(interest as u64, tag)).build();
        self.push(&entry.user_data(user_data(IGNORED, 0)));
    }

    pub(super) fn close(&mut self, descriptor: OwnedFd) {
        self.closing.push(descriptor);
    }

    pub(super) fn send(&mut self, tag: u64, socket: impl AsFd, bytes: Vec<u8>) {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let entry = opcode::Send::new(Fd(socket.as_fd().as_raw_fd()), bytes.as_ptr(), length);
        self.hold(
            entry.flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build(),
            Held::Send(tag, bytes),
        );
        self.immediate += 1;
    }

    pub(super) fn transfer(&mut self, mut transfer: Transfer) {
        let (fd, memory) =
            (Fd(transfer.file.as_raw_fd()), transfer.memory[..transfer.length].as_mut_ptr());
        let length = u32::try_from(transfer.length).expect("a batch is far below 4 GiB");
        let entry = if transfer.is_write {
            opcode::Write::new(fd, memory, length).offset(transfer.offset).build()
        } else {
            opcode::Read::new(fd, memory, length).offset(transfer.offset).build()
        };
        self.hold(entry, Held::Transfer(transfer));
    }

    pub(super) fn wake(&mut self, tag: u64, address: &OwnedFd) {
        let entry =
            opcode::MsgRingData::new(Fd(address.as_raw_fd()), 0, user_data(IGNORED, 0), None);
        self.push(&entry.build().flags(Flags::SKIP_SUCCESS).user_data(user_data(WAKE, tag)));
    }

    pub(super) fn recycle(&mut self, buffer: Buffer) {
        self.buffers.as_mut().expect("it came from them").recycle(buffer);
    }

    pub(super) fn wait(&mut self, wait: Wait) -> bool {
        // `push` submits a full queue early, which may already have brought events.
        let has_events = self.completions.iter().any(Completion::is_event);
        let events = self.enter(if has_events { Wait::NOT } else { wait });
        if self.features.deferred && events >= DEFERRED_AT_ONCE {
            for _ in 0..FETCHES_MAX {
                if self.enter(Wait::NOT) < DEFERRED_AT_ONCE {
                    break;
                }
            }
        }
        has_events || events > 0
    }

    /// Whether a wait would find an event. Makes no system call.
    pub(super) fn is_ready(&mut self) -> bool {
        self.queues.submission().taskrun() || !self.queues.completion().is_empty()
    }

    fn hold(&mut self, entry: Entry, held: Held) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.held.push(None);
            self.held.len() - 1
        });
        self.held[place] = Some(held);
        self.push(&entry.user_data(user_data(HELD, place as u64)));
    }

    fn push(&mut self, entry: &Entry) {
        // SAFETY: an entry points only to heap memory in `held`, which stays untouched until its completion.
        while unsafe { self.queues.submission().push(entry) }.is_err() {
            self.enter(Wait::NOT);
        }
    }

    /// Submits and waits in one system call. Returns the number of events.
    fn enter(&mut self, wait: Wait) -> usize {
        calls::count();
        let queued = u32::try_from(self.queues.submission().len()).expect("the queue is small");
        let immediate = std::mem::take(&mut self.immediate);
        let wanted = if wait.events == 0 { 0 } else { wait.events + immediate };
        let wanted = wanted.min(self.queues.params().cq_entries());
        let timeout = Timespec::from(Duration::from_micros(wait.at_most.0));
        let arguments = SubmitArgs::new().timespec(&timeout);
        // SAFETY: `SubmitArgs` is the `io_uring_getevents_arg` that EXT_ARG announces, and outlives the call.
        let entered = unsafe {
            self.queues.submitter().enter(queued, wanted, self.enter_flags, Some(&arguments))
        };
        if let Err(error) = entered
            // The time is up, a signal came, or the kernel is short of something until completions are taken.
            && !matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY | libc::ENOMEM))
        {
            die("waiting for I/O", &error);
        }
        if self.queues.submission().is_empty() {
            self.closing.clear();
        }
        self.reap().saturating_sub(immediate as usize)
    }

    fn reap(&mut self) -> usize {
        let Self { queues, buffers, held, free, completions, .. } = self;
        let entries = queues.completion();
        let count = entries.len();
        for entry in entries {
            let tag = entry.user_data() & TAG_MAX;
            match entry.user_data() >> TAG_BITS {
                READABLE => completions.push(Completion::Readable(tag)),
                WRITABLE => completions.push(Completion::Writable(tag)),
                BYTES => received(tag, &entry, buffers.as_ref().expect("it was used"), completions),
                HELD => {
                    let place = usize::try_from(tag).expect("it was a place");
                    free.push(place);
                    completions.push(
                        match held[place].take().expect("an operation completes once") {
                            Held::Send(tag, bytes) => {
                                Completion::Sent(tag, bytes, result_of(&entry))
                            }
                            Held::Transfer(transfer) => {
                                Completion::Transferred(transfer, result_of(&entry))
                            }
                        },
                    );
                }
                WAKE => completions.push(Completion::NotWoken(tag)),
                _ => {}
            }
        }
        count
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        // The kernel may still be using these buffers.
        self.held.drain(..).for_each(std::mem::forget);
    }
}

/// Checks that a ring can be made, probed and entered, with the least locked memory.
pub(crate) fn probe_io_uring() -> io::Result<()> {
    probe(&IoUring::new(1)?).map(drop)
}

/// Lists the operations of a new ring. Fails before Linux 5.11, and if a seccomp profile refuses one of the ring's calls.
fn probe(ring: &IoUring) -> io::Result<Probe> {
    if !ring.params().is_feature_ext_arg() {
        return Err(io::Error::from_raw_os_error(libc::ENOSYS));
    }
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe)?;
    ring.submit().map(|_| probe)
}

fn received(
    tag: u64,
    entry: &cqueue::Entry,
    buffers: &ReceiveBuffers,
    completions: &mut Vec<Completion>,
) {
    let result = result_of(entry);
    if let Some(id) = cqueue::buffer_select(entry.flags()) {
        // SAFETY: this completion reports it.
        let buffer = unsafe { buffers.take(id, *result.as_ref().unwrap_or(&0)) };
        completions.push(Completion::Received(tag, buffer));
    }
    if !cqueue::more(entry.flags()) {
        completions.push(match result {
            Err(error)
                if !matches!(
                    error.raw_os_error(),
                    Some(libc::ENOBUFS | libc::ECANCELED | libc::EAGAIN | libc::EINTR)
                ) =>
            {
                Completion::Broken(tag, error)
            }
            // A plain read finds the end of the stream, or the bytes for which no buffer was left.
            _ => Completion::Readable(tag),
        });
    }
}

fn result_of(entry: &cqueue::Entry) -> io::Result<usize> {
    usize::try_from(entry.result()).map_err(|_| io::Error::from_raw_os_error(-entry.result()))
}

fn user_data(kind: u64, tag: u64) -> u64 {
    assert!(tag <= TAG_MAX, "tag {tag:x}");
    kind << TAG_BITS | tag
}
