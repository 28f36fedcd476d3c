//! Name resolution, listening sockets and connected sockets.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{self, SocketAddr, ToSocketAddrs};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::thread;
use std::time::Duration;

use async_io::Async;
use futures_channel::oneshot;
use futures_lite::io::BufReader;
use futures_lite::{AsyncBufRead, AsyncWrite, future};
use glommio::net::{Preallocated, TcpListener, TcpStream};
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{SendAncillaryBuffer, SendFlags, Shutdown, getpeername, getsockname, sockopt};

use crate::io::runtime::is_on_epoll;
use crate::io::timers::sleep;

/// The connect timeout for each resolved address. It allows one SYN retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long sent bytes may stay unacknowledged. TCP's own retries grow minutes apart, and would outlast a partition.
const UNACKNOWLEDGED_MILLIS_MAX: u32 = 5_000;
/// How often to try binding a port. A killed process keeps its port until the kernel has torn down its `io_uring`.
const BIND_ATTEMPTS: u32 = 100;
const BIND_PAUSE: Duration = Duration::from_millis(10);
const BUFFER_LEN: usize = 64 << 10;

/// A listening socket, which frees its port when it is dropped.
pub(super) struct ListeningPort(net::TcpListener);

/// A duplicate of a [`ListeningPort`]'s socket, registered with the executor to accept connections.
pub(super) enum Listener {
    Glommio(TcpListener),
    Epoll(Async<net::TcpListener>),
}

/// A connected socket, which one task reads while others write.
pub(super) struct Socket {
    stream: RefCell<Box<dyn Stream>>,
    descriptor: RawFd,
}

/// A socket stream of either the glommio or the `epoll` executor.
trait Stream: AsyncBufRead + AsyncWrite + Unpin {}

impl<S: AsyncBufRead + AsyncWrite + Unpin> Stream for S {}

impl ListeningPort {
    /// Listens on each address of `name` that is this machine's.
    pub(super) async fn bind_all(name: &str) -> io::Result<Vec<Self>> {
        let (mut ports, mut failure) = (Vec::new(), no_address_error());
        for address in resolve_host_name(name).await? {
            match Self::bind(address).await {
                Ok(port) => ports.push(port),
                // Fail if any address is in use. Otherwise two hosts could share a host name by binding one address each.
                Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(error),
                Err(error) => failure = error,
            }
        }
        if ports.is_empty() { Err(failure) } else { Ok(ports) }
    }

    /// Binds with `std`, which sets `SO_REUSEADDR`. glommio would set `SO_REUSEPORT`, letting two hosts share a port.
    async fn bind(address: SocketAddr) -> io::Result<Self> {
        for _ in 1..BIND_ATTEMPTS {
            match net::TcpListener::bind(address) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => sleep(BIND_PAUSE).await,
                result => return result.map(Self),
            }
        }
        net::TcpListener::bind(address).map(Self)
    }

    #[expect(unsafe_code, reason = "glommio takes a socket that others bound only by number")]
    pub(super) fn listener(&self) -> io::Result<Listener> {
        let copy = self.0.try_clone()?;
        if is_on_epoll() {
            return Async::new(copy).map(Listener::Epoll);
        }
        // SAFETY: the descriptor was just given up by its owner, and it is a listening socket.
        Ok(Listener::Glommio(unsafe { TcpListener::from_raw_fd(copy.into_raw_fd()) }))
    }
}

/// Shuts the socket down, because a pending `io_uring` accept would keep it listening even after a close.
impl Drop for ListeningPort {
    fn drop(&mut self) {
        _ = rustix::net::shutdown(&self.0, Shutdown::Read);
    }
}

impl Listener {
    /// Waits for a connection. Returns `None` if its other end has gone already.
    pub(super) async fn accept(&self) -> io::Result<Option<Socket>> {
        Ok(match self {
            Self::Glommio(listener) => Socket::from_glommio_stream(listener.accept().await?).ok(),
            Self::Epoll(listener) => Socket::from_epoll_stream(listener.accept().await?.0).ok(),
        })
    }
}

impl Socket {
    /// Looks `name` up anew, and connects to the first of its addresses that answers.
    pub(super) async fn connect(name: &str) -> io::Result<Self> {
        Self::connect_any(resolve_host_name(name).await?).await
    }

