//! The interface between an I/O driver and a sans-I/O client.

use sunstar_base::{ConnectionId, Time};

use crate::core::{Action, Core};

/// A sans-I/O client for [`Sockets`](super::blocking::Sockets) to drive: see [`Core`] for what each call means.
pub trait Machine {
    /// Returns the next I/O action for the driver, if any.
    fn poll_action(&mut self) -> Option<Action>;

    /// Returns the bytes waiting to be sent on `connection`, or none if it is closed.
    fn unsent(&self, connection: ConnectionId) -> &[u8];

    /// Records that the driver wrote the first `count` bytes of `unsent`.
    fn handle_sent(&mut self, connection: ConnectionId, count: usize);

    /// Handles a newly established connection.
    fn handle_connected(&mut self, connection: ConnectionId, now: Time);

    /// Handles the next bytes received on `connection`.
    fn handle_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time);

    /// Handles a connection that was closed or could not be established.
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
