//! Commands and transactions on keys of several slots, for clients that know of none.
//!
//! ```text
//! the administrator wants it atomic ──▶ `atomic`. Otherwise:
//! one group has all keys ──▶ one call ACROSS its slots: atomic
//!         │ no                     │ a slot has just left, or the group is of an older version
//!         ▼                        ▼
//!      one call for each slot (`split`), if the administrator allows it and the commands can be split
//! ```

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Flags};
use sunstar_txn::coordinator::Method;

use super::atomic::Atomic;
use super::keyed::{call_for, has_patterns, may_wait};
use super::merger::may_merge;
use super::state::{EncodedMultiStep, Router};
use crate::blocking::block;
use crate::connection::{Connection, Order};
use crate::context::{Context, rope_of};
use crate::node::Mode;
use crate::plan::{ABORTED, ExecReply, Reach, Split, Spread, Step, Steps, Way, Work};
use crate::protocol::{Answered, Args, CROSS_SLOT, Failure, Rope, Verdict, elements_in, keys};

impl Router {
    /// Puts a command in flight whose keys are in several slots.
    pub(super) fn spread_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        let slots = keys::of(command, args).map(Slot::of_key).collect();
        let mut work = Work::command(call_for(state, command, args), slots, command.reads());
        work.may_divert = has_patterns(command, args);
        work.note_command(command);
        if !(command.has(Flags::BLOCKING) && may_wait(command, args)) {
            self.spread(cx, state, command, work)
        } else if state.prefetch.is_none() && cx.view.is_one_group(&work.slots) {
            // A wait across groups stays one when its slots move: to begin again would move its timeout and its `$`.
            let may_cross = self.is_atomic(state.mode()) && cx.version.hands_back_waits();
            let verdict = block(cx, state, command, work.slots[0], &work.whole());
            state.waiting.blocked.iter_mut().for_each(|blocked| blocked.may_cross = may_cross);
            verdict
        } else {
            self.wait_across(cx, state, (command, args), work)
        }
    }

    /// Puts a command on the whole keyspace in flight, to happen at one moment.
    pub(crate) fn spread_everywhere(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        args: Args<'_>,
    ) -> Verdict {
        let work = work_everywhere(state, args);
        self.spread(cx, state, state.called().container(), work)
    }

    pub(crate) fn spread(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: Work,
    ) -> Verdict {
        match self.plan(cx, state, work) {
            Some(spread)
                if !self.pipelines(cx, state, &spread.work) && !state.takes(spread.reach) =>
            {
                if spread.work.may_divert {
                    state.burst.note_apart(spread.reach);
                }
                Verdict::Wait
            }
            Some(spread) => self.send_spread(cx, state, command, spread),
            None => cx.reject(state, command, CROSS_SLOT),
        }
    }

    /// How work is to be done; `None` if it is rejected.
    pub(super) fn plan(&self, cx: &Context, state: &mut Connection, work: Work) -> Option<Spread> {
        let (mode, tells_reads) = (state.mode(), work.may_divert && self.tracks_scripts(cx, state));
        if let Some(tracking) = state.tracking.as_mut().filter(|_| tells_reads) {
            tracking.script.get_or_insert_default();
        }
        let (way, may_split) = (if work.reads { Way::Read } else { Way::Write }, !self.is_strict);
        let is_atomic = self.is_atomic(mode);
        let is_chained = self.may_chain(cx, mode, &work);
        // What takes a second round outside a chain is alone, or the commands behind it would overtake it.
        let (split, is_alone) = if is_atomic {
            let is_simple = is_chained || work.reads;
            (None, work.is_wide || work.is_try || !is_simple && self.follows_keys(cx, mode))
        } else if cx.view.is_one_group(&work.slots) {
            (None, !self.is_proven.get() || cx.view.map.groups.len() > 1)
        } else {
            let split = may_split.then(|| Split::of(&work)).flatten();
            if split.is_none() && !self.has_warned.replace(true) {
                tracing::warn!(
                    "a client gets CROSSSLOT because its keys are in several groups: give them the same {{tag}}, \
                     or run `sunstar ctl gather` (docs/transactions.md)"
                );
            }
            (Some(split?), !work.watched.is_empty())
        };
        let is_paced = work.needs_pacing() || cx.is_staged(work.size());
        let reach = if is_alone || is_paced || tells_reads {
            Way::Node.into()
        } else if is_chained {
            way.at(work.slots[0])
        } else {
            way.into()
        };
        Some(Spread {
            is_local: work.woken.is_none() && self.is_local(cx, &work),
            stops_chain: is_chained && cx.version.stops_chains(),
            is_atomic,
            falls_back: may_split && is_alone,
            tells_reads,
            is_paced,
            split,
            ..self.atomic_plan(work, reach)
        })
    }

    /// The plan of atomic work of which nothing more is known.
    pub(super) fn atomic_plan(&self, work: Work, reach: Reach) -> Spread {
        Spread {
            may_merge: may_merge(&work),
            is_pipelined: false,
            is_local: false,
            work,
            reach,
            stops_chain: false,
            is_atomic: true,
            falls_back: false,
            is_proven: self.is_proven.clone(),
            is_queued: false,
            tells_reads: false,
            is_paced: false,
            split: None,
            outcome: None,
            reply: None,
        }
    }

    /// Whether work is expected to be one call, which may go with the other commands for its group.
    pub(crate) fn may_chain(&self, cx: &Context, mode: Mode, work: &Work) -> bool {
        self.order(cx, mode) == Order::Group
            && !work.is_try
            && !work.slots.is_empty()
            && self.is_local(cx, work)
    }

    /// Whether work is to be tried as one call of one group.
    fn is_local(&self, cx: &Context, work: &Work) -> bool {
        if !work.is_wide {
            // A script that tried its group now would miss the next transaction on its keys, and wait for the one after.
            let follows = work.may_divert && self.merger.is_releasing(&work.slots);
            return cx.has_one_owner || cx.view.is_one_group(&work.slots) && !follows;
        }
        // At version 4 only a transaction across groups finds out whether a flush is too large (`fourth_version`).
        let is_simple = (work.is_transaction || work.reads) && cx.view.map.groups.len() == 1;
        cx.has_one_owner && (is_simple || cx.version.commits_without_limits())
    }

    /// Whether work is better off in a transaction across groups. No pipeline's lock can cover a script, which may use any key. So
    /// scripts that come together for several groups share one, where they keep their order.
    fn crosses(&self, cx: &Context, state: &Connection, work: &Work) -> bool {
        !self.is_local(cx, work) || work.may_divert && state.burst.is_scattered()
    }

    /// Whether work shares its transaction across groups with the other commands of its burst. That takes two rounds for all.
    #[inline]
    pub(crate) fn pipelines(&self, cx: &Context, state: &Connection, work: &Work) -> bool {
        let way = if work.reads { Way::Read } else { Way::Write };
        !cx.has_one_owner
            && self.is_atomic(state.mode())
            && !(work.is_try || work.slots.is_empty() || work.method(cx.version) == Method::Tried)
            && work.home.is_none()
            && work.watched.is_empty()
            && state.tracking.is_none()
            && may_merge(work)
            && state.burst.merges(way, self.crosses(cx, state, work))
            && !work.slots.iter().any(|&slot| cx.seems_down(slot))
    }

    pub(super) fn send_spread(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        mut spread: Spread,
    ) -> Verdict {
        let mut steps = cx.steps(state.mode(), 0);
        if !spread.is_queued && self.pipelines(cx, state, &spread.work) {
            let way = if spread.work.reads { Way::Read } else { Way::Write };
            let crosses = self.crosses(cx, state, &spread.work);
            let job = Atomic::begin(
                self.coordination.clone(),
                Spread { is_pipelined: true, ..spread },
                &mut steps,
            );
            let verdict = self.send_requests(cx, state, (command, way), job, steps.into_requests());
            state.burst.note_merged(crosses);
            return verdict;
        }
        if spread.is_atomic {
            let reach = spread.reach;
            // Its invalidations are ordered by the outcomes of its own calls.
            spread.may_merge &= state.tracking.is_none();
            let job = Atomic::begin(self.coordination.clone(), spread, &mut steps);
            return self.send_requests(cx, state, (command, reach), job, steps.into_requests());
        }
        if let Some(split) = &mut spread.split {
            split.send_next(spread.is_paced, &mut steps);
        } else {
            let step = Step { slot: spread.work.slots[0], part: 0 };
            steps.send(step, spread.work.whole(), spread.work.reads);
        }
        if spread.split.is_some() || !spread.falls_back {
            // The calls in flight are then the only holders of its buffers.
            spread.work.calls = Rope::default();
        }
        let requests = steps.into_requests();
        self.send_requests(cx, state, (command, spread.reach), spread, requests)
    }
}

