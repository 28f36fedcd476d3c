//! A test gateway that runs one cross-group call, with the real coordinator and no delays.

use std::collections::VecDeque;

use sunstar_base::limits::CALL_MAX;
use sunstar_base::{Micros, Slot, Time, WallTime};
use sunstar_txn::coordinator::{Coordinator, Failure, Host, Method, Start};
use sunstar_txn::rehearsal::{Cue, SlotPayloads};
use sunstar_txn::{Keepers, SlotRanges, Transaction};

use super::groups::{SLOTS, TestGroups};
use crate::{ResumeContext, TrialRun, TrialRunConfig};

#[derive(Default)]
struct Gateway {
    /// The steps waiting to be sent: target slot, encoded call, and whether it is a read.
    pending_steps: VecDeque<(Slot, Vec<u8>, bool)>,
    trial_run: Option<TrialRun>,
    last_nonce: u64,
    /// The slots in the primary slot's group; all others form a second group. If empty, each slot is its own group.
    primary_group: Vec<Slot>,
}

/// Runs a call as a trial run at the gateway and commits it. Returns the reply, or `None` if it exceeded a limit.
pub(super) fn run_at_gateway(groups: &mut TestGroups, call: Vec<u8>) -> Option<Vec<u8>> {
    run_coordinator(groups, Gateway::default(), Method::Rehearsed, &SLOTS[..1], call)
}

/// Like [`run_at_gateway`], but first lets two groups try to execute the call themselves. The primary slot is the last
/// of `SLOTS`, which the call does not use. `is_colocated`: the call's keys are in the primary's group.
pub(super) fn run_in_groups_first(
    groups: &mut TestGroups,
    call: Vec<u8>,
    is_colocated: bool,
) -> Option<Vec<u8>> {
    let slots: Vec<_> = SLOTS.iter().rev().copied().collect();
    let primary_group = slots[..if is_colocated { slots.len() } else { 1 }].to_vec();
    let gateway = Gateway { primary_group, ..Gateway::default() };
    run_coordinator(groups, gateway, Method::Delegated, &slots, call)
}

fn run_coordinator(
    groups: &mut TestGroups,
    mut gateway: Gateway,
    method: Method,
    slots: &[Slot],
    call: Vec<u8>,
) -> Option<Vec<u8>> {
    let start = Start { since: WallTime(2), method, is_woken: false, is_shared: false };
    let mut coordinator =
        Coordinator::begin((Vec::new(), call), (slots, None), start, &mut gateway);
    let mut final_reply = None;
    while let Some((slot, step, is_read)) = gateway.pending_steps.pop_front() {
        let answer = match is_read {
            _ if step.is_empty() => None,
            true => groups.read(slot, &step),
            false => groups.write(slot, &step),
        };
        let outcome = answer.filter(|it| !it.starts_with(b"-")).ok_or(Failure::Refused(()));
        final_reply = coordinator.take(slot, outcome, &mut gateway).or(final_reply);
    }
    let reply = final_reply.expect("the transaction has ended").ok()?;
    gateway.trial_run.map_or(Some(reply), |it| it.into_reply(&mut Vec::new())?.ok())
}

impl Host<Vec<u8>> for Gateway {
    fn now(&self) -> Time {
        Time(0)
    }

    fn patience(&self) -> Micros {
        Micros(0)
    }

    fn prepares_groups(&self) -> bool {
        true
    }

    fn group_of(&self, slot: Slot) -> u32 {
        match &self.primary_group[..] {
            [] => slot.number().into(),
            slots => slots.contains(&slot).into(),
        }
    }

    fn draft(&mut self, call: &Vec<u8>, delegates: Option<&Keepers>) -> Option<SlotPayloads> {
        crate::predict_requests(call, delegates)
    }

    fn nonce(&mut self) -> u64 {
        self.last_nonce += 1;
        self.last_nonce
    }

    fn choose_home(&self, slots: &[Slot]) -> Slot {
        slots[0]
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        longest
    }

    fn send(&mut self, _: Micros, slot: Slot, call: Vec<u8>) {
        self.pending_steps.push_back((slot, call, false));
    }

    fn read(&mut self, _: Micros, slot: Slot, call: Vec<u8>) {
        self.pending_steps.push_back((slot, call, true));
    }

    fn begin_rehearsal(&mut self, call: &Vec<u8>, it: &Transaction, ranges: Option<&SlotRanges>) {
        let config = TrialRunConfig {
            nonce: it.nonce,
            primary_slot: it.home,
            slot_ranges: ranges.cloned(),
            string_bytes_max: usize::MAX,
            call_bytes_max: CALL_MAX,
            rules: sunstar_base::Rules::NEWEST,
            cache: crate::KeyCopyCache::default(),
        };
        self.trial_run = Some(TrialRun::new(call.clone(), config));
    }

    fn rehearse(&mut self, responses: SlotPayloads, has_locks: bool) -> Cue {
        let trial_run = self.trial_run.as_mut().expect("it has begun");
        trial_run.resume(responses, ResumeContext { now: Time(0), has_locks, free_bytes: 0 })
    }

    fn end_rehearsal(&mut self, has_committed: bool) -> SlotPayloads {
        self.trial_run.as_mut().map(|it| it.release_key_copies(has_committed)).unwrap_or_default()
    }
}
