//! Attempts a blocking command without blocking, or checks whether its keys have elements.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_txn::guests::SERVE_COMMAND;

use super::command::BlockingCommand;
use crate::blocking::{new_wait, submit_blocking};
use crate::connection::{Connection, CrossGroupWait, PopReply, TIMEOUT_REPLY, WaitPhase};
use crate::context::Context;
use crate::plan::{AccessMode, ExecReply, OwnedCommand, Step, Steps, Traits};
use crate::protocol::{CallResult, ErrorClass, Failure, StepResult, Verdict};
use crate::routing::state::{MultiStepJob, Router};

/// A read of each key of a blocking command, to see whether any has an element.
#[derive(Debug, Default)]
struct KeyCheck {
    has_waited: bool,
    /// The position of the first key that has an element, or whose read gave an error that the next attempt will report.
    first_ready_key: Option<u32>,
    error: Option<Failure>,
}

impl Router {
    pub(super) fn check_keys(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let wait = current_wait(state);
        wait.phase = WaitPhase::CheckingKeys;
        let calls = command.readiness_reads(wait.last_stream_ids.as_deref().unwrap_or_default());
        let job = KeyCheck { has_waited: wait.has_waited, ..KeyCheck::default() };
        self.begin_multi_step(cx, state, AccessMode::Exclusive, job, |steps| {
            for ((key, call), tag) in command.keys.iter().zip(calls).zip(0..) {
                steps.send(Step { slot: Slot::of_key(key), tag }, call, true);
            }
        });
        Verdict::Wait
    }

    pub(super) fn try_all_keys(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let work = work_for_all_keys(current_wait(state), command);
        self.submit_attempt(cx, state, command, WaitPhase::Executing { has_all_keys: true }, work)
    }

    /// Runs the command a last time, at its timeout. The outcome is the reply.
    pub(super) fn final_attempt(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let work = work_for_all_keys(current_wait(state), command);
        self.submit_attempt(cx, state, command, WaitPhase::FinalAttempt, work)
    }

    /// Tries the command because the key at `position` has an element. A pop takes from an earlier key if that has one
    /// too. `serves`: the transaction also pops for other clients queued on that key.
    pub(super) fn try_keys(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        position: usize,
        serves: bool,
    ) -> Verdict {
        if command.is_move() && serves {
            let work = work_for_all_keys(current_wait(state), command);
            let work = OwnedCommand { primary_slot: Some(work.slots[0]), ..work };
            return self.submit_attempt(cx, state, command, WaitPhase::SharedPop(position), work);
        }
        if !command.is_pop() {
            return self.try_all_keys(cx, state, command);
        }
        let keys = &command.keys
            [if self.policy.is_atomic(state.mode()) { 0 } else { position }..=position];
        let (call, phase) =
            (command.pop_from(keys).into(), WaitPhase::Executing { has_all_keys: false });
        let slots: Vec<_> = keys.iter().map(|key| Slot::of_key(key)).collect();
        if let ([slot], None) = (&slots[..], command.once_args) {
            current_wait(state).phase = phase;
            return keep_waiting(submit_blocking(cx, state, command.command, *slot, false, &call));
        }
        // Let the popped key's slot decide the commit. The prepares are then predictable, so many pops can share one.
        let primary_slot = slots.last().copied();
        let phase = if serves { WaitPhase::SharedPop(position) } else { phase };
        let work =
            OwnedCommand { primary_slot, ..OwnedCommand::from_call(call, slots, Traits::empty()) };
        self.submit_attempt(cx, state, command, phase, work)
    }

    fn submit_attempt(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        phase: WaitPhase,
        mut work: OwnedCommand,
    ) -> Verdict {
        if let Some([key, token, sequence]) = command.once_args {
            let sequence =
                [sequence, if phase == WaitPhase::FinalAttempt { b"" } else { b"?" }].concat();
            let prefix = call_of([b"ONCE", key, token, &sequence]);
            let inner = std::mem::replace(&mut work.calls, prefix.into());
            work.calls.append(&inner);
            work.slots.insert(0, Slot::of_key(key));
            work = OwnedCommand::from_call(work.calls, work.slots, Traits::ONCE);
            work.primary_slot = Some(work.slots[0]);
        } else if !command.is_move() && !command.command.is_read() {
            // Track the popped element so that it can be pushed back. A move needs no tracking: its element is safe in
            // the destination.
            let wait = new_wait(cx, state, work.slots[0], &work.calls);
            let popped = PopReply { wait, reply: Vec::new().into(), is_recorded: false };
            state.prefetch.get_or_insert_default().pop_reply = Some(popped);
        }
        if let (WaitPhase::SharedPop(_), Some((name, _))) =
            (phase, &current_wait(state).id_and_start_time)
        {
            let serve = call_of([SERVE_COMMAND, name.as_bytes()]).into();
            let pop = std::mem::replace(&mut work.calls, serve);
            work.calls.append(&pop);
        }
        self.run_attempt(cx, state, phase, work)
    }

    pub(super) fn run_attempt(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        phase: WaitPhase,
        work: OwnedCommand,
    ) -> Verdict {
        let wait = current_wait(state);
        wait.phase = phase;
        let started_at = wait.id_and_start_time.as_ref().map(|&(_, since)| since);
        let waiting_since = started_at.filter(|_| cx.rules.has_watchers());
        let work = OwnedCommand { traits: work.traits | Traits::TRY, waiting_since, ..work };
        keep_waiting(self.admit_and_begin(cx, state, state.command().container(), work))
    }
}

pub(super) fn current_wait(state: &mut Connection) -> &mut CrossGroupWait {
    state.blocking.cross_group.as_mut().expect("its command is being looked at")
}

fn work_for_all_keys(wait: &CrossGroupWait, command: &BlockingCommand<'_>) -> OwnedCommand {
    let slots = command.keys.iter().map(|key| Slot::of_key(key)).collect();
    let call = command.full_call(wait.last_stream_ids.as_deref().unwrap_or_default());
    OwnedCommand::from_call(call.into(), slots, Traits::empty())
}

/// Keeps a command waiting unless it was rejected, so that it is executed again when its attempt has ended.
pub(super) const fn keep_waiting(status: Verdict) -> Verdict {
    match status {
        Verdict::Rejected => Verdict::Rejected,
        _ => Verdict::Wait,
    }
}

impl MultiStepJob for KeyCheck {
    fn take(&mut self, step: Step, outcome: CallResult, _: &mut Steps<'_>) -> StepResult {
        match outcome {
            Ok(reply) if [b":0\r\n", TIMEOUT_REPLY].contains(&&reply[..]) => {}
            Err(error) if error.is_outage() => self.error = Some(error),
            Err(error) if self.has_waited && error.code() == ErrorClass::WrongType => {}
            _ => {
                self.first_ready_key =
                    Some(self.first_ready_key.map_or(step.tag, |it| it.min(step.tag)));
            }
        }
        Ok(())
    }

    /// Saves the index of the first non-empty key, if any, in `prefetch` for the blocking command's next run.
    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        state.prefetch.get_or_insert_default().outcome =
            Some(match (self.first_ready_key, self.error.take()) {
                (None, Some(error)) => Err(error),
                (present, _) => Ok(present.into_iter().flat_map(u32::to_le_bytes).collect()),
            });
        None
    }
}
