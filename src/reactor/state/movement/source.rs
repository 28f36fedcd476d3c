//! When a new owner repeats its requests to one old owner.
//!
//! If the old owner has said anything since a request, only that request is lost or slow, and it is repeated alone. If
//! the old owner is silent, one request probes for all the others, and only that one goes by every path.

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, Time};

/// The pauses between the probes of a silent group, and at least those between the requests for one piece.
const RETRIES: Backoff = Backoff::from_millis(100, 1_600);

/// What a leader knows of a group from which it fetches slots.
#[derive(Debug, Default)]
pub(super) struct Source {
    /// When the group's leader was last heard.
    heard_at: Time,
    /// The probes since then, and when the next may be sent.
    probes: u32,
    probe_at: Time,
    /// The longest time that a recent piece took to come.
    answer_time: Micros,
}

impl Source {
    pub(super) const fn heard(&mut self, now: Time) {
        (self.heard_at, self.probes, self.probe_at) = (now, 0, now);
    }

    /// Notes a piece that came so long after its last request.
    pub(super) fn answered(&mut self, took: Micros) {
        self.answer_time = took.max(Micros(self.answer_time.0 - self.answer_time.0 / 8));
    }

    /// How long to wait for a piece whose request was repeated so many times.
    pub(super) fn timeout(&self, repeats: u32) -> Micros {
        Backoff { first: RETRIES.first.max(Micros(2 * self.answer_time.0)), ..RETRIES }
            .after(repeats)
    }

    /// Allows a request of `asked_at` to be repeated. Returns the number of the probe that this is, or 0 if it is none.
    ///
    /// # Errors
    /// The time of the next probe, if the request has to wait.
    pub(super) fn repeat(&mut self, asked_at: Time, now: Time) -> Result<u32, Time> {
        if self.heard_at > asked_at {
            return Ok(0);
        }
        if now < self.probe_at {
            return Err(self.probe_at);
        }
        self.probe_at = now + RETRIES.after(self.probes);
        self.probes = self.probes.saturating_add(1);
        Ok(self.probes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_group_gets_few_probes_however_many_requests_wait() {
        let (mut source, asked_at) = (Source::default(), Time(1));
        let ticks = (1..1_000).map(|tick| Time(tick * 10_000));
        let attempts = ticks.flat_map(|now| [now; 32]);
        assert_eq!(attempts.filter(|&now| source.repeat(asked_at, now).is_ok()).count(), 10);
        source.heard(Time(10_000_000));
        assert!((0..32).all(|_| source.repeat(asked_at, Time(10_000_000)) == Ok(0)));
    }
}
