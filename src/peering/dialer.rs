//! A persistent outgoing connection to another node, for a peer link or the failure detector.
//!
//! ```text
//!   down ──start──▶ resolving ──dial──▶ connecting ──handshake─▶ up
//!     ▲                  │                    │                   │
//!     └────── ended, and not begun again before a pause ──────────┘
//! ```

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, Time};

pub(crate) const RECONNECT_DELAY_MAX: Micros = Micros::from_secs(1);
const RECONNECT_BACKOFF: Backoff =
    Backoff { first: Micros::from_millis(50), longest: RECONNECT_DELAY_MAX };

/// The state of an outgoing connection and its reconnect backoff. `S` identifies a socket.
#[derive(Clone, Copy, Debug)]
pub struct Dialer<S> {
    state: DialState<S>,
    failures: u32,
    next_attempt_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DialState<S> {
    Down,
    Resolving,
    Connecting(S),
    Up(S),
}

impl<S> Default for Dialer<S> {
    fn default() -> Self {
        Self { state: DialState::Down, failures: 0, next_attempt_at: Time(0) }
    }
}

impl<S: Copy> Dialer<S> {
    /// Starts a connection attempt if the connection is down and its backoff is over. Returns whether it did.
    pub fn try_start(&mut self, now: Time) -> bool {
        let should_start = self.is_down() && now >= self.next_attempt_at;
        if should_start {
            self.state = DialState::Resolving;
        }
        should_start
    }

    /// Abandons the current socket, and starts a new connection attempt at once.
    pub fn restart(&mut self) {
        self.state = DialState::Resolving;
    }

    /// Records that a connection attempt is in progress on the socket `token`.
    pub fn mark_connecting(&mut self, token: S) {
        self.state = DialState::Connecting(token);
    }

    /// Records that the handshake on the socket `token` has completed, and resets the backoff.
    pub fn mark_up(&mut self, token: S) {
        self.state = DialState::Up(token);
        self.reset_backoff();
    }

    /// Records that the connection failed or closed, and starts the backoff. Returns whether it was up.
    pub fn mark_down(&mut self, now: Time) -> bool {
        let was_up = self.ready_socket().is_some();
        self.state = DialState::Down;
        self.next_attempt_at = now + RECONNECT_BACKOFF.after(self.failures);
        self.failures += 1;
        was_up
    }

    /// Resets the backoff, so that a connection that is down is retried at once.
    pub fn reset_backoff(&mut self) {
        (self.failures, self.next_attempt_at) = (0, Time(0));
    }

    /// Whether the connection is down, with no attempt in progress.
    pub fn is_down(&self) -> bool {
        matches!(self.state, DialState::Down)
    }

    /// Returns the socket, if its handshake has completed.
    pub fn ready_socket(&self) -> Option<S> {
        if let DialState::Up(token) = self.state { Some(token) } else { None }
    }

    /// The socket, if there is one.
    pub fn socket(&self) -> Option<S> {
        match self.state {
            DialState::Connecting(token) | DialState::Up(token) => Some(token),
            DialState::Down | DialState::Resolving => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reconnect_delay_doubles_up_to_a_second() {
        let mut call: Dialer<u64> = Dialer::default();
        let mut now = Time(0);
        let mut spans = Vec::new();
        for _ in 0..7 {
            assert!(call.try_start(now) && !call.try_start(now));
            assert!(!call.mark_down(now), "it was never up");
            spans.push(call.next_attempt_at.since(now).0 / 1_000);
            assert!(!call.try_start(now));
            now = call.next_attempt_at;
        }
        assert_eq!(spans, [50, 100, 200, 400, 800, 1_000, 1_000]);
        call.reset_backoff();
        assert!(call.try_start(Time(1)));
    }

    #[test]
    fn a_successful_connection_resets_the_backoff() {
        let mut call: Dialer<u64> = Dialer::default();
        for _ in 0..5 {
            call.mark_down(Time(0));
        }
        let token = 7;
        assert!(call.try_start(Time(10_000_000)) && call.socket().is_none());
        call.mark_connecting(token);
        assert_eq!((call.socket(), call.ready_socket()), (Some(token), None));
        call.mark_up(token);
        assert_eq!((call.socket(), call.ready_socket()), (Some(token), Some(token)));
        assert!(!call.is_down());
        assert!(call.mark_down(Time(20_000_000)) && call.is_down());
        assert!(call.try_start(Time(20_050_000)), "50 ms later");
    }
}
