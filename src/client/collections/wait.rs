//! The steps by which a client waits for an element (`schema/collections.md`). Other requests take one step.

use sunstar_base::Micros;
use sunstar_base::call::call_of;

use super::super::answer::{Answer, ClientError};
use super::super::outcome::{Applied, Doubt};
use super::super::seed::random;
use super::super::shared::pause_of;
use super::request::Request;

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
    fn call(&self, step: &str) -> Vec<u8> {
        [&call_of(["BLOCK", step, &self.id])[..], &self.command].concat()
    }
}

impl<T> Request<'_, T> {
    /// Makes its command the first step.
    pub(crate) fn start(&mut self, step_timeout: Micros) {
        if let Some(left) = self.timeout {
            let id = format!("{:016x}{:016x}", random(), random());
            let command = std::mem::take(&mut self.call);
            let wait = Wait { id, command, has_waited: false, left, step_timeout };
            self.call = self.wait.insert(wait).call("START");
        }
    }

    /// Returns the final answer, or makes its command the next step.
    pub(crate) fn advance(
        &mut self,
        outcome: Result<Answer, ClientError>,
    ) -> Result<Option<Answer>, ClientError> {
        let Some(wait) = &mut self.wait else { return outcome.map(Some) };
        match outcome {
            Ok(answer) if answer.value.starts_with(b"+WAITING") => {
                (self.call, wait.has_waited) = (wait.call("RENEW"), true);
                wait.left.0 = wait.left.0.saturating_sub(pause_of(&answer.value).0);
                Ok(None)
            }
            // The step did nothing, and is taken again.
            Err(ClientError::Rejected(why)) if why.is_outage() && wait.left > wait.step_timeout => {
                wait.left.0 -= wait.step_timeout.0;
                Ok(None)
            }
            Ok(answer) if answer.value.starts_with(b"-UNCERTAIN") => {
                Err(ClientError::Unknown(Doubt::Forgotten))
            }
            Err(ClientError::Rejected(_)) if wait.has_waited => {
                Err(ClientError::Unknown(Doubt::TimedOut))
            }
            outcome => outcome.map(Some),
        }
    }

    /// Whether the group still keeps this answer. If so, makes its command the step that frees it.
    pub(crate) fn release(&mut self, answer: &Answer) -> bool {
        let kept = self.wait.take().filter(|_| answer.number == Applied::SERVED);
        kept.map(|wait| self.call = wait.call("CANCEL")).is_some()
    }
}
