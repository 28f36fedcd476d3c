//! What the clients of both systems do, and the keys that they use.

use std::error::Error;
use std::net::SocketAddr;

pub(super) const PREFIX: &str = "{watched}:";
pub(super) const VALUE: &[u8] = &[b'v'; 16];

pub(super) type Fallible<T> = Result<T, Box<dyn Error>>;

/// A connection that writes to one of the two systems.
pub(super) trait Writer: Sized {
    async fn connect(address: SocketAddr) -> Fallible<Self>;

    /// Sets `count` keys with one call each, all in flight at once.
    async fn write(&mut self, count: u64) -> Fallible<()>;
}

/// A connection that follows [`PREFIX`] from the moment at which it is made.
pub(super) trait Watcher: Sized + 'static {
    async fn connect(address: SocketAddr) -> Fallible<Self>;

    /// Waits for the next events, and returns their number.
    async fn receive(&mut self) -> Fallible<u64>;
}

pub(super) fn key(number: u64) -> String {
    format!("{PREFIX}{number:06}")
}
