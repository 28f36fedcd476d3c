//! The retry and back-off policy of transactions.

use std::ops::ControlFlow;

use sunstar_base::backoff::Backoff;
use sunstar_base::{Micros, Time};

use super::commit::TxnResult;
use super::result::{Committed, TransactionError};
use crate::api::seed::random_u64;

/// The upper bound of the random pause after an attempt.
const BACKOFF: Backoff = Backoff::from_millis(2, 256);

/// The timeout for waiting on a locked slot, and for waiting on a group to adopt the cluster version.
const LOCK_WAIT_TIMEOUT: Micros = Micros::from_secs(4);

#[derive(Debug)]
pub(crate) struct RetryState {
    started_at: Time,
    /// The time after `started_at` beyond which no new attempt starts.
    timeout: Micros,
    /// The number of finished attempts.
    attempts: u32,
}

impl RetryState {
    pub(crate) const fn new(now: Time, timeout: Micros) -> Self {
        Self { started_at: now, timeout, attempts: 0 }
    }

    pub(crate) fn wait_timeout(&self) -> Micros {
        LOCK_WAIT_TIMEOUT.min(self.timeout)
    }

    /// Returns the transaction's result, or the pause before the next attempt. `returned` is the closure's result.
    pub(crate) fn finish_attempt<T, E: From<TransactionError>>(
        &mut self,
        returned: Result<T, E>,
        commit_result: TxnResult,
        now: Time,
    ) -> ControlFlow<Result<Committed<T>, E>, Micros> {
        let pause = Micros(random_u64() % BACKOFF.after(self.attempts).0);
        self.attempts = self.attempts.saturating_add(1);
        let (attempts, next) = (self.attempts, (now + pause).since(self.started_at));
        ControlFlow::Break(match commit_result {
            Ok(replies) => returned.map(|value| Committed { value, replies, attempts }),
            Err(TransactionError::Contended) if next < self.timeout => {
                return ControlFlow::Continue(pause);
            }
            Err(error) => Err(error.into()),
        })
    }
}