impl EncodedMultiStep for Spread {
    fn take(&mut self, step: Step, outcome: Answered, steps: &mut Steps<'_>) {
        if let Some(split) = &mut self.split {
            self.outcome = split.take(step, outcome, steps);
            if self.outcome.is_none() {
                split.send_next(self.is_paced, steps);
            }
            return;
        }
        if self.falls_back
            && outcome.as_ref().is_err_and(|it| *it == Failure::Foreign || it.is_unknown_call())
        {
            self.split = Split::of(&self.work);
        }
        match &mut self.split {
            Some(split) => split.send_next(self.is_paced, steps),
            None => self.outcome = Some(outcome),
        }
    }

    fn finish(&mut self, state: &mut Connection) {
        if self.split.is_none() && matches!(self.outcome, Some(Ok(_))) {
            self.is_proven.set(true);
        }
        let (is_transaction, is_queued) =
            (self.work.is_transaction, self.is_queued && state.multi.exec.is_some());
        self.reply = Some(match self.outcome.take() {
            Some(whole) if is_queued => state.learn_replies(whole.map(|reply| elements_in(&reply))),
            Some(Ok(reply)) if is_transaction && *reply == *ABORTED => ExecReply::Nothing,
            Some(whole) => whole.map_or_else(ExecReply::Error, |it| ExecReply::Reply(it.into())),
            None => match self.split.take().expect("it was sent whole, or split").join() {
                joined if is_queued => state.learn_replies(joined.map(Some)),
                Ok(replies) if is_transaction => ExecReply::Reply(array_of(&replies)),
                Ok(mut replies) => ExecReply::Reply(replies.pop().expect("it is one command")),
                Err(error) => ExecReply::Error(error),
            },
        });
    }

    fn take_reply(&mut self) -> Option<ExecReply> {
        self.reply.take()
    }
}

/// A command on the whole keyspace. With one home for all of them, they do not hold each other's.
pub(super) fn work_everywhere(state: &Connection, args: Args<'_>) -> Work {
    let call = rope_of(keyspace_head(state.modes.database), args);
    Work { is_wide: true, ..Work::command(call, vec![Slot::default()], false) }
}

/// What precedes a command on the whole keyspace in its call.
pub(crate) fn keyspace_head(database: u8) -> Vec<u8> {
    Scope::of(database).around(&call_of(["KEYSPACE"]))
}

fn array_of(replies: &[Rope]) -> Rope {
    let mut array = Rope::from(format!("*{}\r\n", replies.len()).into_bytes());
    for reply in replies {
        array.append(reply);
    }
    array
}
