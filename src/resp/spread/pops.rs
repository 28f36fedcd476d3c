//! `BLPOP`, `BRPOP`, `BZPOPMIN` and `BZPOPMAX` on keys of several groups, which is how workers listen to their queues.
//!
//! A client that waited in several groups could be served by each. So the gateway asks which keys exist, pops from the
//! first, and otherwise looks again a little later. Each element is still popped once, but there is no line.

use std::collections::BTreeSet;

use sunstar_base::{Micros, Slot};
use sunstar_wire::resp::Writer;

use crate::answers::write_encoded;
use crate::connection::{Connection, Way};
use crate::errand::{EncodedErrand, Step, Steps};
use crate::gateway::Gateway;
use crate::keys::CROSS_SLOT;
use crate::table::{Args, Command, Verdict};

const NOTHING: &[u8] = b"*-1\r\n";

/// One look at all keys.
#[derive(Debug)]
struct Poll {
    name: String,
    keys: Vec<Vec<u8>>,
    /// Keys of which it is not known yet whether they exist.
    unknown: usize,
    /// The positions of those that do, and have not been tried.
    present: BTreeSet<u32>,
    outcome: Option<Result<Vec<u8>, String>>,
}

impl Gateway {
    pub(super) fn poll_keys(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        if self.spreading.is_strict
            || !matches!(command.name, "blpop" | "brpop" | "bzpopmin" | "bzpopmax")
        {
            return self.reject(state, command, CROSS_SLOT);
        }
        let timeout = match timeout_of(&args.text(args.len() - 1)) {
            _ if !state.takes(Way::Node) => return Verdict::Wait,
            Ok(timeout) => timeout,
            Err(error) => return self.refuse(state, error),
        };
        let prelude = state.prelude.get_or_insert_default();
        let waited = self.now.since(*prelude.began.get_or_insert(self.now));
        if prelude.outcome.take().is_some() {
            state.heard = self.now;
            if timeout == Micros(0) || waited < timeout {
                return self.try_later(state);
            }
            state.reply(|writer| write_encoded(NOTHING, writer));
            return Verdict::Done;
        }
        let (name, unknown) = (command.name.to_ascii_uppercase(), args.len() - 2);
        let keys = args.from(1).take(unknown);
        let own = keys.clone().map(Vec::from).collect();
        let poll = Poll { name, keys: own, unknown, present: BTreeSet::new(), outcome: None };
        self.send_out(state, (command, Way::Node), poll, |steps| {
            for (key, part) in keys.zip(0..) {
                steps.read(Step { slot: Slot::of_key(key), part }, [b"EXISTS", key]);
            }
        });
        Verdict::Wait
    }
}

impl EncodedErrand for Poll {
    fn take(&mut self, step: Step, outcome: Result<Vec<u8>, String>, steps: &mut Steps<'_>) {
        self.unknown = self.unknown.saturating_sub(1);
        match outcome.as_deref() {
            Ok(b":1\r\n") => _ = self.present.insert(step.part),
            Ok(b":0\r\n" | NOTHING) => {}
            _ => self.outcome = Some(outcome),
        }
        if self.unknown == 0
            && self.outcome.is_none()
            && !steps.is_abandoned
            && let Some(part) = self.present.pop_first()
        {
            // Outside `BLOCK` the command does not wait.
            let key = &self.keys[part as usize];
            steps.write(Step { slot: Slot::of_key(key), part }, [self.name.as_bytes(), key, b"0"]);
        }
    }

    fn leave_with(&mut self, _: &mut Gateway, state: &mut Connection) {
        let prelude = state.prelude.get_or_insert_default();
        (prelude.is_answered, prelude.outcome) = (self.outcome.is_some(), Some(Ok(Vec::new())));
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.outcome {
            Some(Ok(reply)) => write_encoded(reply, writer),
            Some(Err(error)) => writer.error(error),
            None => {}
        }
    }
}

fn timeout_of(seconds: &str) -> Result<Micros, &'static str> {
    match seconds.parse::<f64>() {
        Ok(seconds) if seconds < 0.0 => Err("ERR timeout is negative"),
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
        Ok(seconds) if seconds.is_finite() => Ok(Micros((seconds * 1e6).ceil() as u64)),
        _ => Err("ERR timeout is not a float or out of range"),
    }
}
