//! Timeouts, back-off and batching of a client.

use std::ops::RangeInclusive;
use std::time::Duration;

use sunstar_base::Micros;
use sunstar_base::limits::FRAME_COMMANDS_MAX;

/// How a client behaves. `Options::default()` suits most programs.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How long a command may take, including retries, before it completes as rejected or unknown. For a command sent
    /// in pieces, the timeout applies to each piece.
    pub operation_timeout: Micros,
    /// How long a frame may go unanswered before its connection is closed and another node is tried.
    pub request_timeout: Micros,
    /// How long a connection may take to be established, handshake included.
    pub connect_timeout: Micros,
    /// The base back-off for rejections without a leader hint. It doubles with each one up to `backoff_max`, and each
    /// actual pause is a random 50 to 100 % of it.
    pub backoff_min: Micros,
    /// The longest pause between attempts.
    pub backoff_max: Micros,
    /// The maximum number of unanswered frames per group. Further commands accumulate in the next frame.
    pub frames_in_flight_max: usize,
    /// The maximum number of commands per frame, capped at `limits::FRAME_COMMANDS_MAX`.
    pub frame_commands_max: usize,
    /// Bytes of keys and values at which a frame is full; a larger command has a frame of its own.
    pub frame_bytes_max: usize,
    /// Whether writes submitted to one group between two polls execute in submission order. If they span several
    /// frames, each frame is sent after the previous one has completed.
    pub in_order: bool,
    /// Seeds the choice of nodes and pauses: equal seeds and inputs give equal behaviour. The
    /// default is [`SEED_UNSET`](Self::SEED_UNSET).
    pub seed: u64,
}

impl Options {
    /// The default seed, which `connect` replaces with a random one for each client.
    /// [`Core`](crate::core::Core) has no source of randomness and treats it as 1.
    // The value avoids 0, 1 and `u64::MAX`, because programs pass those as seeds and expect repeatable runs.
    pub const SEED_UNSET: u64 = 0x5eed_9e37_79b9_7f4a;

    /// Sets [`operation_timeout`](Self::operation_timeout).
    #[must_use]
    pub fn with_operation_timeout(self, timeout: Duration) -> Self {
        Self { operation_timeout: timeout.into(), ..self }
    }

    /// Sets [`request_timeout`](Self::request_timeout).
    #[must_use]
    pub fn with_request_timeout(self, timeout: Duration) -> Self {
        Self { request_timeout: timeout.into(), ..self }
    }

    /// Sets [`connect_timeout`](Self::connect_timeout).
    #[must_use]
    pub fn with_connect_timeout(self, timeout: Duration) -> Self {
        Self { connect_timeout: timeout.into(), ..self }
    }

    /// Sets [`backoff_min`](Self::backoff_min) and [`backoff_max`](Self::backoff_max).
    #[must_use]
    pub fn with_backoff(self, pauses: RangeInclusive<Duration>) -> Self {
        let (min, max) = pauses.into_inner();
        Self { backoff_min: min.into(), backoff_max: max.into(), ..self }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            operation_timeout: Micros::from_secs(30),
            request_timeout: Micros::from_secs(5),
            connect_timeout: Micros::from_secs(2),
            backoff_min: Micros::from_millis(5),
            backoff_max: Micros::from_millis(200),
            frames_in_flight_max: 8,
            frame_commands_max: FRAME_COMMANDS_MAX,
            frame_bytes_max: 256 << 10,
            in_order: false,
            seed: Self::SEED_UNSET,
        }
    }
}
