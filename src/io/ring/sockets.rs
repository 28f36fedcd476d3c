//! The table of a core's sockets. It remembers which were changed, so that a turn costs nothing for the others.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use sunstar_tls::Tunnel;

use super::buffers::Buffers;
use super::role::Role;
use super::socket::{Handed, Socket};
use crate::system::{Ring, Wait};

/// A socket's name, and its tag in the ring: unique on its core for the life of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Token(pub(super) u64);

/// Low bits of a token: the index in the table. The rest counts the uses of that entry.
const INDEX_BITS: u32 = 16;
/// Sockets of one core, at most.
const SOCKETS_MAX: usize = 1 << INDEX_BITS;
/// The entries of a core's table that clients leave to connections with other nodes.
const KEPT_FOR_NODES: usize = 4_096;

impl Token {
    fn index(self) -> usize {
        usize::try_from(self.0 % SOCKETS_MAX as u64).expect("16 bits fit")
    }
}

#[derive(Default)]
pub(super) struct Sockets {
    entries: Vec<TableEntry>,
    /// Entries not in use.
    free: Vec<usize>,
    /// Sockets that were borrowed mutably since the last submission, each once.
    changed_nodes: Vec<Token>,
    changed_clients: Vec<Token>,
    /// Sockets that may have input to take.
    unread: Vec<Token>,
    /// The bytes that all sockets hold.
    pub(super) buffers: Buffers,
}

struct TableEntry {
    /// The token of the entry's present or last socket.
    token: Token,
    is_changed: bool,
    socket: Option<Socket>,
}

impl Sockets {
    /// Takes in a connection, or logs why not.
    pub(super) fn insert(&mut self, handed: Handed, role: Role) -> Option<Token> {
        let address = handed.address;
        let inserted = self.try_insert(handed, role);
        inserted
            .inspect_err(|error| tracing::warn!(%address, ?role, %error, "connection not accepted"))
            .ok()
    }

    /// Begins to connect, if the new socket `may_keep` its descriptor. Bytes sent meanwhile wait.
    pub(super) fn connect(
        &mut self,
        address: SocketAddr,
        tunnel: Option<Tunnel>,
        role: Role,
        may_keep: impl FnOnce(&OwnedFd) -> bool,
    ) -> Option<Token> {
        let tunnel = tunnel.map(Box::new);
        let inserted = connect(address, may_keep)
            .and_then(|handed| self.try_insert(Handed { tunnel, ..handed }, role));
        inserted
            .inspect_err(|error| tracing::debug!(%address, ?role, %error, "cannot connect"))
            .ok()
    }

    pub(super) fn get(&self, token: Token) -> Option<&Socket> {
        self.entries.get(token.index()).filter(|entry| entry.token == token)?.socket.as_ref()
    }

