//! Starting and waking the port's threads.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::task::Wake;
use std::thread::Builder;

use rustix::event::{EventfdFlags, eventfd};

/// Starts a named thread. The box lets all callers share one copy of the standard library's code for that.
pub(super) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let run: Box<dyn FnOnce() + Send> = Box::new(run);
    Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// A waker that a thread can poll beside its socket: readable from a wake until it is reset.
pub(super) struct PolledWaker(OwnedFd);

impl PolledWaker {
    pub(super) fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)))
    }

    pub(super) fn reset(&self) {
        // The read fails only if there was no wake.
        _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}

impl AsFd for PolledWaker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Wake for PolledWaker {
    fn wake(self: Arc<Self>) {
        // The write fails only when the counter is full, and then the descriptor is readable anyway.
        _ = rustix::io::write(&self.0, bytemuck::bytes_of(&1_u64));
    }
}
