//! Records the outcomes of a client's commands, and fails the run on invalid ones.

use sunstar_base::{Micros, Time};
use sunstar_client::{Completion, Doubt, Outcome, Reply};

use super::{Client, CommandHistory};
use crate::limit_trials::LimitTestOutcome;
use crate::redis_calls::{ExactlyOnceRetry, RequestPurpose};
use crate::run_report::Failure;
use crate::world::World;

impl Client {
    /// Records all completed commands, and returns whether there were any.
    pub(super) fn record_outcomes(
        &mut self,
        world: &World,
        records: &mut CommandHistory,
    ) -> Result<bool, Failure> {
        let (now, mut any) = (world.now(), false);
        while let Some(completion) = self.native_core.poll_completion() {
            any = true;
            let ticket = completion.ticket;
            if let Some(purpose) = self.unrecorded_requests.remove(&ticket) {
                if let RequestPurpose::LimitTest(sequence) = purpose {
                    self.limit_test_outcomes
                        .push((sequence, LimitTestOutcome::from_outcome(&completion.outcome)));
                    continue;
                }
                let token = check_unrecorded_reply(self.id, &purpose, &completion, now)?;
                self.session_token = token.or(self.session_token.take());
                let reply = match completion.outcome {
                    Outcome::Applied(applied) => Reply::read(applied.value),
                    _ => None,
                };
                self.dispatch_reply(purpose, reply, world)?;
                continue;
            }
            let Some(begun) = self.pending.remove(&ticket) else {
                let detail = format!("{completion:?}");
                return Err(client_failure(self.id, now, "a command has two outcomes", detail));
            };
            let failure = |what| client_failure(begun.client, now, what, format!("{begun:?}"));
            match completion.outcome {
                // This is a server bug: a group must cache a command's reply until the client has acknowledged it.
                Outcome::Unknown(Doubt::Forgotten) => {
                    return Err(failure("a group forgot a result that was still awaited"));
                }
                // An unanswered read has no effect, so it must count as rejected.
                Outcome::Unknown(_) if begun.operation.is_read() => {
                    return Err(failure("the outcome of a read is unknown"));
                }
                _ => {}
            }
            let redis_call = self.redis_operations.remove(&ticket);
            let record = match (redis_call, completion.outcome) {
                (Some(redis_call), Outcome::Applied(applied)) => {
                    let reply = Reply::read(applied.value);
                    let outcome =
                        reply.as_ref().and_then(|reply| redis_call.decode_reply(reply, &applied));
                    let Some(outcome) = outcome else {
                        let text = String::from_utf8_lossy(applied.value);
                        let detail = format!("{begun:?}: {text:?}");
                        let what = "an operation has a reply that is none to it";
                        return Err(client_failure(begun.client, now, what, detail));
                    };
                    if let Some((call, sequence)) = redis_call.once_request
                        && self.random.u32(0..4) == 0
                    {
                        let due_at = ExactlyOnceRetry::random_due_time(now, &mut self.random);
                        let (key, first_reply) = (begun.key.clone(), applied.value.to_vec());
                        let retry = ExactlyOnceRetry { due_at, key, call, sequence, first_reply };
                        self.retries.push(retry);
                    }
                    Completion { ticket, outcome, ..completion }.record(begun, now)
                }
                _ => completion.record(begun, now),
            };
            if let Some(answer) = record.answer() {
                self.generator.record_answer(&record.key, &record.operation, answer);
            }
            records.push(record);
        }
        Ok(any)
    }

    /// Passes a reply (`None` if there was none) to the guarantee checker or `WATCH` transaction that sent the request.
    fn dispatch_reply(
        &mut self,
        purpose: RequestPurpose,
        reply: Option<Reply>,
        world: &World,
    ) -> Result<(), Failure> {
        let now = world.now();
        match (purpose, reply, &mut self.guarantee_probe) {
            (RequestPurpose::Probe, reply, Some(probe)) => {
                let checked = probe.on_reply(reply, world);
                checked.map_err(|(what, detail)| client_failure(self.id, now, what, detail))
            }
            (RequestPurpose::WatchRequest(watching), Some(reply), _) => {
                let at = now + Micros(1 << self.random.u32(12..22));
                self.watch_transactions.extend(watching.handle_reply(reply, at));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Checks the reply to a request that is not in the checked history. Returns the session token, if requested.
fn check_unrecorded_reply(
    client: u64,
    purpose: &RequestPurpose,
    completion: &Completion<'_>,
    now: Time,
) -> Result<Option<Vec<u8>>, Failure> {
    let Outcome::Applied(applied) = completion.outcome else { return Ok(None) };
    let failure = |what: &str| {
        let detail = format!("{purpose:?}: {:?}", String::from_utf8_lossy(applied.value));
        client_failure(client, now, what, detail)
    };
    let Some(reply) = Reply::read(applied.value) else {
        return Err(failure("the reply to a call cannot be read"));
    };
    match (purpose, reply) {
        (RequestPurpose::OpenSession, Reply::Bulk(token)) => Ok(Some(token)),
        (RequestPurpose::OpenSession, _) => Err(failure("a token was not given")),
        (RequestPurpose::Retry(first_reply), _) if first_reply != applied.value => {
            Err(failure("a command that is to happen once was told something else the second time"))
        }
        _ => Ok(None),
    }
}

fn client_failure(client: u64, now: Time, what: &str, detail: String) -> Failure {
    let place = format!("client {client}");
    Failure { what: what.to_owned(), place, at: Micros(now.0), detail }
}
