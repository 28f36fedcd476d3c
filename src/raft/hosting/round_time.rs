//! Decides whether to delay commands briefly, so that they share one round of replication.

use sunstar_base::Micros;

/// The duration of a replication round, as a moving average over about 64 rounds.
#[derive(Debug, Default)]
pub struct RoundTime(u64);

impl RoundTime {
    /// The longest that a command is delayed to batch it with others.
    pub const HOLD_MAX: Micros = Micros::from_millis(1);
    /// The maximum bytes of delayed commands. A larger batch is proposed at once.
    pub const BYTES_MAX: usize = 64 << 10;
    const SHORT_ROUND_MAX: Micros = Micros::from_millis(2);

    /// Adds the duration of one replication round to the average.
    #[inline]
    pub fn note(&mut self, span: Micros) {
        // The sample is capped, so that one stall does not dominate the average.
        self.0 = self.0 - self.get().0 + span.0.min(Self::SHORT_ROUND_MAX.0 * 3 / 2);
    }

    /// Returns the average duration of a replication round.
    #[inline]
    pub const fn get(&self) -> Micros {
        Micros(self.0 / 64)
    }

    /// Whether replication is fast enough that holding commands back to batch them pays off. Slower rounds are
    /// I/O-bound, so it is better to overlap them.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.get() <= Self::SHORT_ROUND_MAX
    }
}
