//! A gateway that leads one call across groups, with the real coordinator and no delays.

use std::collections::VecDeque;

use sunstar_base::limits::CALL_MAX;
use sunstar_base::{Micros, Slot, Time, WallTime};
use sunstar_txn::coordinator::{Coordinator, Failure, Host, Method, Start};
use sunstar_txn::rehearsal::{Bodies, Cue};
use sunstar_txn::{Keepers, SlotRanges, Transaction};

use super::groups::{Groups, SLOTS};
use crate::{Rehearsal, Setting, Situation};

#[derive(Default)]
struct Gateway {
    /// Each with its slot, and whether it is a read.
    steps: VecDeque<(Slot, Vec<u8>, bool)>,
    rehearsal: Option<Rehearsal>,
    nonces: u64,
    /// The slots that count as the primary's group, and all others as one more. Without any, each slot is a group.
    beside_primary: Vec<Slot>,
}

/// Returns when the call's last step is answered, with its reply unless it has met a limit.
pub(super) fn rehearse(groups: &mut Groups, call: Vec<u8>) -> Option<Vec<u8>> {
    lead(groups, Gateway::default(), Method::Rehearsed, &SLOTS[..1], call)
}

/// Like [`rehearse`], but the call begins as a draft, in a cluster of two groups. The primary is the last of `SLOTS`, which
/// the call does not name. `is_beside`: the call's keys are in the primary's group.
pub(super) fn delegate(groups: &mut Groups, call: Vec<u8>, is_beside: bool) -> Option<Vec<u8>> {
    let slots: Vec<_> = SLOTS.iter().rev().copied().collect();
    let beside_primary = slots[..if is_beside { slots.len() } else { 1 }].to_vec();
    lead(groups, Gateway { beside_primary, ..Gateway::default() }, Method::Delegated, &slots, call)
}

fn lead(
    groups: &mut Groups,
    mut gateway: Gateway,
    method: Method,
    slots: &[Slot],
    call: Vec<u8>,
) -> Option<Vec<u8>> {
    let how = Start { since: WallTime(2), method, is_woken: false, is_shared: false };
    let mut coordinator = Coordinator::begin((Vec::new(), call), (slots, None), how, &mut gateway);
    let mut told = None;
    while let Some((slot, step, is_read)) = gateway.steps.pop_front() {
        let answer = match is_read {
            _ if step.is_empty() => None,
            true => groups.read(slot, &step),
            false => groups.write(slot, &step),
        };
        let outcome = answer.filter(|it| !it.starts_with(b"-")).ok_or(Failure::Refused(()));
        told = coordinator.take(slot, outcome, &mut gateway).or(told);
    }
    let reply = told.expect("the transaction has ended").ok()?;
    gateway.rehearsal.map_or(Some(reply), |it| it.into_reply(&mut Vec::new())?.ok())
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
        match &self.beside_primary[..] {
            [] => slot.number().into(),
            slots => slots.contains(&slot).into(),
        }
    }

    fn draft(&mut self, call: &Vec<u8>, keepers: Option<&Keepers>) -> Option<Bodies> {
        crate::draft(call, keepers)
    }

    fn nonce(&mut self) -> u64 {
        self.nonces += 1;
        self.nonces
    }

    fn choose_home(&self, slots: &[Slot]) -> Slot {
        slots[0]
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        longest
    }

    fn send(&mut self, _: Micros, slot: Slot, call: Vec<u8>) {
        self.steps.push_back((slot, call, false));
    }

    fn read(&mut self, _: Micros, slot: Slot, call: Vec<u8>) {
        self.steps.push_back((slot, call, true));
    }

    fn begin_rehearsal(&mut self, call: &Vec<u8>, it: &Transaction, ranges: Option<&SlotRanges>) {
        let (nonce, home, ranges) = (it.nonce, it.home, ranges.cloned());
        let setting = Setting {
            nonce,
            home,
            ranges,
            string_max: usize::MAX,
            call_max: CALL_MAX,
            rules: sunstar_base::Rules::NEWEST,
            cache: crate::CopyCache::default(),
        };
        self.rehearsal = Some(Rehearsal::new(call.clone(), setting));
    }

    fn rehearse(&mut self, receipts: Bodies, has_locks: bool) -> Cue {
        let rehearsal = self.rehearsal.as_mut().expect("it has begun");
        rehearsal.resume(receipts, Situation { now: Time(0), has_locks, room: 0 })
    }

    fn end_rehearsal(&mut self, has_committed: bool) -> Bodies {
        self.rehearsal.as_mut().map(|it| it.release(has_committed)).unwrap_or_default()
    }
}
