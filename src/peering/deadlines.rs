//! The time limit of handshakes.

use std::collections::VecDeque;

use sunstar_base::{Micros, Time};

const HANDSHAKE_TIMEOUT: Micros = Micros::from_secs(5);

/// The handshake deadlines of recently opened sockets, oldest first. `S` identifies a socket.
#[derive(Debug)]
pub struct HandshakeDeadlines<S>(VecDeque<(Time, S)>);

impl<S> Default for HandshakeDeadlines<S> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<S> HandshakeDeadlines<S> {
    /// Starts the handshake timeout for `socket`.
    pub fn start_handshake(&mut self, now: Time, socket: S) {
        self.0.push_back((now + HANDSHAKE_TIMEOUT, socket));
    }

    /// The next socket whose time is up. The caller closes it unless its handshake is complete.
    pub fn pop_due(&mut self, now: Time) -> Option<S> {
        self.0.pop_front_if(|(deadline, _)| *deadline <= now).map(|(_, socket)| socket)
    }
}
