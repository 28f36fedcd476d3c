//! Commands and transactions on keys of several slots, for clients that know of none.
//!
//! ```text
//! one group has all keys ──▶ one call ACROSS its slots: atomic
//!         │ no                     │ a slot has just left, or the group is of an older version
//!         ▼                        ▼
//!      one call for each slot (`split`), if the administrator allows it and the commands can be split
//! ```

mod pops;
mod split;

use std::cell::Cell;

use sunstar_base::Slot;
use sunstar_base::scope::{SLOT_ELSEWHERE, Scope};
use sunstar_wire::resp::Writer;

use self::split::Split;
pub(super) use self::split::Work;
use super::answers::{elements_in, is_unknown_call};
use super::connection::{Connection, Way};
use super::data::{may_wait, write_call};
use super::errand::{EncodedErrand, Step, Steps};
use super::gateway::Gateway;
use super::keys::{self, CROSS_SLOT};
use super::table::{Args, Command, Native, Verdict};
use super::transaction::Said;

/// What a gateway does with keys of several slots.
#[derive(Debug, Default)]
pub(super) struct Spreading {
    /// Nothing is split.
    pub(super) is_strict: bool,
    /// A call across slots has been answered, so the cluster's version knows them.
    is_proven: bool,
    /// The log has said what to do about `CROSSSLOT`. Libraries hide the reply, and expect its words.
    has_warned: Cell<bool>,
}

/// Work on several slots.
#[derive(Debug)]
pub(super) struct Spread {
    work: Work,
    /// What it may share a burst with.
    pub(super) way: Way,
    /// Whether it is split if the group turns out not to have all keys.
    falls_back: bool,
    /// The transaction has commands without keys too, and the connection answers them all in order.
    pub(super) is_queued: bool,
    split: Option<Split>,
    /// Of the whole, or of the part with the watched keys, if that ends it.
    outcome: Option<Result<Vec<u8>, String>>,
    /// The reply, once every step has its outcome.
    said: Option<Said>,
}

impl Gateway {
    /// From now on refuses what cannot be atomic because its keys are in several groups.
    pub const fn refuse_cross_group(&mut self) {
        self.spreading.is_strict = true;
    }

    /// Puts a command under way whose keys are in several slots.
    pub(super) fn spread_command(
        &mut self,
        state: &mut Connection,
        (command, native): (&'static Command, Native),
        args: Args<'_>,
    ) -> Verdict {
        let (slots, mut call) = (keys::of(command, args).map(Slot::of_key).collect(), Vec::new());
        write_call(Scope::of(state.database), command, args, &mut call);
        let work = Work::command(call, slots, command.reads());
        match native {
            Native::Blocking if !may_wait(command, args) => self.spread(state, command, work),
            Native::Blocking if self.is_one_group(&work.slots) => {
                self.block(state, command, work.slots[0], work.whole())
            }
            Native::Blocking => self.poll_keys(state, command, args),
            _ => self.spread(state, command, work),
        }
    }

    pub(super) fn spread(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        work: Work,
    ) -> Verdict {
        match self.plan(work) {
            Some(spread) if !state.takes(spread.way) => Verdict::Wait,
            Some(spread) => self.send_spread(state, command, spread),
            None => self.reject(state, command, CROSS_SLOT),
        }
    }

    /// How work is to be done; `None` if it is refused.
    pub(super) fn plan(&self, work: Work) -> Option<Spread> {
        let (way, may_split) =
            (if work.reads { Way::Read } else { Way::Write }, !self.spreading.is_strict);
        // What takes a second round is alone, or the commands behind it would overtake it.
        let (split, is_alone) = if self.is_one_group(&work.slots) {
            (None, !self.spreading.is_proven || self.view.map.groups.len() > 1)
        } else {
            let split = may_split.then(|| Split::of(&work)).flatten();
            if split.is_none() && !self.spreading.has_warned.replace(true) {
                tracing::warn!(
                    "a client gets CROSSSLOT because its keys are in several groups: give them the same {{tag}}, \
                     or run the cluster with one group (docs/redis.md)"
                );
            }
            (Some(split?), !work.watched.is_empty())
        };
        let way = if is_alone { Way::Node } else { way };
        Some(Spread {
            work,
            way,
            falls_back: may_split && is_alone,
            is_queued: false,
            split,
            outcome: None,
            said: None,
        })
    }

    pub(super) fn send_spread(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        mut spread: Spread,
    ) -> Verdict {
        let mut steps = self.steps();
        if let Some(split) = &mut spread.split {
            split.send_next(&mut steps);
        } else {
            let step = Step { slot: spread.work.slots[0], part: 0 };
            steps.send(step, spread.work.whole(), spread.work.reads);
        }
        let requests = steps.into_requests();
        self.send_requests(state, (command, spread.way), spread, requests)
    }

    pub(super) fn is_one_group(&self, slots: &[Slot]) -> bool {
        let group = self.view.group_of(slots[0]);
        slots.iter().all(|&slot| self.view.group_of(slot) == group)
    }
}

impl EncodedErrand for Spread {
    fn take(&mut self, step: Step, outcome: Result<Vec<u8>, String>, steps: &mut Steps<'_>) {
        if let Some(split) = &mut self.split {
            self.outcome = split.take(step, outcome, steps);
            return;
        }
        if self.falls_back
            && outcome.as_ref().is_err_and(|it| it == SLOT_ELSEWHERE || is_unknown_call(it))
        {
            self.split = Split::of(&self.work);
        }
        match &mut self.split {
            Some(split) => split.send_next(steps),
            None => self.outcome = Some(outcome),
        }
    }

    fn leave_with(&mut self, gateway: &mut Gateway, state: &mut Connection) {
        gateway.spreading.is_proven |= self.split.is_none() && matches!(self.outcome, Some(Ok(_)));
        let outcome = self.outcome.take().or_else(|| Some(self.split.take()?.join()));
        let outcome = outcome.expect("it was sent whole, or split");
        self.said = Some(match outcome {
            outcome if self.is_queued && state.script.is_some() => {
                state.learn_replies(outcome.map(|reply| elements_in(&reply)))
            }
            Ok(reply) if self.work.is_transaction && reply == split::ABORTED => Said::Nothing,
            Ok(reply) => Said::Reply(reply),
            Err(error) => Said::Error(error),
        });
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        self.said.as_ref().expect("`leave_with` comes first").tell(writer);
    }
}
