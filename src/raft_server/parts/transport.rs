//! How frames travel between hosts.

use std::task::{Context, Poll};

use crate::api::members::Address;

/// The largest frame that a host sends, in bytes.
pub const FRAME_BYTES_MAX: usize = 16 << 20;

/// Carries frames between hosts. A frame holds one event-loop turn's messages of all groups, and names its sender.
///
/// A transport may delay, reorder, duplicate or drop frames. It must not deliver one that is altered or cut short.
/// Hosts trust every frame that they get, so keep untrusted peers out here or in the network.
pub trait Transport: 'static {
    /// Sends a frame without waiting. If too much is queued for that address, drops it and reports
    /// [`Arrival::Disconnected`].
    fn send(&mut self, to: &Address, frame: Vec<u8>);

    /// Polls for the next frame or disconnect.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Arrival>;

    /// Checks the form of an address before a group lists it. It must not block, so it resolves no name.
    ///
    /// # Errors
    /// What the address must look like, if this transport can never reach it.
    fn check_address(_address: &Address) -> Result<(), String>
    where
        Self: Sized,
    {
        Ok(())
    }

    /// Sends what is queued, if that is quick, and frees the address. The host calls it last.
    fn close(self) -> impl Future<Output = ()>
    where
        Self: Sized,
    {
        async {}
    }
}

/// An event that a transport reports to its host.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Arrival {
    /// A frame from another host.
    Frame(Vec<u8>),
    /// The connection to this address broke or was refused, so frames may be lost. Reporting it is optional, and lets
    /// a group replace a dead leader without waiting for a timeout.
    Disconnected(Address),
}
