//! Whether the closure runs again, and when.

use std::ops::ControlFlow;

use sunstar_base::{Micros, Time};

use super::commit::Verdict;
use super::result::{Committed, TransactionError};
use crate::api::seed::random;

/// The longest pause after the first attempt. It doubles so often.
const PAUSE: Micros = Micros::from_millis(2);
const DOUBLINGS_MAX: u32 = 7;

/// How long an attempt waits for a held slot, and a transaction for a group to take up the cluster's version.
const PATIENCE: Micros = Micros::from_secs(4);

#[derive(Debug)]
pub(crate) struct Retries {
    began: Time,
    /// No attempt begins later than this after `began`.
    timeout: Micros,
    /// Those that have ended.
    attempts: u32,
}

impl Retries {
    pub(crate) const fn new(now: Time, timeout: Micros) -> Self {
        Self { began: now, timeout, attempts: 0 }
    }

    pub(crate) fn patience(&self) -> Micros {
        PATIENCE.min(self.timeout)
    }

    /// The transaction's result, or the pause before the next attempt. `returned`: by the closure.
    pub(crate) fn judge<T, E: From<TransactionError>>(
        &mut self,
        returned: Result<T, E>,
        verdict: Verdict,
        now: Time,
    ) -> ControlFlow<Result<Committed<T>, E>, Micros> {
        let pause = Micros(random() % (PAUSE.0 << self.attempts.min(DOUBLINGS_MAX)));
        self.attempts = self.attempts.saturating_add(1);
        let (attempts, next) = (self.attempts, (now + pause).since(self.began));
        ControlFlow::Break(match verdict {
            Ok(replies) => returned.map(|value| Committed { value, replies, attempts }),
            Err(TransactionError::Contended) if next < self.timeout => {
                return ControlFlow::Continue(pause);
            }
            Err(TransactionError::ClusterTooOld) if next < self.patience() => {
                return ControlFlow::Continue(pause);
            }
            Err(error) => Err(error.into()),
        })
    }
}
