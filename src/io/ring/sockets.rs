//! A core's socket table. It tracks modified sockets, so that idle ones cost the event loop nothing.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use sunstar_pool::{Part, Pool};
use sunstar_tls::Tunnel;

use super::role::Role;
use super::socket::{DetachedSocket, Socket};
use crate::system::{Ring, WaitParams, socket_buffers};

/// A socket's ID, which also tags its I/O operations. It is unique on its core for the life of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Token(pub(super) u64);

/// The number of low bits of a socket's `Token` that hold its table index. The high bits are a generation counter.
const TOKEN_SOCKET_INDEX_BITS: u32 = 16;
/// The maximum number of sockets per core.
const SOCKETS_MAX: usize = 1 << TOKEN_SOCKET_INDEX_BITS;
const RESERVED_PEER_SOCKETS: usize = 4_096;

/// The unsent output that the kernel may hold for a new client is this, divided among the core's sockets, within these
/// bounds. More saves turns for a fast client, and hides the progress of a slow one.
const KERNEL_OUTPUT_BYTES: usize = 2 << 20;
const KERNEL_OUTPUT_BYTES_EACH_MIN: usize = 4 << 10;
const KERNEL_OUTPUT_BYTES_EACH_MAX: usize = 64 << 10;

/// A core with this many sockets saves on their receive buffers.
pub(super) const CROWD_SOCKETS_MIN: usize = 256;

impl Token {
    fn index(self) -> usize {
        usize::try_from(self.0 % SOCKETS_MAX as u64).expect("16 bits fit")
    }
}

pub(super) struct Sockets {
    entries: Vec<TableEntry>,
    free_indexes: Vec<usize>,
    /// The sockets that may have changed since I/O was last submitted, without duplicates.
    peers_with_io_to_submit: Vec<Token>,
    clients_with_io_to_submit: Vec<Token>,
    /// Sockets that may have buffered input ready to process.
    with_input_ready: Vec<Token>,
    pool: Pool,
}

struct TableEntry {
    /// The ID of the socket that occupies this table entry, or that last did.
    token: Token,
    has_io_to_submit: bool,
    socket: Option<Socket>,
}

impl Sockets {
    pub(super) const fn new(pool: Pool) -> Self {
        Self {
            entries: Vec::new(),
            free_indexes: Vec::new(),
            peers_with_io_to_submit: Vec::new(),
            clients_with_io_to_submit: Vec::new(),
            with_input_ready: Vec::new(),
            pool,
        }
    }

    /// Adds a connection to the table. Logs the error and returns `None` on failure.
    pub(super) fn insert(&mut self, detached: DetachedSocket, role: Role) -> Option<Token> {
        let address = detached.address;
        let inserted = self.try_insert(detached, role);
        inserted
            .inspect_err(|error| tracing::warn!(%address, ?role, %error, "connection not accepted"))
            .ok()
    }

    /// Starts connecting if `may_keep` accepts the new descriptor. Output is queued until connected.
    pub(super) fn connect(
        &mut self,
        address: SocketAddr,
        tls: Option<Tunnel>,
        role: Role,
        may_keep: impl FnOnce(&OwnedFd) -> bool,
    ) -> Option<Token> {
        let tls = tls.map(Box::new);
        let inserted = connect(address, may_keep)
            .and_then(|detached| self.try_insert(DetachedSocket { tls, ..detached }, role));
        inserted
            .inspect_err(|error| tracing::debug!(%address, ?role, %error, "cannot connect"))
            .ok()
    }

    pub(super) fn get(&self, token: Token) -> Option<&Socket> {
        self.entries.get(token.index()).filter(|entry| entry.token == token)?.socket.as_ref()
    }

    /// Borrows a socket mutably, and marks it for the next submission to the ring.
    pub(super) fn get_mut(&mut self, token: Token) -> Option<&mut Socket> {
        let entry = self.entries.get_mut(token.index()).filter(|entry| entry.token == token)?;
        let socket = entry.socket.as_mut()?;
        if !std::mem::replace(&mut entry.has_io_to_submit, true) {
            let is_client = socket.role.is_client();
            let list = if is_client {
                &mut self.clients_with_io_to_submit
            } else {
                &mut self.peers_with_io_to_submit
            };
            list.push(token);
        }
        Some(socket)
    }

    pub(super) fn set_role(&mut self, token: Token, role: Role) {
        if let Some(socket) = self.get_mut(token) {
            socket.role = role;
        }
    }

    /// Takes a socket out of the table. The caller must [`close`](Socket::close) it.
    pub(super) fn remove(&mut self, token: Token) -> Option<Socket> {
        self.get(token)?;
        self.free_indexes.push(token.index());
        self.entries[token.index()].socket.take()
    }

    /// Detaches a socket after its handshake. `rest` holds the bytes read beyond the handshake.
    pub(super) fn detach(&mut self, token: Token, rest: &[u8]) -> Option<DetachedSocket> {
        self.remove(token)?.detach(rest)
    }

