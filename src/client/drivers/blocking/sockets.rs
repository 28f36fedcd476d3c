//! Non-blocking sockets of any number of clients behind one epoll instance.
//!
//! Every socket is registered once, edge-triggered for both directions: in the steady state a turn costs one wait, and
//! a send and a receive per active connection.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::time::Timespec;
use sunstar_base::{ConnectionId, Micros, Time, Unreachable};

use crate::api::Access;
use crate::core::Action;
use crate::drivers::machine::Machine;
use crate::drivers::transport::Transport;

/// The sockets of one thread's client cores.
pub struct Sockets {
    epoll: OwnedFd,
    security_config: Access,
    /// The open sockets by epoll token. Tokens are never reused.
    by_token: BTreeMap<u64, Socket>,
    /// The token of each core's connection.
    token_by_connection: BTreeMap<(usize, ConnectionId), u64>,
    next_token: u64,
    /// Addresses that failed to connect. The next attempt tries another address of the same host.
    failed_addresses: Unreachable<SocketAddr>,
    /// The unhandled events of the last `wait`, consumed from the back. An `epoll::Event` could not move to another thread.
    events: Vec<(u64, EventFlags)>,
    buffer: Box<[u8]>,
}

#[derive(Debug)]
struct Socket {
    /// The index of the client core that owns this socket.
    client_index: usize,
    connection: ConnectionId,
    address: SocketAddr,
    stream: TcpStream,
    transport: Transport,
    /// Whether the connection has been reported to the core as established.
    established: bool,
}

impl fmt::Debug for Sockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sockets({})", self.by_token.len())
    }
}

/// A readiness event for one socket.
#[derive(Clone, Copy, Debug)]
pub struct Readiness {
    token: u64,
    flags: EventFlags,
    /// The index of the client core that owns the socket, as passed to `perform`.
    pub owner: usize,
}

const READ_BUFFER_BYTES: usize = 256 << 10;

const EVENTS_MAX: usize = 256;

impl Sockets {
    /// Creates an empty socket set.
    ///
    /// # Errors
    /// If the system has no descriptor left.
    pub fn new() -> io::Result<Self> {
        Self::with_access(Access::default())
    }

