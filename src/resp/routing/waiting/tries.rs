//! Runs a blocking command without waiting, or only looks at its keys.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_txn::guests::SERVE;

use super::command::BlockingCommand;
use crate::blocking::{block, wait_of};
use crate::connection::{Connection, NOTHING, Popped, WaitAcross, WaitPhase};
use crate::context::Context;
use crate::plan::{ExecReply, Step, Steps, Traits, Way, Work};
use crate::protocol::{Answered, Code, Failure, Verdict};
use crate::routing::state::{MultiStep, Router};

/// A read of each key of a blocking command, to see whether any has an element.
#[derive(Debug, Default)]
struct Look {
    has_waited: bool,
    /// The position of the first key that has an element, or has an error that a try will report.
    present: Option<u32>,
    /// Why a key could not be looked at.
    error: Option<Failure>,
}

impl Router {
    pub(super) fn look(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let wait = wait_in(state);
        wait.phase = WaitPhase::Looking;
        let (calls, has_waited) =
            (command.looks(wait.last_ids.as_deref().unwrap_or_default()), wait.has_waited);
        self.begin_steps(
            cx,
            state,
            Way::Exclusive,
            Look { has_waited, ..Look::default() },
            |steps| {
                for ((key, call), part) in command.keys.iter().zip(calls).zip(0..) {
                    steps.send(Step { slot: Slot::of_key(key), part }, call, true);
                }
            },
        );
        Verdict::Wait
    }

    pub(super) fn try_whole(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let work = whole(wait_in(state), command);
        self.try_work(cx, state, command, WaitPhase::Trying { is_whole: true }, work)
    }

    /// Runs the command a last time, at its timeout. The outcome is the reply.
    pub(super) fn conclude(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let work = whole(wait_in(state), command);
        self.try_work(cx, state, command, WaitPhase::Concluding, work)
    }

    /// Tries the command because the key at `position` has an element. A pop takes from an earlier key if that has one too.
    /// `serves`: a transaction serves that key's guests as well.
    pub(super) fn try_up_to(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        position: usize,
        serves: bool,
    ) -> Verdict {
        if command.moves() && serves {
            let work = whole(wait_in(state), command);
            let work = Work { primary: Some(work.slots[0]), ..work };
            return self.try_work(cx, state, command, WaitPhase::Serving(position), work);
        }
        if !command.pops() {
            return self.try_whole(cx, state, command);
        }
        let keys = &command.keys
            [if self.policy.is_atomic(state.mode()) { 0 } else { position }..=position];
        let (call, phase) = (command.pop_from(keys).into(), WaitPhase::Trying { is_whole: false });
        let slots: Vec<_> = keys.iter().map(|key| Slot::of_key(key)).collect();
        if let ([slot], None) = (&slots[..], command.once) {
            wait_in(state).phase = phase;
            return looks_again(block(cx, state, command.command, *slot, false, &call));
        }
        // With the element in the primary slot, the draft is always right, and the pops of many workers share a commit.
        let primary = slots.last().copied();
        let phase = if serves { WaitPhase::Serving(position) } else { phase };
        self.try_work(
            cx,
            state,
            command,
            phase,
            Work { primary, ..Work::command(call, slots, Traits::empty()) },
        )
    }

    fn try_work(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        phase: WaitPhase,
        mut work: Work,
    ) -> Verdict {
        if let Some([key, token, sequence]) = command.once {
            let sequence =
                [sequence, if phase == WaitPhase::Concluding { b"" } else { b"?" }].concat();
            let inner = std::mem::replace(
                &mut work.calls,
                call_of([b"ONCE", key, token, &sequence]).into(),
            );
            work.calls.append(&inner);
            work.slots.insert(0, Slot::of_key(key));
            work = Work {
                primary: Some(work.slots[0]),
                ..Work::command(work.calls, work.slots, Traits::ONCE)
            };
        } else if !command.moves() && !command.command.reads() {
            // An element that is moved is safe in its destination.
            let wait = wait_of(cx, state, work.slots[0], &work.calls);
            let popped = Popped { wait, reply: Vec::new().into(), is_kept: false };
            state.prefetch.get_or_insert_default().popped = Some(popped);
        }
        if let (WaitPhase::Serving(_), Some((name, _))) = (phase, &wait_in(state).name) {
            let pop = std::mem::replace(&mut work.calls, call_of([SERVE, name.as_bytes()]).into());
            work.calls.append(&pop);
        }
        self.run_try(cx, state, phase, work)
    }

    pub(super) fn run_try(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        phase: WaitPhase,
        work: Work,
    ) -> Verdict {
        let wait = wait_in(state);
        wait.phase = phase;
        let woken = wait.name.as_ref().filter(|_| cx.rules.has_watchers()).map(|&(_, since)| since);
        looks_again(self.execute(
            cx,
            state,
            state.called().container(),
            Work { traits: work.traits | Traits::TRY, woken, ..work },
        ))
    }
}

pub(super) fn wait_in(state: &mut Connection) -> &mut WaitAcross {
    state.waiting.across.as_mut().expect("its command is being looked at")
}

fn whole(wait: &WaitAcross, command: &BlockingCommand<'_>) -> Work {
    let slots = command.keys.iter().map(|key| Slot::of_key(key)).collect();
    Work::command(
        command.whole(wait.last_ids.as_deref().unwrap_or_default()).into(),
        slots,
        Traits::empty(),
    )
}

/// Keeps a command waiting unless it was rejected, so that it is executed again when its try has ended.
pub(super) const fn looks_again(verdict: Verdict) -> Verdict {
    match verdict {
        Verdict::Rejected => Verdict::Rejected,
        _ => Verdict::Wait,
    }
}

impl MultiStep for Look {
    fn take(&mut self, step: Step, outcome: Answered, _: &mut Steps<'_>) -> Result<(), Failure> {
        match outcome {
            Ok(reply) if [b":0\r\n", NOTHING].contains(&&reply[..]) => {}
            Err(error) if error.is_outage() => self.error = Some(error),
            Err(error) if self.has_waited && error.code() == Code::WrongType => {}
            _ => self.present = Some(self.present.map_or(step.part, |it| it.min(step.part))),
        }
        Ok(())
    }

    /// Leaves the position of a key to pop from, or no bytes if there is none.
    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        state.prefetch.get_or_insert_default().outcome =
            Some(match (self.present, self.error.take()) {
                (None, Some(error)) => Err(error),
                (present, _) => Ok(present.into_iter().flat_map(u32::to_le_bytes).collect()),
            });
        None
    }
}
