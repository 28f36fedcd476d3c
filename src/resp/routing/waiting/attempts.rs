//! Attempts a blocking command without blocking, or checks whether its keys have elements.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_kv::sequence_with_digest;
use sunstar_txn::guests::SERVE_WAITERS_COMMAND;

use super::command::BlockingCommand;
use crate::access::users_sequence;
use crate::blocking::{new_wait, submit_blocking};
use crate::connection::{Connection, CrossGroupWait, PopReply, TIMEOUT_REPLY, WaitPhase};
use crate::context::Context;
use crate::plan::{AccessMode, ExecReply, OwnedCommand, StepId, Steps, Traits};
use crate::protocol::{CallResult, ErrorClass, Failure, StepResult, Verdict};
use crate::routing::state::{MultiStepJob, Router};

/// A read of each key of a blocking command, to see whether any has an element.
#[derive(Debug, Default)]
struct KeyReadinessCheck {
    has_waited: bool,
    /// The position of the first key that has an element, or whose read gave an error that the next attempt will report.
    first_ready_key_index: Option<u32>,
    outage_error: Option<Failure>,
}

impl Router {
    pub(super) fn check_keys_for_elements(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
    ) -> Verdict {
        let wait = cross_group_wait_mut(state);
        wait.phase = WaitPhase::CheckingKeys;
        let calls =
            command.element_check_reads(wait.last_stream_ids.as_deref().unwrap_or_default());
        let job =
            KeyReadinessCheck { has_waited: wait.has_blocked, ..KeyReadinessCheck::default() };
        self.begin_multi_step_command(cx, state, AccessMode::Exclusive, job, |steps| {
            for ((key, call), tag) in command.keys.iter().zip(calls).zip(0..) {
                steps.queue_call(StepId { slot: Slot::of_key(key), tag }, call, true);
            }
        });
        Verdict::Wait
    }

    /// Runs the command on all its keys. In the final attempt, at the command's timeout, the outcome is the reply.
    pub(super) fn attempt_on_all_keys(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        phase: WaitPhase,
    ) -> Verdict {
        let work = command_with_all_keys(cross_group_wait_mut(state), command);
        self.submit_attempt(cx, state, command, phase, work)
    }

    /// Runs the blocking command without waiting, now that its key at `position` has an element. A pop still prefers an
    /// earlier non-empty key. If `serves` is set, it also pops for other clients that are blocked on the key.
    pub(super) fn try_ready_key(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        position: usize,
        serves: bool,
    ) -> Verdict {
        use WaitPhase::{Executing, SharedPop};
        if command.is_move() && serves {
            let work = command_with_all_keys(cross_group_wait_mut(state), command);
            let work = OwnedCommand { home_slot: Some(work.slots[0]), ..work };
            return self.submit_attempt(cx, state, command, SharedPop(position), work);
        }
        if !command.is_pop() {
            return self.attempt_on_all_keys(cx, state, command, Executing { has_all_keys: true });
        }
        let keys = &command.keys
            [if self.policy.is_atomic(state.mode()) { 0 } else { position }..=position];
        let (call, phase) = (command.encode_pop(keys).into(), Executing { has_all_keys: false });
        let slots: Vec<_> = keys.iter().map(|key| Slot::of_key(key)).collect();
        if let ([slot], None) = (&slots[..], command.exactly_once_args) {
            cross_group_wait_mut(state).phase = phase;
            return keep_waiting(submit_blocking(cx, state, command.command, *slot, false, &call));
        }
        // Make the popped key's slot the one that decides the two-phase commit. The requests to the other slots are
        // then known in advance, so many pops can share one commit.
        let home_slot = slots.last().copied();
        let phase = if serves { SharedPop(position) } else { phase };
        let work =
            OwnedCommand { home_slot, ..OwnedCommand::from_call(call, slots, Traits::empty()) };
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
        if let Some([key, token, sequence]) = command.exactly_once_args {
            let sequence = users_sequence(cx.rules, state, sequence);
            let sequence = if phase == WaitPhase::FinalAttempt {
                sequence
            } else {
                let (database, call) = (state.client_modes.database, command.args.iter_from(0));
                let call: Vec<_> = call.collect();
                [&sequence_with_digest(cx.rules, &sequence, database, &call)[..], b"?"].concat()
            };
            let prefix = call_of([b"ONCE", key, token, &sequence]);
            let inner = std::mem::replace(&mut work.calls, prefix.into());
            work.calls.append(&inner);
            work.slots.insert(0, Slot::of_key(key));
            work = OwnedCommand::from_call(work.calls, work.slots, Traits::ONCE);
            work.home_slot = Some(work.slots[0]);
        } else if !command.is_move() && !command.command.is_read() {
            // Track the popped element so that it can be pushed back. A move needs no tracking: its element is safe in
            // the destination.
            let wait = new_wait(cx, state, work.slots[0], &work.calls);
            let popped = PopReply { wait, reply: Vec::new().into(), is_stored_in_group: false };
            state.prefetched_data.get_or_insert_default().blocking_pop_reply = Some(popped);
        }
        let wait = cross_group_wait_mut(state);
        if let (WaitPhase::SharedPop(_), Some((name, _))) = (phase, &wait.id_and_start_time) {
            let serve = call_of([SERVE_WAITERS_COMMAND, name.as_bytes()]).into();
            let pop = std::mem::replace(&mut work.calls, serve);
            work.calls.append(&pop);
        }
        self.try_blocking_command(cx, state, phase, work)
    }

