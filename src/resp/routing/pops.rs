//! `BLPOP`, `BRPOP`, `BZPOPMIN` and `BZPOPMAX` on keys of several groups, which is how workers listen to their queues.
//!
//! A client that waited in several groups could be served by each. So the gateway asks which keys exist, pops from the
//! first, and otherwise looks again a little later. Each element is still popped once, but there is no line.

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Slot};
use sunstar_commands::{Command, Id};

use super::state::{EncodedMultiStep, Router};
use crate::blocking::{NOTHING, block};
use crate::connection::{Connection, OUTAGE_MAX};
use crate::context::Context;
use crate::plan::{Step, Steps, Way};
use crate::protocol::{Args, CROSS_SLOT, NO_MAJORITY, Shared, Verdict, write_encoded};

/// One look at all keys.
#[derive(Debug, Default)]
struct Poll {
    /// The position of the first key that exists.
    present: Option<u32>,
    /// Why a key could not be looked at.
    error: Option<String>,
}

impl Router {
    pub(super) fn poll_keys(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        if self.is_strict
            || !matches!(command.id, Id::BLPOP | Id::BRPOP | Id::BZPOPMIN | Id::BZPOPMAX)
        {
            return cx.reject(state, command, CROSS_SLOT);
        }
        let timeout = match timeout_of(&args.text(args.len() - 1)) {
            _ if !state.takes(Way::Node) => return Verdict::Wait,
            Ok(timeout) => timeout,
            Err(error) => return state.fail(error),
        };
        let prefetch = state.prefetch.get_or_insert_default();
        let waited = cx.now.since(*prefetch.began.get_or_insert(cx.now));
        let outcome = prefetch.outcome.take();
        prefetch.has_waited |=
            outcome.as_ref().is_some_and(|it| !it.as_ref().is_ok_and(|it| !it.is_empty()));
        if state.input.has_ended && prefetch.has_waited {
            state.is_closing = true;
            return Verdict::Wait;
        }
        let is_within =
            |grace: Micros| timeout == Micros(0) || waited.0 < timeout.0.saturating_add(grace.0);
        state.client.heard = cx.now;
        match outcome.as_ref().map(Result::as_deref) {
            None => self.look_at_keys(cx, state, args),
            Some(Ok([])) if is_within(Micros(0)) => cx.try_later(state),
            Some(Ok([])) => state.reply(|writer| write_encoded(NOTHING, writer)),
            Some(Ok(position)) => {
                let position =
                    u32::from_le_bytes(position.try_into().expect("as `finish` wrote it"));
                pop_from(cx, state, command, args.at(1 + position as usize))
            }
            Some(Err(error)) if !is_outage(error) => state.fail(error),
            Some(Err(_)) if is_within(OUTAGE_MAX) => cx.try_later(state),
            Some(Err(_)) => state.fail(NO_MAJORITY),
        }
    }

    fn look_at_keys(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        args: Args<'_>,
    ) -> Verdict {
        self.begin_steps(cx, state, Way::Node, Poll::default(), |steps| {
            for (key, part) in args.from(1).take(args.len() - 2).zip(0..) {
                steps.read(Step { slot: Slot::of_key(key), part }, [b"EXISTS", key]);
            }
        });
        Verdict::Wait
    }
}

/// Pops by the shortest of waits, so that the element goes back if the client leaves.
fn pop_from(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    key: &[u8],
) -> Verdict {
    let call = call_of([command.name.to_ascii_uppercase().as_bytes(), key, b"0.001"]);
    match block(
        cx,
        state,
        command,
        Slot::of_key(key),
        &Scope::of(state.modes.database).around(&call).into(),
    ) {
        Verdict::Begun => Verdict::Wait,
        verdict => verdict,
    }
}

impl EncodedMultiStep for Poll {
    fn take(&mut self, step: Step, outcome: Result<Shared, String>, _: &mut Steps<'_>) {
        match outcome {
            Ok(reply) if *reply == *b":0\r\n" => {}
            Ok(_) => self.present = Some(self.present.map_or(step.part, |it| it.min(step.part))),
            Err(error) => self.error = Some(error),
        }
    }

    /// Leaves the position of a key to pop from, or no bytes if there is none.
    fn finish(&mut self, state: &mut Connection) {
        state.prefetch.get_or_insert_default().outcome =
            Some(match (self.present, self.error.take()) {
                (None, Some(error)) => Err(error),
                (present, _) => Ok(present.into_iter().flat_map(u32::to_le_bytes).collect()),
            });
    }
}

fn is_outage(error: &str) -> bool {
    error.starts_with("CLUSTERDOWN") || error.starts_with("TRYAGAIN")
}

fn timeout_of(seconds: &str) -> Result<Micros, &'static str> {
    match seconds.parse::<f64>() {
        Ok(seconds) if seconds < 0.0 => Err("ERR timeout is negative"),
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
        Ok(seconds) if seconds.is_finite() => Ok(Micros((seconds * 1e6).ceil() as u64)),
        _ => Err("ERR timeout is not a float or out of range"),
    }
}
