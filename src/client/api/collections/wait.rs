//! The steps by which a client waits for an element (`schema/collections.md`). Other requests take one step.

use sunstar_base::Micros;
use sunstar_base::call::call_of;
use sunstar_base::signal::Signal;

use crate::api::answer::{Answer, ClientError};
use crate::api::outcome::Doubt;
use crate::api::seed::random;

/// A request that may wait.
#[derive(Clone, Debug)]
pub(super) struct Wait {
    id: String,
    command: Vec<u8>,
    /// From then on an element may be popped at any time, so a failure leaves the outcome unknown.
    has_waited: bool,
    /// What is left of its timeout, at most. Requests have no clock: pauses and timed-out steps are subtracted.
    left: Micros,
    /// How long a step takes that finds no majority.
    step_timeout: Micros,
}

impl Wait {
    pub(super) fn new(command: Vec<u8>, timeout: Micros, step_timeout: Micros) -> Self {
        let id = format!("{:016x}{:016x}", random(), random());
        Self { id, command, has_waited: false, left: timeout, step_timeout }
    }

    pub(super) fn call(&self, step: &str) -> Vec<u8> {
        [&call_of(["BLOCK", step, &self.id])[..], &self.command].concat()
    }

    /// Returns the final answer, or leaves the next step in `call`.
    pub(super) fn advance(
        &mut self,
        outcome: Result<Answer, ClientError>,
        call: &mut Vec<u8>,
    ) -> Result<Option<Answer>, ClientError> {
        match outcome {
            Ok(answer) if answer.value.starts_with(b"+WAITING") => {
                (*call, self.has_waited) = (self.call("RENEW"), true);
                self.left.0 = self.left.0.saturating_sub(pause_of(&answer.value).0);
                Ok(None)
            }
            // The step did nothing, and is taken again.
            Err(ClientError::Rejected(why)) if why.is_outage() && self.left > self.step_timeout => {
                self.left.0 -= self.step_timeout.0;
                Ok(None)
            }
            Ok(answer)
                if matches!(
                    Signal::in_reply(&answer.value),
                    Some(Signal::WaitForgotten | Signal::ResultForgotten)
                ) =>
            {
                Err(ClientError::Unknown(Doubt::Forgotten))
            }
            Err(ClientError::Rejected(_)) if self.has_waited => {
                Err(ClientError::Unknown(Doubt::TimedOut))
            }
            outcome => outcome.map(Some),
        }
    }
}

/// The last word of a `+WAITING`: after how long the wait is to be renewed.
pub(crate) fn pause_of(notice: &[u8]) -> Micros {
    let pause =
        str::from_utf8(notice).ok().and_then(|it| it.split_whitespace().last()?.parse().ok());
    Micros::from_millis(pause.unwrap_or(0_u16).into())
}
