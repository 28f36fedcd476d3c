//! A connection's identity, login and client-selected modes.

use std::net::SocketAddr;

use sunstar_acl::Login;
use sunstar_base::Time;
use sunstar_commands::Id;

use crate::node::AcceptingListener;

/// The client of a connection, as `CLIENT LIST` shows it.
#[derive(Debug)]
pub(crate) struct Client {
    /// The ID that `CLIENT ID` returns. No other connection of the cluster has it.
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(super) local_address: SocketAddr,
    pub(crate) listener: AcceptingListener,
    pub(super) connected_at: Time,
    /// When the client last sent anything.
    pub(crate) last_active: Time,
    pub(crate) name: Vec<u8>,
    pub(crate) library: Vec<u8>,
    pub(crate) library_version: Vec<u8>,
    /// Whether the client has sent `CLIENT CAPA redirect`. Only the filters of `CLIENT LIST` and `KILL` use it.
    pub(crate) supports_redirect: bool,
    pub(crate) sentinel_usage: SentinelClientDetector,
    /// The `Listing::version` when the client connected, or last got a slot map or a reason to fetch one.
    pub(crate) listing_version: u64,
}

/// Whether a client's commands so far show that it uses the node as a Sentinel or as a data server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SentinelClientDetector {
    pub(crate) sent_sentinel_command: bool,
    /// Whether the client treats this as a data connection. StackExchange.Redis sends `SENTINEL MASTERS` on Sentinel
    /// and data connections alike, so only commands such as `CLIENT` and `CONFIG` tell them apart.
    sent_data_command: bool,
}

impl SentinelClientDetector {
    /// Records that the client has sent this command, or one of its subcommands.
    pub(crate) const fn record_command(&mut self, container: Id) {
        match container {
            Id::SENTINEL => self.sent_sentinel_command = true,
            Id::AUTH
            | Id::HELLO
            | Id::PING
            | Id::INFO
            | Id::ROLE
            | Id::SUBSCRIBE
            | Id::PSUBSCRIBE
            | Id::UNSUBSCRIBE
            | Id::PUNSUBSCRIBE => {}
            _ => self.sent_data_command = true,
        }
    }

    pub(crate) const fn is_sentinel_client(self) -> bool {
        self.sent_sentinel_command && !self.sent_data_command
    }
}

impl Client {
    pub(crate) fn new(
        id: u64,
        address: SocketAddr,
        local_address: SocketAddr,
        listener: AcceptingListener,
        listing_version: u64,
        now: Time,
    ) -> Self {
        Self {
            id,
            address,
            local_address,
            listener,
            connected_at: now,
            last_active: now,
            name: Vec::new(),
            library: Vec::new(),
            library_version: Vec::new(),
            supports_redirect: false,
            sentinel_usage: SentinelClientDetector::default(),
            listing_version,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Auth {
    /// The connection's user; `None` until the client has given a password, if one is needed.
    pub(crate) login: Option<Login>,
    /// When the client connected or sent `RESET`. From then on it has a limited time to log in.
    pub(crate) login_wait_start: Time,
    /// When the client's commands started waiting for this node to get the current ACL users, or to reach a majority.
    pub(crate) awaiting_acl_since: Option<Time>,
}

/// The per-connection options that a client has set. `RESET` restores the defaults.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each has a command of its own")]
pub(crate) struct ClientModes {
    pub(crate) database: u8,
    pub(crate) read_only: bool,
    pub(crate) no_evict: bool,
    pub(crate) no_touch: bool,
    /// The client has sent `REPLCONF rdb-only 1`, so `SYNC` sends a file and no changes after it.
    pub(crate) rdb_only: bool,
    pub(crate) is_monitor: bool,
}
