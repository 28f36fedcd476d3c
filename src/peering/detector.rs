//! The failure detector's decisions about one other node: when to connect, to ping, and to declare it down.
//!
//! ```text
//!   process dies    ── its system closes the connection ──▶ down at once
//!   link cut        ── no reply to a ping ────────────────▶ down after `silence_max` + one tick
//!   this core was paused ─▶ the silence meanwhile is its own and does not count
//! ```
//!
//! - Answers come only if both directions work, and each node pings the other: a cut of one direction is seen from both
//!   ends.
//! - `silence_max` is the election timeout, but from one to three seconds: long enough for a lost
//!   packet to be sent again, short enough that a leader cut off is not missed for longer than
//!   without a detector.

use sunstar_base::{Micros, Time};

use super::dialer::Dialer;

const PING_INTERVAL: Micros = Micros::from_millis(200);
/// The lower and upper bound on how long a node may be silent before it is declared down.
const SILENCE_LIMIT_RANGE: (Micros, Micros) = (Micros::from_secs(1), Micros::from_secs(3));

/// The failure detector for one other node. `S` identifies a socket.
#[derive(Debug)]
pub struct FailureDetector<S> {
    dialer: Dialer<S>,
    /// When the node last replied, or when the current connection attempt began.
    last_reply_at: Time,
    last_ping_at: Time,
    /// When `poll` was last called. A long gap means that this core was paused.
    polled_at: Time,
    pings_sent: u64,
}

/// The action that a failure detector requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<S> {
    /// No action is due.
    Nothing,
    /// Connect to the node, and then call `mark_connecting` or `mark_down`.
    Connect,
    /// Send a ping with this number on this socket.
    Ping(S, u64),
    /// Close this socket, and then call `mark_down`.
    CloseSocket(S),
}

impl<S: Copy> FailureDetector<S> {
    /// Returns the action that is due. Must be called at every tick.
    pub fn poll(&mut self, now: Time, silence_max: Micros) -> Action<S> {
        // If this core was paused, replies may be waiting unread in the socket, so restart the timeout.
        let was_paused = now.since(self.polled_at) > PING_INTERVAL;
        if was_paused {
            self.last_reply_at = now;
        }
        self.polled_at = now;
        let is_silent = now.since(self.last_reply_at) > silence_max;
        match (self.dialer.socket(), self.dialer.ready_socket()) {
            (None, _) if self.dialer.try_start(now) => Action::Connect,
            (Some(token), _) if is_silent => Action::CloseSocket(token),
            (_, Some(token)) if now.since(self.last_ping_at) >= PING_INTERVAL => {
                self.last_ping_at = now;
                self.pings_sent += 1;
                Action::Ping(token, self.pings_sent)
            }
            _ => Action::Nothing,
        }
    }

    /// Makes the next connection attempt due at once.
    pub fn reset_backoff(&mut self) {
        self.dialer.reset_backoff();
    }

    /// Abandons the socket for a new connection attempt. `mark_connecting` or `mark_down` must follow.
    pub fn reconnect(&mut self) {
        self.dialer.restart();
    }

    /// Records that a connection attempt is in progress on `socket`.
    pub fn mark_connecting(&mut self, now: Time, socket: S) {
        self.dialer.mark_connecting(socket);
        self.last_reply_at = now;
    }

    /// Records that the handshake on `socket` has completed.
    pub fn mark_up(&mut self, now: Time, socket: S) {
        self.dialer.mark_up(socket);
        (self.last_reply_at, self.last_ping_at) = (now, now);
    }

    /// Records that the node has replied to a ping.
    pub fn record_pong(&mut self, now: Time) {
        self.last_reply_at = now;
    }

    /// Returns the round-trip time of the ping numbered `ping`, if that is the latest ping.
    pub fn round_trip(&self, now: Time, ping: u64) -> Option<Micros> {
        (ping == self.pings_sent).then(|| now.since(self.last_ping_at))
    }

