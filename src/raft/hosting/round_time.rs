//! When it pays to hold commands back, so that they share a round of replication.

use sunstar_base::Micros;

/// A moving average over about 64 rounds.
#[derive(Debug, Default)]
pub struct RoundTime(u64);

impl RoundTime {
    /// The longest that a command waits for other callers.
    pub const HOLD_MAX: Micros = Micros::from_millis(1);
    /// The most bytes of commands that are held. More are worth a round of their own.
    pub const BYTES_MAX: usize = 64 << 10;
    const SHORT_MAX: Micros = Micros::from_millis(2);

    /// Adds the time of one round.
    #[inline]
    pub fn note(&mut self, span: Micros) {
        // One stall must not outweigh many rounds.
        self.0 = self.0 - self.get().0 + span.0.min(Self::SHORT_MAX.0 * 3 / 2);
    }

    /// The average.
    #[inline]
    pub const fn get(&self) -> Micros {
        Micros(self.0 / 64)
    }

    /// Whether holding pays. Longer rounds are bound by the network or the disk, so it is better to overlap them.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.get() <= Self::SHORT_MAX
    }
}
