//! `MGET`, `EXISTS` or `TOUCH` on keys of several groups, without locks and without the log.
//!
//! The first round reads the values with a version of each group's keys. The second reads the versions again. If none
//! has changed, all values were there together at a moment between the rounds.

use std::collections::BTreeMap;

use sunstar_base::{Slot, SlotSet};
use sunstar_txn::dating::{SKEW_MAX_MS, ValidityWindow};
use sunstar_txn::{Answer, Step as Kind};

use crate::plan::{OwnedCommand, SplitCommand, StepId, Steps, Traits};
use crate::protocol::{BAD_REPLY, CallResult, Failure, Rope, SharedBytes};

/// The number of lock-free attempts before the read falls back to a commit, which locks the keys.
const TRIES_MAX: u32 = 3;

/// The approximate limits on key bytes in one read, and in all reads in flight. Each read has a full timeout.
const READ_BYTES_MAX: usize = 512 << 10;
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// A lock-free cross-group read in two rounds. Each round sends one call per group, or several for many keys.
#[derive(Debug, Default)]
pub(super) struct VersionCheckedRead {
    /// The command, split into one read per group. It combines the values that they return into one reply.
    per_group_reads: SplitCommand,
    /// For each group, keyed by one of its slots: the request sent to it, and its keys' version when first read.
    reads_and_versions: BTreeMap<Slot, (Rope, u64)>,
    /// The per-group reads that are not sent yet in this round, each identified by one of its slots.
    slots_left_to_read: Vec<Slot>,
    in_flight_bytes: usize,
    reply_bytes: usize,
    is_second_round: bool,
    keys_changed: bool,
    /// The time span during which none of the keys found by the second round of reads expires.
    expiry_free_window: ValidityWindow,
    /// Whether a group has reported that it does not own one of the read's slots.
    slot_has_moved: bool,
    error: Option<Failure>,
    tries: u32,
}

/// The result of a lock-free cross-group read.
pub(super) enum ReadOutcome {
    Replied(Result<Rope, Failure>),
    /// The lock-free read must be retried as a cross-group transaction, which locks its keys.
    RetryAsTransaction,
}

impl VersionCheckedRead {
    /// Sends the first round of reads; `None` if one of its calls is too long for a frame.
    pub(super) fn begin(work: &OwnedCommand, steps: &mut Steps<'_>) -> Option<Self> {
        let by_part =
            OwnedCommand::from_call(work.calls.clone(), partition_keys(work, steps), Traits::READS);
        let mut per_group_reads = SplitCommand::new(&by_part)?;
        let reads = per_group_reads.take_slot_calls();
        let reads_and_versions = reads.map(|(slot, call)| (slot, (call, 0))).collect();
        let mut read = Self { per_group_reads, reads_and_versions, ..Self::default() };
        // Give up if a read exceeds one frame. It would have to go through the Raft log in pieces, and that path does
        // not return the key versions that are needed to detect concurrent writes.
        let head = Kind::Stamp.head().len();
        let calls = &read.reads_and_versions;
        if calls.values().any(|(call, _)| head + call.len() > steps.call_bytes_max) {
            return None;
        }
        read.begin_read_round(steps);
        Some(read)
    }

