//! Runs connections on one thread with `poll(2)`, if glommio cannot start.
//!
//! A connection uses no descriptor besides its socket, because the node's descriptor limits apply only to sockets.

use std::cell::Cell;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_lite::future::BoxedLocal;
use futures_lite::{AsyncRead, AsyncWrite, StreamExt};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use super::timeout::POLL_INTERVAL;

/// A minimal executor. Its eventfd is readable from a wake-up until the next loop iteration.
pub(super) struct EventFdExecutor(OwnedFd);

impl EventFdExecutor {
    pub(super) fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)))
    }

    /// Serves incoming connections until the channel closes. They are few, so each iteration polls them all.
    pub(super) fn run<T>(
        self: &Arc<Self>,
        arrivals: &flume::Receiver<(TcpStream, T)>,
        serve: impl Fn(PolledStream, T) -> BoxedLocal<()>,
    ) {
        let waker = Waker::from(self.clone());
        let context = &mut Context::from_waker(&waker);
        let (mut arrivals, mut tasks) = (arrivals.stream(), Vec::new());
        loop {
            while let Poll::Ready(arrival) = arrivals.poll_next(context) {
                let Some((stream, details)) = arrival else { return };
                if stream.set_nonblocking(true).is_ok() {
                    let socket =
                        Rc::new(Socket { stream, awaited_events: Cell::new(PollFlags::empty()) });
                    tasks.push((socket.clone(), serve(PolledStream(socket), details)));
                }
            }
            tasks.retain_mut(|(_, task)| task.as_mut().poll(context).is_pending());
            let mut watched = vec![PollFd::new(&self.0, PollFlags::IN)];
            watched.extend(tasks.iter().filter_map(|(socket, _)| socket.take_poll_fd()));
            let timeout = Timespec::try_from(POLL_INTERVAL).ok().filter(|_| !tasks.is_empty());
            // Ignore errors: a spurious wake-up is harmless, and the read fails only if no wake-up is pending.
            _ = poll(&mut watched, timeout.as_ref());
            _ = rustix::io::read(&self.0, &mut [0; 8]);
        }
    }
}

impl Wake for EventFdExecutor {
    fn wake(self: Arc<Self>) {
        // The write fails only when the counter is full, and then the descriptor is readable anyway.
        _ = rustix::io::write(&self.0, bytemuck::bytes_of(&1_u64));
    }
}

struct Socket {
    stream: TcpStream,
    /// The events on which I/O would have blocked in this loop iteration.
    awaited_events: Cell<PollFlags>,
}

impl Socket {
    /// Takes the socket's poll entry. Returns `None` if no event is awaited, since a hang-up would otherwise end every
    /// `poll` at once.
    fn take_poll_fd(&self) -> Option<PollFd<'_>> {
        let awaited = self.awaited_events.replace(PollFlags::empty());
        (!awaited.is_empty()).then(|| PollFd::new(&self.stream, awaited))
    }

    fn try_io(
        &self,
        event: PollFlags,
        call: impl FnOnce(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        match call(&self.stream) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.awaited_events.update(|awaited| awaited | event);
                Poll::Pending
            }
            result => Poll::Ready(result),
        }
    }
}

/// A non-blocking socket that tells its [`EventFdExecutor`] what to wait for.
pub(super) struct PolledStream(Rc<Socket>);

impl AsyncRead for PolledStream {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.0.try_io(PollFlags::IN, |mut stream| stream.read(buffer))
    }
}

impl AsyncWrite for PolledStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.try_io(PollFlags::OUT, |mut stream| stream.write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
