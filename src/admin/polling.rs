//! Runs connections on one thread by `poll(2)`, where glommio cannot start.
//!
//! A connection takes no descriptor but its socket. The node admits sockets by their numbers, and would not see another.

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

/// The executor. Its descriptor is readable from a wake until the next round.
pub(super) struct Poller(OwnedFd);

impl Poller {
    pub(super) fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)))
    }

    /// Serves each arrival, until their sender is dropped. The connections are few, so every round polls them all.
    pub(super) fn run<T>(
        self: &Arc<Self>,
        arrivals: &flume::Receiver<(TcpStream, T)>,
        serve: impl Fn(Polled, T) -> BoxedLocal<()>,
    ) {
        let waker = Waker::from(self.clone());
        let context = &mut Context::from_waker(&waker);
        let (mut arrivals, mut tasks) = (arrivals.stream(), Vec::new());
        loop {
            while let Poll::Ready(arrival) = arrivals.poll_next(context) {
                let Some((stream, details)) = arrival else { return };
                if stream.set_nonblocking(true).is_ok() {
                    let socket = Rc::new(Socket { stream, awaited: Cell::new(PollFlags::empty()) });
                    tasks.push((socket.clone(), serve(Polled(socket), details)));
                }
            }
            tasks.retain_mut(|(_, task)| task.as_mut().poll(context).is_pending());
            let mut watched = vec![PollFd::new(&self.0, PollFlags::IN)];
            watched.extend(tasks.iter().filter_map(|(socket, _)| socket.take_watch()));
            let timeout = Timespec::try_from(POLL_INTERVAL).ok().filter(|_| !tasks.is_empty());
            // Waking too early does no harm, and the read fails only if there was no wake.
            _ = poll(&mut watched, timeout.as_ref());
            _ = rustix::io::read(&self.0, &mut [0; 8]);
        }
    }
}

impl Wake for Poller {
    fn wake(self: Arc<Self>) {
        // The write fails only when the counter is full, and then the descriptor is readable anyway.
        _ = rustix::io::write(&self.0, bytemuck::bytes_of(&1_u64));
    }
}

struct Socket {
    stream: TcpStream,
    /// The events for which a call would have blocked in this round.
    awaited: Cell<PollFlags>,
}

impl Socket {
    /// A socket that awaits nothing is left out, since its hang-up would end every wait.
    fn take_watch(&self) -> Option<PollFd<'_>> {
        let awaited = self.awaited.replace(PollFlags::empty());
        (!awaited.is_empty()).then(|| PollFd::new(&self.stream, awaited))
    }

    fn attempt(
        &self,
        event: PollFlags,
        call: impl FnOnce(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        match call(&self.stream) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.awaited.update(|awaited| awaited | event);
                Poll::Pending
            }
            result => Poll::Ready(result),
        }
    }
}

/// A non-blocking socket that tells its [`Poller`] what to wait for.
pub(super) struct Polled(Rc<Socket>);

impl AsyncRead for Polled {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        room: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.0.attempt(PollFlags::IN, |mut stream| stream.read(room))
    }
}

impl AsyncWrite for Polled {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.attempt(PollFlags::OUT, |mut stream| stream.write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
