//! What a driver needs of a client.

use sunstar_base::{ConnectionId, Time};

use crate::core::{Action, Core};

/// A client as a pure machine, for [`Sockets`](super::blocking::Sockets) to drive: see [`Core`] for what each call means.
pub trait Machine {
    /// The next thing to do, if any.
    fn poll_action(&mut self) -> Option<Action>;

    /// What is to be sent on `connection`; empty if it is gone.
    fn unsent(&self, connection: ConnectionId) -> &[u8];

    /// The first `count` bytes of `unsent` went out.
    fn handle_sent(&mut self, connection: ConnectionId, count: usize);

    /// The connection stands.
    fn handle_connected(&mut self, connection: ConnectionId, now: Time);

    /// Bytes came in, in order.
    fn handle_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time);

    /// The connection is gone, or never came to be.
    fn handle_closed(&mut self, connection: ConnectionId, now: Time);

    /// A TLS handshake has failed for this reason. `handle_closed` follows.
    fn handle_refusal(&mut self, _reason: &str) {}
}

impl Machine for Core {
    fn poll_action(&mut self) -> Option<Action> {
        self.poll_action()
    }

    fn unsent(&self, connection: ConnectionId) -> &[u8] {
        self.unsent(connection)
    }

    fn handle_sent(&mut self, connection: ConnectionId, count: usize) {
        self.handle_sent(connection, count);
    }

    fn handle_connected(&mut self, connection: ConnectionId, now: Time) {
        self.handle_connected(connection, now);
    }

    fn handle_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.handle_bytes(connection, bytes, now);
    }

    fn handle_closed(&mut self, connection: ConnectionId, now: Time) {
        self.handle_closed(connection, now);
    }

    fn handle_refusal(&mut self, reason: &str) {
        self.handle_refusal(reason);
    }
}