    /// Borrows a socket to change it. The next submission acts on the change.
    pub(super) fn get_mut(&mut self, token: Token) -> Option<&mut Socket> {
        let entry = self.entries.get_mut(token.index()).filter(|entry| entry.token == token)?;
        let socket = entry.socket.as_mut()?;
        if !std::mem::replace(&mut entry.is_changed, true) {
            let list = if socket.role.is_client() {
                &mut self.changed_clients
            } else {
                &mut self.changed_nodes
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

    /// Takes a socket out of the table. The caller is to [`close`](Socket::close) it.
    pub(super) fn remove(&mut self, token: Token) -> Option<Socket> {
        self.get(token)?;
        self.free.push(token.index());
        self.entries[token.index()].socket.take()
    }

    /// Takes out a socket whose greeting was just read, with the `rest` of what was read.
    pub(super) fn hand_over(&mut self, token: Token, rest: &[u8]) -> Option<Handed> {
        self.remove(token)?.hand_over(rest)
    }

    pub(super) fn submit_to_nodes(&mut self, ring: &mut Ring) {
        submit(&mut self.changed_nodes, &mut self.entries, &mut self.unread, ring);
    }

    pub(super) fn submit_to_clients(&mut self, ring: &mut Ring) {
        submit(&mut self.changed_clients, &mut self.entries, &mut self.unread, ring);
    }

    /// Keeps bytes that cannot be consumed yet.
    pub(super) fn append_input(&mut self, token: Token, bytes: &[u8]) {
        let Some(socket) = self.get_mut(token) else { return };
        let was_unread = socket.is_unread();
        socket.append_input(bytes);
        if socket.is_unread() && !was_unread {
            self.unread.push(token);
        }
    }

    pub(super) fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    pub(super) fn pop_unread(&mut self) -> Option<Token> {
        self.unread.pop()
    }

    /// Whether no client waits for bytes that were not sent.
    pub(super) fn all_sent(&self) -> bool {
        self.clients().all(|(_, socket)| socket.unsent() == 0)
    }

    /// The client's socket that holds most, and how many bytes that is.
    pub(super) fn heaviest_client(&self) -> Option<(Token, usize)> {
        self.clients().map(|(token, socket)| (token, socket.held())).max_by_key(|&(_, held)| held)
    }

    pub(super) fn select(&self, wanted: impl Fn(&Socket) -> bool) -> Vec<Token> {
        self.all().filter(|(_, socket)| wanted(socket)).map(|(token, _)| token).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// Ends all connections, when the core stops.
    pub(super) fn close_all(self, ring: &mut Ring) {
        for TableEntry { token, socket, .. } in self.entries {
            let Some(mut socket) = socket else { continue };
            if socket.role.is_client() && socket.flush().is_ok() {
                socket.finish_and_drain();
            }
            socket.close(token.0, ring);
        }
        ring.wait(Wait::NOT);
    }

    fn clients(&self) -> impl Iterator<Item = (Token, &Socket)> {
        self.all().filter(|(_, socket)| socket.role.is_client())
    }

    fn all(&self) -> impl Iterator<Item = (Token, &Socket)> {
        self.entries.iter().filter_map(|entry| Some((entry.token, entry.socket.as_ref()?)))
    }

    fn try_insert(&mut self, handed: Handed, role: Role) -> io::Result<Token> {
        let max = SOCKETS_MAX - if role.is_client() { KEPT_FOR_NODES } else { 0 };
        if self.len() >= max {
            return Err(io::Error::other(format!("{max} connections on this core")));
        }
        let socket = Some(Socket::new(handed, role, self.buffers.begin(role))?);
        let number = self.free.pop().unwrap_or_else(|| {
            let token = Token(self.entries.len() as u64);
            self.entries.push(TableEntry { token, is_changed: false, socket: None });
            token.index()
        });
        let token = Token(self.entries[number].token.0 + SOCKETS_MAX as u64);
        self.entries[number] = TableEntry { token, is_changed: false, socket };
        // This marks the socket as changed, so that the next submission watches it.
        self.get_mut(token);
        Ok(token)
    }
}

fn submit(
    changed: &mut Vec<Token>,
    entries: &mut [TableEntry],
    unread: &mut Vec<Token>,
    ring: &mut Ring,
) {
    for token in changed.drain(..) {
        let entry = &mut entries[token.index()];
        if let Some(socket) = entry.socket.as_mut().filter(|_| entry.token == token) {
            entry.is_changed = false;
            socket.submit(token.0, ring);
            if socket.is_unread() {
                unread.push(token);
            }
        }
    }
}

fn connect(address: SocketAddr, may_keep: impl FnOnce(&OwnedFd) -> bool) -> io::Result<Handed> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(family, SocketType::STREAM, flags, Some(ipproto::TCP))?;
    if !may_keep(&socket) {
        return Err(rustix::io::Errno::MFILE.into());
    }
    match rustix::net::connect(&socket, &address) {
        Ok(()) | Err(rustix::io::Errno::INPROGRESS) => Ok(Handed::new(socket.into(), address)),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