    pub(super) fn try_blocking_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        phase: WaitPhase,
        work: OwnedCommand,
    ) -> Verdict {
        let wait = cross_group_wait_mut(state);
        wait.phase = phase;
        let waiting_since = wait.id_and_start_time.as_ref().map(|&(_, since)| since);
        let work = OwnedCommand { traits: work.traits | Traits::TRY, waiting_since, ..work };
        keep_waiting(self.admit_and_begin_command(cx, state, state.command().container(), work))
    }
}

pub(super) fn cross_group_wait_mut(state: &mut Connection) -> &mut CrossGroupWait {
    state.blocking.cross_group.as_mut().expect("its command is being looked at")
}

fn command_with_all_keys(wait: &CrossGroupWait, command: &BlockingCommand<'_>) -> OwnedCommand {
    let slots = command.keys.iter().map(|key| Slot::of_key(key)).collect();
    let call = command.encode_with_all_keys(wait.last_stream_ids.as_deref().unwrap_or_default());
    OwnedCommand::from_call(call.into(), slots, Traits::empty())
}

/// Turns any status but `Rejected` into `Wait`, so that the blocking command runs again after the current attempt.
pub(super) const fn keep_waiting(status: Verdict) -> Verdict {
    match status {
        Verdict::Rejected => Verdict::Rejected,
        _ => Verdict::Wait,
    }
}

impl MultiStepJob for KeyReadinessCheck {
    fn take(&mut self, step: StepId, outcome: CallResult, _: &mut Steps<'_>) -> StepResult {
        match outcome {
            Ok(reply) if [b":0\r\n", TIMEOUT_REPLY].contains(&&reply[..]) => {}
            Err(error) if error.is_outage() => self.outage_error = Some(error),
            Err(error) if self.has_waited && error.error_class() == ErrorClass::WrongType => {}
            _ => {
                let first = self.first_ready_key_index.unwrap_or(step.tag);
                self.first_ready_key_index = Some(first.min(step.tag));
            }
        }
        Ok(())
    }

    /// Stores in the connection which key is the first non-empty one, if any, for when the blocking command is retried.
    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        state.prefetched_data.get_or_insert_default().outcome =
            Some(match (self.first_ready_key_index, self.outage_error.take()) {
                (None, Some(error)) => Err(error),
                (present, _) => Ok(present.into_iter().flat_map(u32::to_le_bytes).collect()),
            });
        None
    }
}
