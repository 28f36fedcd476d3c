//! A test gateway that runs one cross-group call, with the real coordinator and no delays.

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::limits::CALL_MAX;
use sunstar_base::{ClusterVersion, GroupId, Micros, Slot, Time, WallTime};
use sunstar_txn::coordinator::{Coordinator, Failure, Host, Method, Start};
use sunstar_txn::rehearsal::{Cue, MessagesBySlot};
use sunstar_txn::{EACH, Keepers, SlotRanges, Transaction};

use super::groups::{KEYS, SLOTS, TestGroups};
use crate::{Rehearsal, RehearsalConfig, ResumeContext};

#[derive(Default)]
struct TestGateway {
    /// The steps waiting to be sent: target slot, encoded call, and whether it is a read.
    pending_steps: VecDeque<(Slot, Vec<u8>, bool)>,
    rehearsal: Option<Rehearsal>,
    last_nonce: u64,
    /// The slots in the home slot's group; all others form a second group. If empty, each slot is its own group.
    home_group_slots: Vec<Slot>,
    /// Whether a rehearsal is told that it holds locks, as after a conflict.
    has_had_conflict: bool,
}

#[test]
fn only_a_light_batch_runs_under_locks() {
    let succeeds = |count, has_had_conflict| {
        let mut groups = TestGroups::new(ClusterVersion::NEWEST, true, false);
        for (slot, key) in SLOTS.iter().zip(&KEYS[..2]) {
            let members = (0..5_000).map(|it| format!("m{it}"));
            groups.write(*slot, &[call_of(["SADD", key]), call_of(members)].concat()).unwrap();
        }
        let read = call_of(["SINTERCARD", "2", KEYS[0], KEYS[1]]);
        let call = [call_of([EACH]), call_of(vec![&read; count])].concat();
        let gateway = TestGateway { has_had_conflict, ..TestGateway::default() };
        run_coordinator(&mut groups, gateway, Method::Rehearsed, &SLOTS[..1], call).is_some()
    };
    assert_eq!([succeeds(128, false), succeeds(2, true), succeeds(128, true)], [true, true, false]);
}

/// Runs `call` at the gateway on copies of its keys, then commits. Returns the reply, or `None` if it hit a limit.
pub(super) fn run_at_gateway(groups: &mut TestGroups, call: Vec<u8>) -> Option<Vec<u8>> {
    run_coordinator(groups, TestGateway::default(), Method::Rehearsed, &SLOTS[..1], call)
}

/// Like [`run_at_gateway`], but first tries to execute the command inside two Raft groups. The last of `SLOTS` decides
/// the commit, and has none of the command's keys. `is_colocated` puts those keys in that slot's group.
pub(super) fn try_in_groups_then_gateway(
    groups: &mut TestGroups,
    call: Vec<u8>,
    is_colocated: bool,
) -> Option<Vec<u8>> {
    let slots: Vec<_> = SLOTS.iter().rev().copied().collect();
    let home_group_slots = slots[..if is_colocated { slots.len() } else { 1 }].to_vec();
    let gateway = TestGateway { home_group_slots, ..TestGateway::default() };
    run_coordinator(groups, gateway, Method::Delegated, &slots, call)
}

fn run_coordinator(
    groups: &mut TestGroups,
    mut gateway: TestGateway,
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
    gateway.rehearsal.map_or(Some(reply), |it| it.into_reply(&mut Vec::new())?.ok())
}

impl Host<Vec<u8>> for TestGateway {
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
        match &self.home_group_slots[..] {
            [] => slot.number().into(),
            slots => slots.contains(&slot).into(),
        }
    }

    fn draft(&mut self, call: &Vec<u8>, keepers: Option<&Keepers>) -> Option<MessagesBySlot> {
        crate::predict_per_slot_requests(call, keepers)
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
        let config = RehearsalConfig {
            nonce: it.nonce,
            home_slot: it.home,
            slot_ranges: ranges.cloned(),
            group_of: Rc::new(|slot| GroupId(slot.number().into())),
            string_bytes_max: usize::MAX,
            call_bytes_max: CALL_MAX,
            rules: sunstar_base::ReplayRules::NEWEST,
            cache: crate::KeyCopyCache::default(),
        };
        self.rehearsal = Some(Rehearsal::new(call.clone(), config));
    }

    fn rehearse(&mut self, responses: MessagesBySlot, txn_holds_locks: bool) -> Cue {
        let txn_holds_locks = txn_holds_locks || self.has_had_conflict;
        let context = ResumeContext { now: Time(0), txn_holds_locks, free_memory_bytes: 0 };
        self.rehearsal.as_mut().expect("it has begun").resume(responses, context)
    }

    fn end_rehearsal(&mut self, has_committed: bool) -> MessagesBySlot {
        self.rehearsal.as_mut().map_or_default(|it| it.take_release_requests(has_committed))
    }
}
