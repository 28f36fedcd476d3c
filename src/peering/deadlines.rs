//! The time limit of handshakes.

use std::collections::VecDeque;

use sunstar_base::{Micros, Time};

const GREETING_TIME: Micros = Micros::from_secs(5);

/// Sockets whose handshakes began lately, oldest first. `S` names a socket.
#[derive(Debug)]
pub struct Deadlines<S>(VecDeque<(Time, S)>);

impl<S> Default for Deadlines<S> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<S> Deadlines<S> {
    /// A handshake begins.
    pub fn begin(&mut self, now: Time, socket: S) {
        self.0.push_back((now + GREETING_TIME, socket));
    }

    /// The next socket whose time is up. The caller closes it unless its handshake is complete.
    pub fn pop_due(&mut self, now: Time) -> Option<S> {
        self.0.pop_front_if(|(deadline, _)| *deadline <= now).map(|(_, socket)| socket)
    }
}
