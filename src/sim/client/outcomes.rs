//! Records the outcomes of a client's commands, and refuses those that no client may be told.

use sunstar_base::{Micros, Time};
use sunstar_client::{Completion, Doubt, Outcome, Reply};
use sunstar_history::Begun;

use super::{Client, Records};
use crate::calls::{Aside, Repeat};
use crate::trials::Told;
use crate::verdict::Failure;
use crate::world::World;

impl Client {
    /// Whether there were any.
    pub(super) fn take_outcomes(
        &mut self,
        world: &World,
        records: &mut Records,
    ) -> Result<bool, Failure> {
        let (now, mut any) = (world.now(), false);
        while let Some(completion) = self.core.poll_completion() {
            any = true;
            let ticket = completion.ticket;
            if let Some(aside) = self.asides.remove(&ticket) {
                if let Aside::Trial(number) = aside {
                    self.told.push((number, Told::of(&completion.outcome)));
                    continue;
                }
                let token = told_aside(self.number, &aside, &completion, now)?;
                self.token = token.or(self.token.take());
                let reply = match completion.outcome {
                    Outcome::Applied(applied) => Reply::read(applied.value),
                    _ => None,
                };
                self.go_on_after(aside, reply, world)?;
                continue;
            }
            let Some(begun) = self.begun.remove(&ticket) else {
                return Err(told_twice(self.number, &completion, now));
            };
            match completion.outcome {
                Outcome::Unknown(Doubt::Forgotten) => return Err(forgotten(&begun, now)),
                Outcome::Unknown(_) if begun.operation.is_read() => {
                    return Err(unknown_read(&begun, now));
                }
                _ => {}
            }
            let guise = self.guises.remove(&ticket);
            let record = match (guise, completion.outcome) {
                (Some(guise), Outcome::Applied(applied)) => {
                    let reply = Reply::read(applied.value);
                    let outcome = reply.as_ref().and_then(|reply| guise.unmask(reply, &applied));
                    let Some(outcome) = outcome else {
                        return Err(no_reply_to(&begun, applied.value, now));
                    };
                    if let Some((call, number)) = guise.once
                        && self.random.u32(0..4) == 0
                    {
                        let (at, key) = (Repeat::time(now, &mut self.random), begun.key.clone());
                        let told = applied.value.to_vec();
                        self.repeats.push(Repeat { at, key, call, number, told });
                    }
                    Completion { ticket, outcome, ..completion }.record(begun, now)
                }
                _ => completion.record(begun, now),
            };
            if let Some(answer) = record.answer() {
                self.chooser.learn(&record.key, &record.operation, answer);
            }
            records.push(record);
        }
        Ok(any)
    }

    /// A call that others follow has its reply, or will have none.
    fn go_on_after(
        &mut self,
        aside: Aside,
        reply: Option<Reply>,
        world: &World,
    ) -> Result<(), Failure> {
        let now = world.now();
        match (aside, reply, &mut self.witness) {
            (Aside::Witness, reply, Some(witness)) => {
                witness.told(reply, world).map_err(|(what, detail)| {
                    let place = format!("client {}", self.number);
                    Failure { what: what.to_owned(), place, at: Micros(now.0), detail }
                })
            }
            (Aside::Watching(watching), Some(reply), _) => {
                let at = now + Micros(1 << self.random.u32(12..22));
                self.watchings.extend(watching.told(reply, at));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn told_twice(client: u64, completion: &Completion<'_>, now: Time) -> Failure {
    client_failure(client, now, "a command has two outcomes", format!("{completion:?}"))
}

/// The reply to a call that stands in no history; the token, if it asked for one.
fn told_aside(
    client: u64,
    aside: &Aside,
    completion: &Completion<'_>,
    now: Time,
) -> Result<Option<Vec<u8>>, Failure> {
    let Outcome::Applied(applied) = completion.outcome else { return Ok(None) };
    let failure = |what: &str| {
        let detail = format!("{aside:?}: {:?}", String::from_utf8_lossy(applied.value));
        client_failure(client, now, what, detail)
    };
    let Some(reply) = Reply::read(applied.value) else {
        return Err(failure("the reply to a call cannot be read"));
    };
    match (aside, reply) {
        (Aside::Open, Reply::Bulk(token)) => Ok(Some(token)),
        (Aside::Open, _) => Err(failure("a token was not given")),
        (Aside::Again(told), _) if told != applied.value => {
            Err(failure("a command that is to happen once was told something else the second time"))
        }
        _ => Ok(None),
    }
}

/// An operation was told what it cannot be told.
fn no_reply_to(begun: &Begun, reply: &[u8], now: Time) -> Failure {
    let reply = String::from_utf8_lossy(reply);
    let what = "an operation has a reply that is none to it";
    client_failure(begun.client, now, what, format!("{begun:?}: {reply:?}"))
}

/// A read that was not answered did not happen: it changes nothing.
fn unknown_read(begun: &Begun, now: Time) -> Failure {
    client_failure(begun.client, now, "the outcome of a read is unknown", format!("{begun:?}"))
}

/// A group forgets the result of a command only when its client says that it has it.
fn forgotten(begun: &Begun, now: Time) -> Failure {
    let what = "a group forgot a result that was still awaited";
    client_failure(begun.client, now, what, format!("{begun:?}"))
}

fn client_failure(client: u64, now: Time, what: &str, detail: String) -> Failure {
    let place = format!("client {client}");
    Failure { what: what.to_owned(), place, at: Micros(now.0), detail }
}
