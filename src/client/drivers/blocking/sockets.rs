//! Non-blocking sockets of any number of clients behind one epoll instance.
//!
//! Every socket is registered once, edge-triggered for both directions: in the steady state a turn
//! costs one wait, and a send and a receive per connection that has something to say.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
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
    access: Access,
    /// By token, the number the kernel returns with an event; tokens are never reused.
    open: BTreeMap<u64, Socket>,
    /// The token of each core's connection.
    tokens: BTreeMap<(usize, ConnectionId), u64>,
    next_token: u64,
    /// Where nobody answered: the next attempt takes another address of the name.
    unreachable: Unreachable<SocketAddr>,
    /// What the last wait brought; taken from the back.
    events: Vec<epoll::Event>,
    /// Where received bytes land before the core takes them.
    buffer: Box<[u8]>,
}

#[derive(Debug)]
struct Socket {
    /// Which core it belongs to.
    owner: usize,
    connection: ConnectionId,
    address: SocketAddr,
    stream: TcpStream,
    transport: Transport,
    /// Whether the core knows that it stands.
    established: bool,
}

impl fmt::Debug for Sockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sockets({})", self.open.len())
    }
}

/// Something happened to a socket.
#[derive(Clone, Copy, Debug)]
pub struct Readiness {
    token: u64,
    flags: EventFlags,
    /// The core it belongs to, as given to `perform`.
    pub owner: usize,
}

/// Bytes taken from a socket at once.
const BUFFER: usize = 256 << 10;

/// Events taken at once.
const EVENTS: usize = 256;

impl Sockets {
    /// No sockets yet.
    ///
    /// # Errors
    /// If the system has no descriptor left.
    pub fn new() -> io::Result<Self> {
        Self::with_access(Access::default())
    }

    /// The same, using the TLS of `access`.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn with_access(access: Access) -> io::Result<Self> {
        Ok(Self {
            access,
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            open: BTreeMap::new(),
            tokens: BTreeMap::new(),
            next_token: 1,
            unreachable: Unreachable::default(),
            events: Vec::with_capacity(EVENTS),
            buffer: vec![0; BUFFER].into_boxed_slice(),
        })
    }

    /// Performs everything that `core`, known here as `owner`, wants done.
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
                    if let Some(&token) = self.tokens.get(&(owner, connection)) {
                        self.flush(token, core, now);
                    }
                }
                Action::Close { connection } => self.remove(owner, connection),
            }
        }
    }

    /// Waits until something happens, or for at most `timeout`. It may return earlier.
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
        let events = rustix::buffer::spare_capacity(&mut self.events);
        match epoll::wait(&self.epoll, events, timeout.as_ref()) {
            // A signal ends the wait early; the caller waits again.
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => panic!("waiting for sockets: {error}"),
        }
    }

    /// The next of the last wait's events.
    pub fn take_ready(&mut self) -> Option<Readiness> {
        loop {
            let event = self.events.pop()?;
            let (token, flags) = (event.data.u64(), event.flags);
            // The connection may have been closed since.
            if let Some(socket) = self.open.get(&token) {
                return Some(Readiness { token, flags, owner: socket.owner });
            }
        }
    }

    /// Tells `core` what happened.
    ///
    /// # Panics
    /// If the event belongs to another core.
    pub fn handle(&mut self, ready: Readiness, core: &mut impl Machine, now: Time) {
        let Readiness { token, flags, .. } = ready;
        if !self.establish(token, flags, core, now) {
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

    fn connect(&mut self, owner: usize, connection: ConnectionId, address: &str) -> io::Result<()> {
        let token = self.next_token;
        self.next_token += 1;
        let transport = Transport::to(address, &self.access)?;
        let addresses: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
        let address = self.unreachable.choose(&addresses).ok_or(ErrorKind::NotFound)?;
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = rustix::net::socket_with(family, SocketType::STREAM, flags, None)?;
        match rustix::net::connect(&socket, &address) {
            Ok(()) | Err(rustix::io::Errno::INPROGRESS) => {}
            Err(error) => {
                self.unreachable.note(address);
                return Err(error.into());
            }
        }
        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        let interest = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(&self.epoll, &stream, EventData::new_u64(token), interest)?;
        let socket = Socket { owner, connection, address, stream, transport, established: false };
        self.open.insert(token, socket);
        self.tokens.insert((owner, connection), token);
        Ok(())
    }

    /// Tells the core once that the connection stands; false if it does not.
    fn establish(
        &mut self,
        token: u64,
        flags: EventFlags,
        core: &mut impl Machine,
        now: Time,
    ) -> bool {
        let Some(socket) = self.open.get_mut(&token) else { return false };
        if socket.established {
            return true;
        }
        let connection = socket.connection;
        if flags.intersects(EventFlags::ERR | EventFlags::HUP) {
            self.lose(token, core, now);
            return false;
        }
        if flags.contains(EventFlags::OUT) {
            socket.established = true;
            core.handle_connected(connection, now);
            return true;
        }
        false
    }

    /// Hands the core what has arrived. An end that came with the last bytes raises no edge of its own.
    fn receive(&mut self, token: u64, is_ending: bool, core: &mut impl Machine, now: Time) {
        while let Some(socket) = self.open.get_mut(&token) {
            match socket.stream.read(&mut self.buffer) {
                Ok(0) => return self.lose(token, core, now),
                Ok(count) => {
                    if socket
                        .transport
                        .received(core, socket.connection, &self.buffer[..count], now)
                        .is_err()
                    {
                        // The alert tells the server why.
                        self.flush(token, core, now);
                        return self.lose(token, core, now);
                    }
                    if count < self.buffer.len() && !is_ending {
                        // The socket is empty; more will raise another edge.
                        return;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return self.lose(token, core, now),
            }
        }
    }

    /// Sends what the core has for the connection, as far as the socket takes it; the rest goes
    /// when the socket has room again.
    fn flush(&mut self, token: u64, core: &mut impl Machine, now: Time) {
        let Some(socket) = self.open.get_mut(&token) else { return };
        loop {
            let Ok(unsent) = socket.transport.unsent(core, socket.connection) else {
                return self.lose(token, core, now);
            };
            if unsent.is_empty() || !socket.established {
                return;
            }
            match socket.stream.write(unsent) {
                Ok(count) => socket.transport.sent(core, socket.connection, count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return self.lose(token, core, now),
            }
        }
    }

    /// The connection broke: the core is told.
    fn lose(&mut self, token: u64, core: &mut impl Machine, now: Time) {
        if let Some(socket) = self.open.remove(&token) {
            self.tokens.remove(&(socket.owner, socket.connection));
            if !socket.established {
                self.unreachable.note(socket.address);
            }
            core.handle_closed(socket.connection, now);
        }
    }

    /// The core closed the connection; dropping the stream also ends its registration.
    fn remove(&mut self, owner: usize, connection: ConnectionId) {
        let Some(token) = self.tokens.remove(&(owner, connection)) else { return };
        if let Some(socket) = self.open.remove(&token)
            && !socket.established
        {
            // The core has lost its patience.
            self.unreachable.note(socket.address);
        }
    }
}