    /// Unless `may_stream`, the kernel has no buffers to receive into, and sockets are only watched.
    pub(super) fn submit_peer_io(&mut self, ring: &mut Ring, may_stream: bool) {
        let tokens = &mut self.peers_with_io_to_submit;
        submit_socket_io(tokens, &mut self.entries, &mut self.with_input_ready, ring, may_stream);
    }

    pub(super) fn submit_client_io(&mut self, ring: &mut Ring, may_stream: bool) {
        let tokens = &mut self.clients_with_io_to_submit;
        submit_socket_io(tokens, &mut self.entries, &mut self.with_input_ready, ring, may_stream);
    }

    /// Buffers received bytes that cannot be consumed yet.
    pub(super) fn append_input(&mut self, token: Token, bytes: &[u8]) {
        let Some(socket) = self.get_mut(token) else { return };
        let was_unread = socket.is_input_ready();
        socket.append_input(bytes);
        if socket.is_input_ready() && !was_unread {
            self.with_input_ready.push(token);
        }
    }

    pub(super) fn has_input_ready(&self) -> bool {
        !self.with_input_ready.is_empty()
    }

    pub(super) fn pop_input_ready(&mut self) -> Option<Token> {
        self.with_input_ready.pop()
    }

    pub(super) fn all_sent(&self) -> bool {
        self.clients().all(|(_, socket)| socket.unsent_bytes() == 0)
    }

    pub(super) fn matching_tokens(&self, wanted: impl Fn(&Socket) -> bool) -> Vec<Token> {
        self.all().filter(|(_, socket)| wanted(socket)).map(|(token, _)| token).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.free_indexes.len()
    }

    /// Ends all connections, when the core stops.
    pub(super) fn close_all(self, ring: &mut Ring) {
        for TableEntry { token, socket, .. } in self.entries {
            let Some(mut socket) = socket else { continue };
            if socket.role.is_client() && socket.flush().is_ok() {
                socket.shutdown_and_drain();
            }
            socket.close(token.0, ring);
        }
        ring.wait_blocking(WaitParams::NON_BLOCKING);
    }

    pub(super) fn clients(&self) -> impl Iterator<Item = (Token, &Socket)> {
        self.all().filter(|(_, socket)| socket.role.is_client())
    }

    fn all(&self) -> impl Iterator<Item = (Token, &Socket)> {
        self.entries.iter().filter_map(|entry| Some((entry.token, entry.socket.as_ref()?)))
    }

    fn try_insert(&mut self, detached: DetachedSocket, role: Role) -> io::Result<Token> {
        let max = SOCKETS_MAX - if role.is_client() { RESERVED_PEER_SOCKETS } else { 0 };
        if self.len() >= max {
            return Err(io::Error::other(format!("{max} connections on this core")));
        }
        // A socket's role may change, but never from client to peer.
        let part = if role.is_client() { Part::Short } else { Part::Raft };
        if role.is_client() {
            let share = KERNEL_OUTPUT_BYTES / self.len().max(1);
            let bytes = share.clamp(KERNEL_OUTPUT_BYTES_EACH_MIN, KERNEL_OUTPUT_BYTES_EACH_MAX);
            socket_buffers::limit_unsent_output(&detached.stream, bytes);
            if self.len() < CROWD_SOCKETS_MIN {
                socket_buffers::hold_input(&detached.stream, false, true);
            }
        }
        let socket = Some(Socket::new(detached, role, self.pool.charge(part, 0))?);
        let number = self.free_indexes.pop().unwrap_or_else(|| {
            let token = Token(self.entries.len() as u64);
            self.entries.push(TableEntry { token, has_io_to_submit: false, socket: None });
            token.index()
        });
        let token = Token(self.entries[number].token.0 + SOCKETS_MAX as u64);
        self.entries[number] = TableEntry { token, has_io_to_submit: false, socket };
        // `get_mut` marks the socket as changed, so that the event loop starts polling it.
        self.get_mut(token);
        Ok(token)
    }
}

fn submit_socket_io(
    changed: &mut Vec<Token>,
    entries: &mut [TableEntry],
    unread: &mut Vec<Token>,
    ring: &mut Ring,
    may_stream: bool,
) {
    for token in changed.drain(..) {
        let entry = &mut entries[token.index()];
        if let Some(socket) = entry.socket.as_mut().filter(|_| entry.token == token) {
            entry.has_io_to_submit = false;
            socket.submit_io(token.0, ring, may_stream);
            if socket.is_input_ready() {
                unread.push(token);
            }
        }
    }
}

fn connect(
    address: SocketAddr,
    may_keep: impl FnOnce(&OwnedFd) -> bool,
) -> io::Result<DetachedSocket> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(family, SocketType::STREAM, flags, Some(ipproto::TCP))?;
    if !may_keep(&socket) {
        return Err(rustix::io::Errno::MFILE.into());
    }
    match rustix::net::connect(&socket, &address) {
        Ok(()) | Err(rustix::io::Errno::INPROGRESS) => {
            Ok(DetachedSocket::new(socket.into(), address))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
