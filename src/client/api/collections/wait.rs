//! The requests by which a blocking command, such as `BLPOP`, waits for an element (`schema/collections.md`).

use sunstar_base::Micros;
use sunstar_base::call::call_of;
use sunstar_base::signal::Signal;

use crate::api::answer::{Answer, ClientError};
use crate::api::outcome::Doubt;
use crate::api::seed::random_u64;

#[derive(Clone, Debug)]
pub(super) struct BlockingWait {
    id: String,
    call: Vec<u8>,
    /// Whether the server has queued this client. From then on, a failed request may still have popped an element.
    is_registered: bool,
    /// An upper bound on the time left to block. Lacking a clock, this type subtracts each pause and request timeout.
    time_left: Micros,
    /// The time after which a step fails if the group has no quorum.
    step_timeout: Micros,
}

impl BlockingWait {
    pub(super) fn new(call: Vec<u8>, time_left: Micros, step_timeout: Micros) -> Self {
        let id = format!("{:016x}{:016x}", random_u64(), random_u64());
        Self { id, call, is_registered: false, time_left, step_timeout }
    }

    pub(super) fn encode_block_subcommand(&self, step: &str) -> Vec<u8> {
        [&call_of(["BLOCK", step, &self.id])[..], &self.call].concat()
    }

    pub(super) const fn stop_retrying(&mut self) {
        self.time_left = Micros(0);
    }

    /// Handles a reply to a blocking command. Returns it if it is final, or else leaves the next request in `call`.
    pub(super) fn handle_answer(
        &mut self,
        outcome: Result<Answer, ClientError>,
        call: &mut Vec<u8>,
    ) -> Result<Option<Answer>, ClientError> {
        match outcome {
            Ok(answer) if answer.value.starts_with(b"+WAITING") => {
                (*call, self.is_registered) = (self.encode_block_subcommand("RENEW"), true);
                self.time_left.0 =
                    self.time_left.0.saturating_sub(parse_wait_renewal_delay(&answer.value).0);
                Ok(None)
            }
            // The rejected step had no effect, so it is retried.
            Err(ClientError::Rejected(reason))
                if reason.is_outage() && self.time_left > self.step_timeout =>
            {
                self.time_left.0 -= self.step_timeout.0;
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
            Err(ClientError::Rejected(_)) if self.is_registered => {
                Err(ClientError::Unknown(Doubt::TimedOut))
            }
            outcome => outcome.map(Some),
        }
    }
}

/// Parses the last word of a `+WAITING` reply: the delay after which the client must renew the wait.
pub(crate) fn parse_wait_renewal_delay(notice: &[u8]) -> Micros {
    let pause =
        str::from_utf8(notice).ok().and_then(|it| it.split_whitespace().last()?.parse().ok());
    Micros::from_millis(pause.unwrap_or(0_u16).into())
}
