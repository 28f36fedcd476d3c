//! A node's listeners for Redis clients, each in standalone (*plain*) or cluster mode.
//!
//! Plain clients and cluster clients cannot be told apart by what they send: both begin with `HELLO` or `INFO`, and
//! cluster clients fetch the slot map on a separate connection. So the mode belongs to a listener, and a connection
//! keeps the mode of the listener that accepted it.

use std::net::{IpAddr, SocketAddr};

use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Id};

use super::settings::Settings;

/// Whether a listener presents the node as a standalone Redis or as a member of a Redis Cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RedisMode {
    /// A single Redis: it serves every slot, and any keys can be used together.
    Plain,
    /// A node of Redis Cluster: it serves the slots that it leads, and answers `MOVED` for the others.
    Cluster,
}

impl RedisMode {
    /// Whether the listener executes commands on slots that are led elsewhere, instead of answering `MOVED`.
    #[inline]
    pub(crate) const fn proxies(self) -> bool {
        matches!(self, Self::Plain)
    }

    /// Returns a command's database, and whether it may read keys of any slot. Only a non-cluster client's `SORT` may,
    /// through its `BY` and `GET` patterns.
    #[inline]
    pub(crate) const fn key_access_scope(self, command: &Command, database: u8) -> Scope {
        let is_across = self.proxies() && matches!(command.id, Id::SORT | Id::SORT_RO);
        Scope { database, is_across }
    }

    /// The mode's name in `HELLO` and `INFO`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Plain => "standalone",
            Self::Cluster => "cluster",
        }
    }
}

/// A connection's record of the listener that accepted it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcceptingListener {
    pub(crate) redis_mode: RedisMode,
    /// The listener's position among the node's. Cluster clients are sent to other nodes' listeners at the same position.
    pub(crate) index: usize,
    pub(crate) ip: IpAddr,
    pub(crate) port: u16,
}

/// A node's listeners. Those of [`Settings::listeners`] come first, because other nodes know them by position.
#[derive(Debug)]
pub(crate) struct Listeners(Vec<(SocketAddr, RedisMode)>);

impl Listeners {
    /// The listeners of these settings. A driver without sockets names no address, and gets one listener on port 0.
    pub(crate) fn new(settings: &Settings) -> Self {
        let mode = if settings.proxies_commands { RedisMode::Plain } else { RedisMode::Cluster };
        let unbound = settings.listeners.is_empty().then(|| SocketAddr::from(([0; 4], 0)));
        let addresses = settings.listeners.iter().copied().chain(unbound);
        Self(addresses.map(|address| (address, mode)).collect())
    }

    pub(crate) fn add_plain_listener(&mut self, address: SocketAddr) {
        self.0.push((address, RedisMode::Plain));
    }

    pub(crate) fn has_plain_listener(&self) -> bool {
        self.0.iter().any(|&(_, mode)| mode == RedisMode::Plain)
    }

    /// Returns a listener's index among the non-cluster listeners, or 0 for a cluster listener.
    pub(crate) fn plain_listener_index(&self, listener: AcceptingListener) -> usize {
        let before = self.0[..listener.index].iter().filter(|it| it.1 == RedisMode::Plain);
        if listener.redis_mode == RedisMode::Plain { before.count() } else { 0 }
    }

    /// The listener of a client that reached the node at `to`; the first one if none matches.
    pub(crate) fn find_by_address(&self, to: SocketAddr) -> AcceptingListener {
        let accepts = |(address, _): &(SocketAddr, RedisMode)| {
            let is_wildcard = address.ip().is_unspecified() && address.is_ipv4() == to.is_ipv4();
            address.port() == to.port() && (is_wildcard || address.ip() == to.ip())
        };
        let index = self.0.iter().position(accepts).unwrap_or(0);
        let (address, redis_mode) = self.0[index];
        AcceptingListener { redis_mode, index, ip: address.ip(), port: address.port() }
    }
}
