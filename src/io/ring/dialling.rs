//! Finds the address to call another node at.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;

use crate::base::{ConnectionId, Unreachable};
use crate::io::system::{Bell, Mailbox};
use crate::peering::Dial;

/// Who wants a connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Peering(Dial),
    Door(ConnectionId),
}

pub(super) struct Dialler {
    /// A name with several addresses is called at the next one after a failure.
    unreachable: Unreachable<SocketAddr>,
    mailbox: Mailbox<(Caller, Vec<SocketAddr>)>,
    resolved: Receiver<(Caller, Vec<SocketAddr>)>,
}

impl Dialler {
    pub(super) fn new(bell: &Arc<Bell>) -> Self {
        let (mailbox, resolved) = Mailbox::new(bell);
        Self { unreachable: Unreachable::default(), mailbox, resolved }
    }

    /// Looks up a `host:port`. Each name gets a thread, so that a slow one delays no other.
    pub(super) fn look_up(&self, caller: Caller, name: String) {
        if let Ok(address) = name.parse() {
            return self.mailbox.post((caller, vec![address]));
        }
        let mailbox = self.mailbox.clone();
        let resolve = move || {
            let found = name.to_socket_addrs().inspect_err(|error| {
                tracing::warn!(name, %error, "a node's address cannot be resolved");
            });
            mailbox.post((caller, found.into_iter().flatten().collect()));
        };
        if let Err(error) = thread::Builder::new().name("resolver".to_owned()).spawn(resolve) {
            tracing::warn!(%error, "no thread to resolve a node's address");
            self.mailbox.post((caller, Vec::new()));
        }
    }

    /// The next finished lookup.
    pub(super) fn poll(&mut self) -> Option<(Caller, Option<SocketAddr>)> {
        let (caller, addresses) = self.resolved.try_recv().ok()?;
        Some((caller, self.unreachable.choose(&addresses)))
    }

    pub(super) fn failed(&mut self, address: SocketAddr) {
        self.unreachable.note(address);
    }
}
