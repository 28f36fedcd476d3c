//! Blocking pops on keys of several groups, which is how workers listen to their queues.
//!
//! A client that waited in several groups could be served by each. So the gateway asks which keys exist, pops from the
//! first, and otherwise looks again a little later. Each element is still popped once, but there is no line.
//! A pop that also pushes is a transaction across groups. So is one that passes over a key, which must still be empty then.

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Slot};
use sunstar_commands::{Command, Id};

use super::keyed::call_for;
use super::state::{EncodedMultiStep, Router};
use crate::blocking::{NOTHING, block, wait_of};
use crate::connection::{Connection, OUTAGE_MAX, Popped};
use crate::context::Context;
use crate::plan::{Step, Steps, Way, Work};
use crate::protocol::{Args, CROSS_SLOT, NO_MAJORITY, Rope, Shared, Verdict, keys, write_encoded};

/// A timeout, in seconds.
const SHORTEST: &[u8] = b"0.001";

/// So many seconds from now overflow a date in milliseconds.
const ENDLESS: f64 = 9.223_37e15;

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
        let is_plain = matches!(command.id, Id::BLPOP | Id::BRPOP | Id::BZPOPMIN | Id::BZPOPMAX);
        if self.is_strict || !is_plain && !self.is_atomic(state.mode()) {
            return cx.reject(state, command, CROSS_SLOT);
        }
        if command.id == Id::XREAD {
            return self.read_streams(cx, state, command, args);
        }
        let moves = matches!(command.id, Id::BLMOVE | Id::BRPOPLPUSH);
        let timeout = match timeout_in(command, args) {
            _ if !state.takes(Way::Node) => return Verdict::Wait,
            Ok(timeout) => timeout,
            // Its first try says what is wrong, in the order in which Redis looks.
            Err(_) if !is_plain => Micros(1),
            Err(error) => return state.fail(error),
        };
        let prefetch = state.prefetch.get_or_insert_default();
        let is_first = prefetch.began.is_none();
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
            // It may be malformed, which only running it shows.
            None if is_first && !is_plain => self.try_whole(cx, state, command, args),
            None => {
                // A look would meet the holds of the last pop, and pause. A transaction follows their release at once.
                let last = state
                    .waiting
                    .last_source
                    .take()
                    .filter(|_| is_first && self.is_atomic(state.mode()));
                match sources_of(command, args).position(|key| Some(Slot::of_key(key)) == last) {
                    Some(position @ 1..) => self.pop_up_to(cx, state, command, args, position),
                    _ => self.look_at_keys(cx, state, sources_of(command, args)),
                }
            }
            Some(Ok([])) if is_within(Micros(0)) => cx.try_later(state),
            Some(Ok([])) => state.reply(|writer| write_encoded(NOTHING, writer)),
            Some(Ok(_)) if moves => self.try_whole(cx, state, command, args),
            Some(Ok(position)) => {
                let position =
                    u32::from_le_bytes(position.try_into().expect("as `finish` wrote it"));
                self.pop_up_to(cx, state, command, args, position as usize)
            }
            Some(Err(error)) if !is_outage(error) => state.fail(error),
            Some(Err(_)) if is_within(OUTAGE_MAX) => cx.try_later(state),
            Some(Err(_)) => state.fail(NO_MAJORITY),
        }
    }

    /// Runs the command without waiting. If it finds nothing, it is looked at again.
    fn try_whole(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        let slots = keys::of(command, args).map(Slot::of_key).collect();
        self.try_work(
            cx,
            state,
            command,
            Work::command(call_for(state, command, args), slots, false),
        )
    }

    /// Pops from the key at `position`, which had an element, unless an earlier one has been filled since.
    fn pop_up_to(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
        position: usize,
    ) -> Verdict {
        let first = if self.is_atomic(state.mode()) { 0 } else { position };
        let keys: Vec<_> = keys::of(command, args).take(position + 1).skip(first).collect();
        let slots: Vec<_> = keys.iter().map(|key| Slot::of_key(key)).collect();
        let call = shortest_wait(state, command, args, &keys);
        if slots.iter().all(|&slot| slot == slots[0]) {
            return looks_again(block(cx, state, command, slots[0], &call));
        }
        // With the element at home, every guess is right, and the pops of many workers share their rounds.
        let home = slots.last().copied();
        self.try_work(cx, state, command, Work { home, ..Work::command(call, slots, false) })
    }

    fn try_work(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: Work,
    ) -> Verdict {
        // An element that is moved is safe in its destination.
        if !matches!(command.id, Id::BLMOVE | Id::BRPOPLPUSH) {
            let wait = wait_of(cx, state, work.slots[0], &work.calls);
            let popped = Popped { wait, reply: Vec::new().into(), is_kept: false };
            state.prefetch.get_or_insert_default().popped = Some(popped);
        }
        looks_again(self.spread(cx, state, command, Work { is_polled: true, ..work }))
    }

    fn look_at_keys<'a>(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Verdict {
        self.begin_steps(cx, state, Way::Node, Poll::default(), |steps| {
            for (key, part) in keys.zip(0..) {
                steps.read(Step { slot: Slot::of_key(key), part }, [b"EXISTS", key]);
            }
        });
        Verdict::Wait
    }
}

/// The command on these of its keys, with the shortest of timeouts.
fn shortest_wait(state: &Connection, command: &Command, args: Args<'_>, keys: &[&[u8]]) -> Rope {
    let (name, count) = (command.name.to_ascii_uppercase(), keys.len().to_string());
    let words = if matches!(command.id, Id::BLMPOP | Id::BZMPOP) {
        let options: Vec<_> = args.from(3 + keys::of(command, args).count()).collect();
        [&[name.as_bytes(), SHORTEST, count.as_bytes()], keys, &options].concat()
    } else {
        [&[name.as_bytes()], keys, &[SHORTEST]].concat()
    };
    Scope::of(state.modes.database).around(&call_of(words)).into()
}

/// A command whose try has begun is looked at again when that has ended.
const fn looks_again(verdict: Verdict) -> Verdict {
    match verdict {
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

pub(super) fn is_outage(error: &str) -> bool {
    error.starts_with("CLUSTERDOWN") || error.starts_with("TRYAGAIN")
}

/// The keys that a command pops from.
pub(super) fn sources_of<'a>(command: &Command, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    let moves = matches!(command.id, Id::BLMOVE | Id::BRPOPLPUSH);
    keys::of(command, args).take(if moves { 1 } else { usize::MAX })
}

pub(super) fn timeout_in(command: &Command, args: Args<'_>) -> Result<Micros, &'static str> {
    let is_counted = matches!(command.id, Id::BLMPOP | Id::BZMPOP);
    match args.text(if is_counted { 1 } else { args.len() - 1 }).parse::<f64>() {
        Ok(seconds) if seconds < 0.0 => Err("ERR timeout is negative"),
        Ok(seconds) if seconds.is_finite() && seconds >= ENDLESS => {
            Err("ERR timeout is out of range")
        }
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
        Ok(seconds) if seconds.is_finite() => Ok(Micros((seconds * 1e6).ceil() as u64)),
        _ => Err("ERR timeout is not a float or out of range"),
    }
}