    /// Creates an empty socket set that uses the TLS settings of `access`.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_access(access: Access) -> io::Result<Self> {
        Ok(Self {
            security_config: access,
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            by_token: BTreeMap::new(),
            token_by_connection: BTreeMap::new(),
            next_token: 1,
            failed_addresses: Unreachable::default(),
            events: Vec::with_capacity(EVENTS_MAX),
            buffer: vec![0; READ_BUFFER_BYTES].into_boxed_slice(),
        })
    }

    /// Performs the connects, sends and closes that the client `core` requests. Later events name it by `owner`.
    pub fn perform(&mut self, owner: usize, core: &mut impl Machine, now: Time) {
        while let Some(action) = core.poll_action() {
            match action {
                Action::Connect { connection, address } => {
                    if let Err(error) = self.connect(owner, connection, &address) {
                        tracing::debug!(%address, %error, "cannot connect");
                        core.handle_closed(connection, now);
                    }
                }
                Action::Send { connection } => {
                    if let Some(&token) = self.token_by_connection.get(&(owner, connection)) {
                        self.flush(token, core, now);
                    }
                }
                Action::Close { connection } => self.remove(owner, connection),
            }
        }
    }

    /// Waits for a socket event, for at most `timeout`. May return early.
    pub fn wait(&mut self, timeout: Option<Micros>) {
        let timespec = |span: Duration| Timespec::try_from(span).expect("at most an hour");
        // Before Linux 5.11, `epoll` counts in milliseconds. So a longer wait is rounded down, and `ppoll` times a
        // shorter one.
        if let Some(span @ Micros(1..1_000)) = timeout {
            _ = poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&timespec(span.into())));
        }
        let millis = timeout.map(|span| Duration::from_millis(span.0 / 1_000));
        let timeout = millis.map(|span| timespec(span.min(Duration::from_hours(1))));
        self.events.clear();
        match epoll::wait(&self.epoll, &mut [MaybeUninit::uninit(); EVENTS_MAX], timeout.as_ref()) {
            Ok((ready, _)) => self.events.extend(ready.iter().map(|it| (it.data.u64(), it.flags))),
            // A signal ends the wait early; the caller waits again.
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => panic!("waiting for sockets: {error}"),
        }
    }

    /// Returns the next event from the last `wait`.
    pub fn take_ready(&mut self) -> Option<Readiness> {
        loop {
            let (token, flags) = self.events.pop()?;
            // The connection may have been closed after the event was reported.
            if let Some(socket) = self.by_token.get(&token) {
                return Some(Readiness { token, flags, owner: socket.client_index });
            }
        }
    }

    /// Performs the I/O for a readiness event, and reports the results to `core`, which must own the event's socket.
    ///
    /// # Panics
    /// May panic if the event belongs to another core.
    pub fn handle(&mut self, ready: Readiness, core: &mut impl Machine, now: Time) {
        let Readiness { token, flags, .. } = ready;
        if !self.finish_connect(token, flags, core, now) {
            return;
        }
        let is_ending = flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
        if is_ending || flags.contains(EventFlags::IN) {
            self.receive(token, is_ending, core, now);
        }
        if flags.contains(EventFlags::OUT) {
            self.flush(token, core, now);
        }
    }

    fn connect(
        &mut self,
        client_index: usize,
        connection: ConnectionId,
        address: &str,
    ) -> io::Result<()> {
        let token = self.next_token;
        self.next_token += 1;
        let transport = Transport::new(address, &self.security_config)?;
        let addresses: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
        let address = self.failed_addresses.choose(&addresses).ok_or(ErrorKind::NotFound)?;
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = rustix::net::socket_with(family, SocketType::STREAM, flags, None)?;
        match rustix::net::connect(&socket, &address) {
            Ok(()) | Err(rustix::io::Errno::INPROGRESS) => {}
            Err(error) => {
                self.failed_addresses.note(address);
                return Err(error.into());
            }
        }
        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        let interest = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(&self.epoll, &stream, EventData::new_u64(token), interest)?;
        let socket =
            Socket { client_index, connection, address, stream, transport, established: false };
        self.by_token.insert(token, socket);
        self.token_by_connection.insert((client_index, connection), token);
        Ok(())
    }

    /// Completes a pending connect and reports it to the core. Returns whether the connection is established.
    fn finish_connect(
        &mut self,
        token: u64,
        flags: EventFlags,
        core: &mut impl Machine,
        now: Time,
    ) -> bool {
        let Some(socket) = self.by_token.get_mut(&token) else { return false };
        if socket.established {
            return true;
        }
        if flags.intersects(EventFlags::ERR | EventFlags::HUP) {
            self.fail_connection(token, core, now);
            return false;
        }
        if flags.contains(EventFlags::OUT) {
            socket.established = true;
            core.handle_connected(socket.connection, now);
        }
        socket.established
    }

    /// Passes received bytes to the core. With `is_ending`, reads on to EOF, which triggers no further epoll event.
    fn receive(&mut self, token: u64, is_ending: bool, core: &mut impl Machine, now: Time) {
        while let Some(socket) = self.by_token.get_mut(&token) {
            match socket.stream.read(&mut self.buffer) {
                Ok(0) => return self.fail_connection(token, core, now),
                Ok(count) => {
                    let bytes = &self.buffer[..count];
                    if socket.transport.on_received(core, socket.connection, bytes, now).is_err() {
                        // Send the TLS alert, so that the server learns why the connection closes.
                        self.flush(token, core, now);
                        return self.fail_connection(token, core, now);
                    }
                    if count < self.buffer.len() && !is_ending {
                        // A short read has drained the socket. New data will trigger another event.
                        return;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return self.fail_connection(token, core, now),
            }
        }
    }

    /// Writes the connection's unsent bytes until the socket would block. The rest is sent once it is writable.
    fn flush(&mut self, token: u64, core: &mut impl Machine, now: Time) {
        let Some(socket) = self.by_token.get_mut(&token) else { return };
        loop {
            let Ok(unsent) = socket.transport.unsent(core, socket.connection) else {
                return self.fail_connection(token, core, now);
            };
            if unsent.is_empty() || !socket.established {
                return;
            }
            match socket.stream.write(unsent) {
                Ok(count) => socket.transport.on_sent(core, socket.connection, count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return self.fail_connection(token, core, now),
            }
        }
    }

    /// Removes a broken connection and reports it to the core.
    fn fail_connection(&mut self, token: u64, core: &mut impl Machine, now: Time) {
        if let Some(socket) = self.by_token.remove(&token) {
            self.token_by_connection.remove(&(socket.client_index, socket.connection));
            if !socket.established {
                self.failed_addresses.note(socket.address);
            }
            core.handle_closed(socket.connection, now);
        }
    }

    /// Closes a connection at the core's request. Dropping the stream also removes it from epoll.
    fn remove(&mut self, owner: usize, connection: ConnectionId) {
        let Some(token) = self.token_by_connection.remove(&(owner, connection)) else { return };
        if let Some(socket) = self.by_token.remove(&token)
            && !socket.established
        {
            // The connection attempt timed out.
            self.failed_addresses.note(socket.address);
        }
    }
}
