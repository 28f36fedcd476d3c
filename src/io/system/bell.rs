//! How one thread wakes another that waits for I/O.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Wake;

use rustix::event::{EventfdFlags, eventfd};

use super::calls;

/// An eventfd: readable from when it is rung until it is silenced.
#[derive(Debug)]
pub(crate) struct Bell(OwnedFd);

impl Bell {
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)))
    }

    pub(crate) fn ring(&self) {
        calls::count();
        // Fails only when the counter is full, and then it is readable anyway.
        let _ = rustix::io::write(&self.0, bytemuck::bytes_of(&1_u64));
    }

    /// Silences the bell. Returns whether it was rung.
    #[cfg(any(test, feature = "bench"))]
    pub(crate) fn silence(&self) -> bool {
        rustix::io::read(&self.0, &mut [0; 8]).is_ok()
    }
}

impl AsFd for Bell {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.ring();
    }
}

/// Where background threads leave results for a core. The core looks there only when its bell has rung.
pub(crate) struct Mailbox<T> {
    sender: Sender<T>,
    bell: Arc<Bell>,
}

impl<T> Mailbox<T> {
    pub(crate) fn new(bell: &Arc<Bell>) -> (Self, Receiver<T>) {
        let (sender, receiver) = channel();
        (Self { sender, bell: bell.clone() }, receiver)
    }

    /// Leaves a result for the core, and rings its bell. Does nothing once the core has stopped.
    pub(crate) fn post(&self, item: T) {
        if self.sender.send(item).is_ok() {
            self.bell.ring();
        }
    }
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Self { sender: self.sender.clone(), bell: self.bell.clone() }
    }
}