    /// Returns a lower bound on the time since ping number `ping` was sent. Only the latest send time is stored, but
    /// pings are at least `PING_INTERVAL` apart.
    pub fn round_trip_lower_bound(&self, now: Time, ping: u64) -> Micros {
        Micros(
            now.since(self.last_ping_at).0 + self.pings_sent.saturating_sub(ping) * PING_INTERVAL.0,
        )
    }

    /// Records that the connection failed or closed. Returns whether the node was up.
    pub fn mark_down(&mut self, now: Time) -> bool {
        self.dialer.mark_down(now)
    }
}

impl<S> Default for FailureDetector<S> {
    fn default() -> Self {
        let (last_reply_at, last_ping_at, polled_at) = Default::default();
        Self { dialer: Dialer::default(), last_reply_at, last_ping_at, polled_at, pings_sent: 0 }
    }
}

/// Returns how long a node may be silent before it is declared down.
pub fn silence_max(election_timeout: Micros) -> Micros {
    election_timeout.clamp(SILENCE_LIMIT_RANGE.0, SILENCE_LIMIT_RANGE.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Micros = Micros::from_millis(500);

    fn time_at_millis(millis: u64) -> Time {
        Time(1_000_000_000) + Micros::from_millis(millis)
    }

    fn detector_with_peer_up(since: Time) -> FailureDetector<u64> {
        let mut detector = FailureDetector { polled_at: since, ..FailureDetector::default() };
        detector.mark_up(since, 1);
        detector
    }

    #[test]
    fn a_node_is_dialled_pinged_and_declared_down() {
        let mut detector: FailureDetector<u64> =
            FailureDetector { polled_at: time_at_millis(0), ..FailureDetector::default() };
        assert_eq!(detector.poll(time_at_millis(0), TIMEOUT), Action::Connect);
        let action = detector.poll(time_at_millis(10), TIMEOUT);
        assert_eq!(action, Action::Nothing, "it is being looked up");
        let mut detector = detector_with_peer_up(time_at_millis(20));
        let actions: Vec<(u64, Action<u64>)> = (30..=530)
            .step_by(10)
            .map(|millis| (millis, detector.poll(time_at_millis(millis), TIMEOUT)))
            .filter(|(_, action)| *action != Action::Nothing)
            .collect();
        let token = 1;
        let asked = [(220, Action::Ping(token, 1)), (420, Action::Ping(token, 2))];
        assert_eq!(actions[..2], asked);
        let closed = [(530, Action::CloseSocket(token))];
        assert_eq!(actions[2..], closed, "500 ms and a tick after it was heard");
    }

    #[test]
    fn a_pause_of_this_core_does_not_count_as_peer_silence() {
        let mut detector = detector_with_peer_up(time_at_millis(0));
        assert_eq!(detector.poll(time_at_millis(5_000), TIMEOUT), Action::Ping(1, 1));
        assert_eq!(detector.poll(time_at_millis(5_010), TIMEOUT), Action::Nothing);
    }

    #[test]
    fn a_call_that_is_not_answered_is_given_up_and_repeated_later() {
        let mut detector = detector_with_peer_up(time_at_millis(0));
        detector.dialer.mark_connecting(1);
        detector.polled_at = time_at_millis(600);
        assert_eq!(detector.poll(time_at_millis(610), TIMEOUT), Action::CloseSocket(1));
        detector.dialer.mark_down(time_at_millis(610));
        assert_eq!(detector.poll(time_at_millis(610), TIMEOUT), Action::Nothing);
        assert_eq!(detector.poll(time_at_millis(660), TIMEOUT), Action::Connect);
    }

    #[test]
    fn the_silence_limit_is_the_clamped_election_timeout() {
        let bound = |millis| silence_max(Micros::from_millis(millis)).0 / 1_000;
        assert_eq!([50, 1_000, 2_000, 60_000].map(bound), [1_000, 1_000, 2_000, 3_000]);
    }
}
