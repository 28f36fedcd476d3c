//! Wakes a thread that is waiting for I/O.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Wake;

use rustix::event::{EventfdFlags, eventfd};

use super::syscall_count;

/// An eventfd that is readable from `notify` until `reset`.
#[derive(Debug)]
pub(crate) struct EventFdNotifier(OwnedFd);

impl EventFdNotifier {
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)))
    }

    pub(crate) fn notify(&self) {
        syscall_count::count_syscall();
        // The write fails only if the counter is full, in which case the eventfd is already readable.
        let _ = rustix::io::write(&self.0, bytemuck::bytes_of(&1_u64));
    }

    /// Resets the eventfd. Returns whether it had been notified.
    #[cfg(any(test, feature = "bench"))]
    pub(crate) fn reset(&self) -> bool {
        rustix::io::read(&self.0, &mut [0; 8]).is_ok()
    }
}

impl AsFd for EventFdNotifier {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Wake for EventFdNotifier {
    fn wake(self: Arc<Self>) {
        self.notify();
    }
}

/// The sending half of a channel from background threads to a core. Each send wakes the core.
pub(crate) struct WakingSender<T> {
    sender: Sender<T>,
    notifier: Arc<EventFdNotifier>,
}

impl<T> WakingSender<T> {
    pub(crate) fn new(notifier: &Arc<EventFdNotifier>) -> (Self, Receiver<T>) {
        let (sender, receiver) = channel();
        (Self { sender, notifier: notifier.clone() }, receiver)
    }

    /// Sends a result to the core and wakes it. Does nothing once the core has stopped.
    pub(crate) fn post(&self, item: T) {
        if self.sender.send(item).is_ok() {
            self.notifier.notify();
        }
    }
}

impl<T> Clone for WakingSender<T> {
    fn clone(&self) -> Self {
        Self { sender: self.sender.clone(), notifier: self.notifier.clone() }
    }
}