    pub(super) async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<Self> {
        let mut failure = no_address_error();
        for address in addresses {
            let connect = async {
                if is_on_epoll() {
                    Self::from_epoll_stream(Async::<net::TcpStream>::connect(address).await?)
                } else {
                    Self::from_glommio_stream(TcpStream::connect(address).await?)
                }
            };
            let timeout = async {
                sleep(CONNECT_TIMEOUT).await;
                Err(ErrorKind::TimedOut.into())
            };
            match future::or(connect, timeout).await {
                Ok(socket) => return Ok(socket),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Wraps a glommio stream with a buffer, so that receives go through `io_uring` without extra system calls.
    fn from_glommio_stream(stream: TcpStream) -> io::Result<Self> {
        Self::new(stream.as_raw_fd(), Box::new(stream.buffered_with(Preallocated::new(BUFFER_LEN))))
    }

    fn from_epoll_stream(stream: Async<net::TcpStream>) -> io::Result<Self> {
        Self::new(stream.as_raw_fd(), Box::new(BufReader::with_capacity(BUFFER_LEN, stream)))
    }

    fn new(descriptor: RawFd, stream: Box<dyn Stream>) -> io::Result<Self> {
        let socket = Self { stream: stream.into(), descriptor };
        // Detect a TCP self-connect: a dial to a free local port may be assigned that port, and block a host from
        // binding it.
        let is_looped = Some(getsockname(&socket)?) == getpeername(&socket)?;
        // Set `CLOEXEC`, which glommio's accept omits. Otherwise a child process would keep the connection open.
        fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        sockopt::set_tcp_nodelay(&socket, true)?;
        sockopt::set_tcp_user_timeout(&socket, UNACKNOWLEDGED_MILLIS_MAX)?;
        if is_looped { Err(Errno::CONNREFUSED.into()) } else { Ok(socket) }
    }

    /// The other end's IP address and port, for the log.
    pub(super) fn remote_address(&self) -> String {
        let address = getpeername(self).ok().flatten().and_then(|it| SocketAddr::try_from(it).ok());
        address.map_or_else(|| "unknown".to_owned(), |address| address.to_string())
    }

    /// Passes received bytes to `consume`, or an empty slice if the peer has closed the connection.
    pub(super) fn poll_read<T>(
        &self,
        context: &mut Context<'_>,
        consume: impl FnOnce(&[u8]) -> T,
    ) -> Poll<io::Result<T>> {
        let mut stream = self.stream.borrow_mut();
        let bytes = ready!(Pin::new(&mut *stream).poll_fill_buf(context))?;
        let (count, result) = (bytes.len(), consume(bytes));
        Pin::new(&mut *stream).consume(count);
        Poll::Ready(Ok(result))
    }

    /// Writes with a single system call that neither blocks nor raises `SIGPIPE`.
    pub(super) fn write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        Ok(rustix::net::sendmsg(self, slices, &mut SendAncillaryBuffer::default(), flags)?)
    }

    pub(super) fn poll_write(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.write(slices) {
            // The executor's write may raise `SIGPIPE` on a broken socket, but it is the only way to wait for room.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Pin::new(&mut *self.stream.borrow_mut()).poll_write_vectored(context, slices)
            }
            result => Poll::Ready(result),
        }
    }

    /// Ends the connection now, even if a pending `io_uring` read holds the socket. Received data stays readable.
    pub(super) fn shut_down(&self) {
        _ = rustix::net::shutdown(self, Shutdown::Both);
    }
}

impl AsFd for Socket {
    #[expect(unsafe_code, reason = "glommio lends its socket only by number")]
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: `stream` owns the descriptor, and is neither replaced nor dropped before `self`.
        unsafe { BorrowedFd::borrow_raw(self.descriptor) }
    }
}

/// Looks a name up on a thread of its own. On glommio's one blocking thread, a slow name server would hold up the disk.
async fn resolve_host_name(name: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = name.parse() {
        return Ok(vec![address]);
    }
    let (name, (sender, receiver)) = (name.to_owned(), oneshot::channel());
    let resolver = thread::Builder::new().name("raft-resolve".to_owned());
    resolver.spawn(move || _ = sender.send(name.to_socket_addrs()))?;
    let mut addresses = Vec::new();
    for address in receiver.await.map_err(io::Error::other)?? {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

fn no_address_error() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "the name has no address")
}