    /// Handles the outcome of one part of the read. Returns `None` while further parts are in flight.
    pub(super) fn handle_outcome(
        &mut self,
        work: &OwnedCommand,
        step: StepId,
        outcome: CallResult,
        steps: &mut Steps<'_>,
    ) -> Option<ReadOutcome> {
        let outcome =
            outcome.and_then(|reply| steps.charge_reply_bytes(reply, &mut self.reply_bytes));
        if let Some(reply) = self.record_outcome(step.slot, outcome) {
            self.per_group_reads.handle_outcome(step, Ok(reply), steps);
        }
        if self.error.is_none() {
            self.send_reads(steps);
        }
        if self.in_flight_bytes > 0 {
            return None;
        }
        if let Some(failure) = self.error.take() {
            self.per_group_reads = SplitCommand::default();
            return Some(ReadOutcome::Replied(Err(failure)));
        }
        if self.slot_has_moved || self.keys_changed || self.has_expiry_clock_skew() {
            let tries = self.tries + 1;
            let again =
                (!self.slot_has_moved && tries < TRIES_MAX).then(|| Self::begin(work, steps));
            let Some(again) = again.flatten() else { return Some(ReadOutcome::RetryAsTransaction) };
            *self = Self { tries, ..again };
        } else if self.is_second_round {
            let joined = std::mem::take(&mut self.per_group_reads).into_replies();
            return Some(ReadOutcome::Replied(joined.map(|mut replies| replies.swap_remove(0))));
        } else {
            self.is_second_round = true;
            self.begin_read_round(steps);
        }
        None
    }

    /// Whether the groups' clocks disagree about expiry: one group returned a key that, by the clock of another group
    /// which found a key missing, had already expired. A skew above `SKEW_MAX_MS` is ignored, not waited out.
    const fn has_expiry_clock_skew(&self) -> bool {
        self.expiry_free_window.has_key_expired_before_lock()
            && self.expiry_free_window.locked_at - self.expiry_free_window.key_expiry <= SKEW_MAX_MS
    }

    fn begin_read_round(&mut self, steps: &mut Steps<'_>) {
        self.slots_left_to_read = self.reads_and_versions.keys().rev().copied().collect();
        self.send_reads(steps);
    }

    fn send_reads(&mut self, steps: &mut Steps<'_>) {
        let kind = if self.is_second_round { Kind::Stamp } else { Kind::Peek };
        while self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
            && let Some(slot) = self.slots_left_to_read.pop()
        {
            let (part, _) = &self.reads_and_versions[&slot];
            self.in_flight_bytes += part.len();
            let mut call = Rope::from(kind.head());
            call.append(part);
            steps.queue_call(StepId { slot, tag: 0 }, call, true);
        }
    }

    /// Records one slot's response. Returns its values in the first round; the second round only rechecks key versions.
    fn record_outcome(&mut self, slot: Slot, outcome: CallResult) -> Option<SharedBytes> {
        self.in_flight_bytes -= self.reads_and_versions[&slot].0.len();
        let bytes = outcome.map_err(|error| _ = self.error.get_or_insert(error)).ok()?;
        let (_, known) = self.reads_and_versions.get_mut(&slot).expect("it was sent");
        match Answer::read(&bytes) {
            Some(Answer::Stamped(stamp, mut rest)) if self.is_second_round => {
                let window = ValidityWindow::read(&mut rest).unwrap_or_default();
                self.expiry_free_window = self.expiry_free_window.intersect(window);
                self.keys_changed |= stamp != *known;
            }
            Some(Answer::Stamped(stamp, reply)) => {
                *known = stamp;
                return Some(bytes.slice_ref(reply));
            }
            Some(Answer::Foreign) => self.slot_has_moved = true,
            _ => self.error = Some(BAD_REPLY),
        }
        None
    }
}

/// Splits a read's keys into per-group requests, and returns for each key the slot that identifies its request. The
/// keys must be the last arguments.
fn partition_keys(work: &OwnedCommand, steps: &Steps<'_>) -> Vec<Slot> {
    let arguments = || work.calls.arguments(0..work.calls.len());
    let keys = arguments().skip(arguments().count().saturating_sub(work.slots.len()));
    let (mut newest, mut firsts) = (BTreeMap::new(), SlotSet::new());
    let parts = work.slots.iter().zip(keys).map(|(&slot, key)| {
        let (first, bytes) = newest.entry(steps.topology.group_of(slot)).or_insert((slot, 0));
        if *bytes > READ_BYTES_MAX.min(steps.call_bytes_max / 2) && !firsts.contains(slot) {
            (*first, *bytes) = (slot, 0);
        }
        firsts.insert(*first);
        *bytes += size_of::<u32>() + key.len();
        *first
    });
    parts.collect()
}
