//! Who a connection is, and what it has chosen.

use std::net::SocketAddr;

use sunstar_acl::Login;
use sunstar_base::Time;
use sunstar_commands::Id;

use crate::node::Listener;

/// The client of a connection, as `CLIENT LIST` shows it.
#[derive(Debug)]
pub(crate) struct Client {
    /// The ID that `CLIENT ID` returns. No other connection of the cluster has it.
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(super) local: SocketAddr,
    pub(crate) listener: Listener,
    pub(super) since: Time,
    /// When the client last sent anything.
    pub(crate) heard: Time,
    pub(crate) name: Vec<u8>,
    pub(crate) library: Vec<u8>,
    pub(crate) library_version: Vec<u8>,
    /// Whether the client has sent `CLIENT CAPA redirect`. Only filters ask: a plain listener never redirects.
    pub(crate) takes_redirects: bool,
    pub(crate) usage: Usage,
}

/// Whether a client's commands so far show that it takes the node for a Sentinel or for a server of data.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// The client has sent `SENTINEL`.
    pub(crate) has_asked_sentinel: bool,
    /// The client has sent a command that StackExchange.Redis sends only to servers of data. That library begins both kinds of
    /// connection with `SENTINEL MASTERS`, and those for data with `CLIENT` and `CONFIG` too.
    has_used_data: bool,
}

impl Usage {
    /// Notes that the client has sent this command, or one of its subcommands.
    pub(crate) const fn note(&mut self, container: Id) {
        match container {
            Id::SENTINEL => self.has_asked_sentinel = true,
            Id::AUTH
            | Id::HELLO
            | Id::PING
            | Id::INFO
            | Id::ROLE
            | Id::SUBSCRIBE
            | Id::PSUBSCRIBE
            | Id::UNSUBSCRIBE
            | Id::PUNSUBSCRIBE => {}
            _ => self.has_used_data = true,
        }
    }

    pub(crate) const fn is_for_sentinel(self) -> bool {
        self.has_asked_sentinel && !self.has_used_data
    }
}

impl Client {
    pub(crate) fn new(
        id: u64,
        address: SocketAddr,
        local: SocketAddr,
        listener: Listener,
        now: Time,
    ) -> Self {
        let (name, library, library_version) = (Vec::new(), Vec::new(), Vec::new());
        Self {
            id,
            address,
            local,
            listener,
            since: now,
            heard: now,
            name,
            library,
            library_version,
            takes_redirects: false,
            usage: Usage::default(),
        }
    }
}

/// Which user a connection is.
#[derive(Debug)]
pub(crate) struct Auth {
    /// The connection's user; `None` until the client has given a password, if one is needed.
    pub(crate) login: Option<Login>,
    /// When the client connected or sent `RESET`. From then on it has a limited time to log in.
    pub(crate) reset_at: Time,
    /// Since when the client's commands wait for this node to have the current users, or a majority.
    pub(crate) blocked_since: Option<Time>,
}

/// What a client has switched on or chosen. `RESET` restores the defaults.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each has a command of its own")]
pub(crate) struct Modes {
    pub(crate) database: u8,
    pub(crate) read_only: bool,
    pub(crate) no_evict: bool,
    pub(crate) no_touch: bool,
    /// The client has sent `REPLCONF rdb-only 1`, so `SYNC` sends a file and no changes after it.
    pub(crate) wants_file: bool,
    /// The client has sent `MONITOR`.
    pub(crate) monitors: bool,
}
