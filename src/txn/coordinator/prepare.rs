//! One round of the prepare phase: sends each slot its request, and collects the results.

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot};

use super::LargeReplyStrategy::Rehearsal;
use super::host::{Buffer, Event, Failure, Host, Method};
use super::{Coordinator, Phase, Told, push_argument_length};
use crate::answer::Answer;
use crate::dating::{StepParams, StepTimes};
use crate::step::Step;

/// The approximate limit on request bytes in flight. More could time out, as the timeout does not grow with load.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

impl<B: Buffer, E> Coordinator<B, E> {
    /// Starts a round that sends `step` to each slot in `bodies`, with that slot's payload.
    pub(super) fn send_step_to_slots(
        &mut self,
        step: Step,
        bodies: impl IntoIterator<Item = (Slot, impl Into<B::Piece>)>,
        pause: Micros,
        host: &mut impl Host<B>,
    ) {
        // If an earlier round has prepared slots, the transaction is making progress, so restart its lock timeout.
        if self.prepare_rounds > 0 {
            self.conflicts.clear_blocked_state();
        }
        (self.prepare_rounds, self.round_step) = (self.prepare_rounds.saturating_add(1), step);
        self.pending_requests =
            bodies.into_iter().map(|(slot, body)| (slot, body.into())).collect();
        self.begin_prepare_round(pause, host);
    }

    pub(super) fn begin_prepare_round(&mut self, pause: Micros, host: &mut impl Host<B>) {
        if self.probe_if_group_down(host) {
            return;
        }
        self.slots_left_to_prepare = self.pending_requests.keys().copied().collect();
        (self.phase, self.steps_sent_at, self.bytes_in_flight) = (Phase::Preparing, host.now(), 0);
        self.send_requests(pause, host);
    }

    fn send_requests(&mut self, pause: Micros, host: &mut impl Host<B>) {
        while self.bytes_in_flight < IN_FLIGHT_BYTES_MAX
            && let Some(slot) = self.slots_left_to_prepare.pop_front()
        {
            self.bytes_in_flight += self.pending_requests[&slot].len();
            self.send_prepare(slot, pause, host);
        }
    }

    fn send_prepare(&mut self, slot: Slot, pause: Micros, host: &mut impl Host<B>) {
        self.renew_lease(host.now());
        let head = match self.round_step {
            Step::Ask => {
                let allows_stale_read = self.rehearsal.allows_stale_reads;
                let params = StepParams { allows_stale_read, ..self.params };
                Step::Ask.on_terms(&self.transaction, &params)
            }
            step if self.sends_scripts_to_key_owners() => {
                [&self.scripts[..], &self.step_prefix(step)].concat()
            }
            step => self.step_prefix(step),
        };
        let (mut call, requests) = (B::from(head), &self.pending_requests[&slot]);
        push_argument_length(&mut call, requests.len());
        call.add_piece(requests);
        self.append_slot_range_end(&mut call, slot);
        self.steps_in_flight += 1;
        if self.round_step == Step::Ask {
            return host.read(pause, slot, call);
        }
        self.participants.insert(slot);
        host.send(pause, slot, call);
    }

    /// If the transaction locks whole slot ranges, adds an argument to `call`: where the range from `slot` ends.
    pub(super) fn append_slot_range_end(&self, call: &mut B, slot: Slot) {
        if let Some(ranges) = &self.slot_ranges {
            call.add_bytes(&call_of([ranges.last_of(slot).number().to_le_bytes()]));
        }
    }

    pub(super) fn on_prepare_reply(
        &mut self,
        slot: Slot,
        outcome: Told<B, E>,
        host: &mut impl Host<B>,
    ) {
        let bytes = match outcome {
            Ok(bytes) => bytes,
            // A prepare with an unknown outcome has executed no write, so the transaction can fail with a definite timeout.
            Err(Failure::Uncertain(_)) => return self.fail_attempt(Failure::TimedOut, slot),
            // The coordinator only guessed this request, so retry and let the home slot work out the real ones. For
            // example, a guessed write that ran out of memory may be one that the transaction never makes.
            Err(Failure::Refused(_))
                if self.planning_method == Method::Drafted
                    && self.group_prepare.is_none()
                    && self.can_try_other_method(host) =>
            {
                self.leave_planning_to_home();
                self.phase = Phase::Failing(None, self.transaction.home);
                return;
            }
            Err(Failure::Refused(_))
                if self.large_reply_strategy == Rehearsal && self.can_try_other_method(host) =>
            {
                return self.fall_back_to_run_in_log();
            }
            Err(error) if self.round_step == Step::Ask => {
                return self.fail_attempt(error, slot);
            }
            Err(error) => return self.on_step_rejected(error, slot, host),
        };
        match Answer::read(&bytes) {
            Some(Answer::Receipt(result)) => {
                self.bytes_in_flight -=
                    self.pending_requests.remove(&slot).map_or(0, |it| it.len());
                match (self.round_step, &mut self.rehearsal.commit_plan) {
                    (Step::Hold, _) => {
                        _ = self.prepare_results.insert(slot, B::share(&bytes, result));
                    }
                    _ if result.is_empty() => {}
                    (_, Some(plan)) => {
                        plan.has_stale_reads = true;
                        host.note(Event::Met(slot));
                    }
                    (_, None) => self.rehearsal.read_results.push((slot, result.to_vec())),
                }
                self.locked_slots.extend((self.round_step != Step::Ask).then_some(slot));
                if let Some(timing) = StepTimes::from_answer(&bytes) {
                    host.note(Event::Dated(timing.now, self.steps_sent_at));
                    self.params.validity = self.params.validity.intersect(timing.validity);
                }
                self.send_requests(Micros(0), host);
            }
            // The group does not own part of the slot range, so split it. The next round prepares the shorter ranges.
            Some(Answer::Lacks(missing)) => {
                self.bytes_in_flight -=
                    self.pending_requests.remove(&slot).map_or(0, |it| it.len());
                self.slot_ranges.iter_mut().for_each(|ranges| ranges.cut(missing));
                self.send_requests(Micros(0), host);
            }
            Some(Answer::Foreign) if self.group_prepare.is_some() => {
                self.on_group_request_rejected(&bytes, host);
            }
            Some(Answer::Draining) => {
                self.locked_slots.insert(slot);
                self.on_lock_conflict(slot, &bytes, host);
            }
            Some(Answer::Busy(_)) => {
                if !self.locked_slots.contains(&slot) {
                    self.participants.remove(&slot);
                }
                self.on_lock_conflict(slot, &bytes, host);
            }
            _ => self.fail_attempt(Failure::TimedOut, slot),
        }
    }
}
