//! Resolves the addresses for outbound connections to other nodes.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use sunstar_base::{ConnectionId, Unreachable};
use sunstar_peering::DialPurpose;

use crate::system::{EventFdNotifier, WakingSender, threads};

/// The component that requested an outbound connection to another node.
#[derive(Clone, Copy, Debug)]
pub(super) enum DialOrigin {
    Peering(DialPurpose),
    Gateway(ConnectionId),
}

pub(super) struct Dialler {
    /// The addresses that failed to connect. If a host name has several, the next one is tried.
    unreachable_addresses: Unreachable<SocketAddr>,
    result_sender: WakingSender<(DialOrigin, String, Vec<SocketAddr>)>,
    lookup_results: Receiver<(DialOrigin, String, Vec<SocketAddr>)>,
}

impl Dialler {
    pub(super) fn new(notifier: &Arc<EventFdNotifier>) -> Self {
        let (result_sender, lookup_results) = WakingSender::new(notifier);
        Self { unreachable_addresses: Unreachable::default(), result_sender, lookup_results }
    }

    /// Looks up a `host:port`. Each name gets a thread, so that a slow one delays no other.
    pub(super) fn look_up(&self, caller: DialOrigin, name: String) {
        if let Ok(address) = name.parse() {
            return self.result_sender.post((caller, name, vec![address]));
        }
        let mailbox = self.result_sender.clone();
        let resolve = move || {
            let found = name.to_socket_addrs().inspect_err(|error| {
                tracing::warn!(name, %error, "a node's address cannot be resolved");
            });
            mailbox.post((caller, name, found.into_iter().flatten().collect()));
        };
        if let Err(error) = threads::spawn("resolver", resolve) {
            tracing::warn!(%error, "no thread to resolve a node's address");
            self.result_sender.post((caller, String::new(), Vec::new()));
        }
    }

    /// Returns the next finished host name lookup, if any.
    pub(super) fn poll(&mut self) -> Option<(DialOrigin, String, Option<SocketAddr>)> {
        let (caller, name, addresses) = self.lookup_results.try_recv().ok()?;
        Some((caller, name, self.unreachable_addresses.choose(&addresses)))
    }

    pub(super) fn mark_unreachable(&mut self, address: SocketAddr) {
        self.unreachable_addresses.note(address);
    }
}
