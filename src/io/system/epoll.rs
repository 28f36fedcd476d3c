//! A core's [`Ring`](super::Ring) for systems that forbid `io_uring`, as most containers do.
//!
//! Sends are made at once, each watch is a one-shot registration, and threads perform file I/O. A registration that has
//! fired reports nothing more, so an unwatched socket may be dropped or given to another core without notice.
//!
//! Source: `epoll(7)`.

use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use sunstar_base::Micros;
use sunstar_base::collections::Map;

use super::failure::die;
use super::file_io_threads::FileIoThreads;
use super::notifier::EventFdNotifier;
use super::operations::{Completion, FileIo, Interest, WaitParams};
use super::syscall_count;

/// The epoll ID of the eventfd that signals completed file I/O. It is higher than any ID that callers may use.
const FILE_IO_TAG: u64 = u64::MAX;
/// The maximum number of events per `epoll_wait`. The kernel returns the remainder in later calls.
const EVENTS_MAX: usize = 1_024;

pub(crate) struct Epoll {
    descriptor: OwnedFd,
    /// Each polled file descriptor and the events still awaited on it, by the caller's operation ID (tag).
    watches: Map<u64, (RawFd, EventFlags)>,
    file_io_threads: FileIoThreads,
    /// Whether a failed epoll registration has already been logged.
    logged_register_error: bool,
    events: Vec<Event>,
    pub(super) completions: Vec<Completion>,
}

impl Epoll {
    pub(super) fn new() -> io::Result<Self> {
        let (descriptor, notifier) =
            (epoll::create(CreateFlags::CLOEXEC)?, EventFdNotifier::new()?);
        let flags = EventFlags::IN | EventFlags::ET;
        epoll::add(&descriptor, &*notifier, EventData::new_u64(FILE_IO_TAG), flags)?;
        // Reduce the timer slack: the default of 50 µs is as long as many of a core's waits.
        _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1_000));
        Ok(Self {
            descriptor,
            watches: Map::default(),
            file_io_threads: FileIoThreads::start(&notifier)?,
            logged_register_error: false,
            events: Vec::with_capacity(EVENTS_MAX),
            completions: Vec::new(),
        })
    }

    pub(super) fn watch_fd(&mut self, tag: u64, fd: BorrowedFd<'_>, interest: Interest) {
        let watch = self.watches.entry(tag).or_insert((fd.as_raw_fd(), EventFlags::empty()));
        watch.1 |= epoll_flags(interest);
        self.register(tag);
    }

    /// Cancels a watch. Its one-shot registration stays in the kernel, and a later event is ignored.
    pub(super) fn cancel(&mut self, tag: u64, interest: Interest) {
        self.report_ready_events(tag, epoll_flags(interest));
    }

    pub(super) fn submit_file_io(&mut self, transfer: FileIo) {
        self.file_io_threads.submit(transfer);
    }

    /// Waits for I/O. Returns after the first event, even if `wait.min_events` is higher.
    pub(super) fn wait(&mut self, wait: WaitParams) -> bool {
        let may_sleep = wait.min_events > 0
            && !self.completions.iter().any(Completion::counts_toward_min_events);
        match self.fetch_events(if may_sleep { wait.timeout } else { Micros(0) }) {
            Ok(()) | Err(Errno::INTR) => {}
            Err(error) => die("waiting for I/O", &error),
        }
        // Report completed file I/O first, because its clients have waited longest.
        self.completions.extend(std::iter::from_fn(|| self.file_io_threads.take_completion()));
        let mut events = std::mem::take(&mut self.events);
        for Event { flags, data } in events.drain(..) {
            let has_ended = flags.intersects(EventFlags::ERR | EventFlags::HUP);
            self.report_ready_events(data.u64(), if has_ended { EventFlags::all() } else { flags });
            self.register(data.u64());
        }
        self.events = events;
        self.completions.iter().any(Completion::counts_toward_min_events)
    }

    /// Yields the CPU if file I/O threads have work, because they share it with this pinned, busy-polling thread.
    pub(super) fn yield_to_io_threads(&self) {
        if self.file_io_threads.is_busy() {
            std::thread::yield_now();
        }
    }

    /// Waits for events. Before Linux 5.11 `epoll` timeouts are whole milliseconds, so the timeout is rounded down, and
    /// `ppoll` handles waits under 1 ms.
    fn fetch_events(&mut self, at_most: Micros) -> Result<(), Errno> {
        let timespec = |span: Duration| Timespec::try_from(span).expect("fewer than 2^63 seconds");
        if (1..1_000).contains(&at_most.0) {
            syscall_count::count_syscall();
            let mut watched = [PollFd::new(&self.descriptor, PollFlags::IN)];
            if poll(&mut watched, Some(&timespec(at_most.into())))? == 0 {
                return Ok(());
            }
        }
        syscall_count::count_syscall();
        let timeout = timespec(Duration::from_millis(at_most.0 / 1_000));
        epoll::wait(&self.descriptor, spare_capacity(&mut self.events), Some(&timeout)).map(drop)
    }

    /// Registers the descriptor identified by `tag` with epoll (`EPOLLONESHOT`) for the events it awaits, if any.
    #[expect(unsafe_code, reason = "a watch knows its descriptor only by number, as on io_uring")]
    fn register(&mut self, tag: u64) {
        let Some(&(number, awaited)) = self.watches.get(&tag) else { return };
        // SAFETY: the owner keeps a descriptor open until its watches have completed or are cancelled.
        let watched = unsafe { BorrowedFd::borrow_raw(number) };
        let (data, flags) = (EventData::new_u64(tag), awaited | EventFlags::ONESHOT);
        syscall_count::count_syscall();
        let registered = match epoll::modify(&self.descriptor, watched, data, flags) {
            Err(Errno::NOENT) => epoll::add(&self.descriptor, watched, data, flags),
            modified => modified,
        };
        // The kernel is out of memory or watches. Report a spurious event, so that the socket's owner retries its I/O
        // and registers again.
        if let Err(error) = registered {
            if !std::mem::replace(&mut self.logged_register_error, true) {
                tracing::warn!(%error, "a socket cannot be watched, so the core spins: raise fs.epoll.max_user_watches");
            }
            self.report_ready_events(tag, awaited);
        }
    }

    /// Reports those of `events` that the descriptor identified by `tag` awaits, and stops polling for them.
    fn report_ready_events(&mut self, tag: u64, events: EventFlags) {
        let Some((_, awaited)) = self.watches.get_mut(&tag) else { return };
        let ended = *awaited & events;
        *awaited -= ended;
        if awaited.is_empty() {
            self.watches.remove(&tag);
        }
        self.completions
            .extend(ended.contains(EventFlags::OUT).then_some(Completion::Writable(tag)));
        self.completions
            .extend(ended.contains(EventFlags::IN).then_some(Completion::Readable(tag)));
    }
}

/// Maps an interest to epoll flags. A multishot receive falls back to polling for readability.
const fn epoll_flags(interest: Interest) -> EventFlags {
    match interest {
        Interest::Readable | Interest::MultishotReceive => EventFlags::IN,
        Interest::Writable => EventFlags::OUT,
    }
}
