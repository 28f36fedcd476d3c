//! Makes `KEYS` and `DBSIZE` see a point-in-time set of keys, although they take many steps.
//!
//! ```text
//! stamp all slots ─▶ run the scan ─▶ stamp them again ─┬─ no key added or removed ─▶ the scan's reply
//!                                                      └─ otherwise ─▶ the command again, as `atomic` work
//! ```
//!
//! The atomic retry has limits, and across groups it needs memory and disk space. If it is refused for these, the
//! scan's reply is used. It still has every key that existed throughout the scan.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_base::scope::Scope;

use sunstar_txn::{Answer, Step as Kind};
use sunstar_wire::resp::{Reader, Token};

use super::atomic::AtomicCommandJob;
use super::commit::TxnContext;
use super::lock_aware_scan::LockAwareScan;
use super::read_ahead::{ReadAheadWindow, SlotRangeReadAhead};
use super::state::MultiStepJob;
use crate::connection::{Connection, ReplyShape};
use crate::plan::{ExecReply, OwnedCommand, Plan, StepId, Steps};
use crate::protocol::{BAD_REPLY, CallResult, StepResult};

/// The largest scan reply, in bytes, to retry atomically. A retry passes through the logs and blocks all clients.
const ATOMIC_RETRY_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub(super) struct ConsistentScan<J> {
    txn_context: Rc<TxnContext>,
    scan: LockAwareScan<J>,
    /// The plan for retrying the scan as a transaction; `None` once that has begun.
    txn_fallback_plan: Option<(Plan, OwnedCommand)>,
    phase: ScanPhase,
    /// The sum of the slots' version stamps before the scan. If it is unchanged afterwards, no key was added or removed.
    slot_version_sum: u64,
    reply_bytes: usize,
}

#[derive(Debug)]
enum ScanPhase {
    VersionsBeforeScan(SlotRangeReadAhead<SlotVersionSum>),
    Scanning,
    VersionsAfterScan(SlotRangeReadAhead<SlotVersionSum>),
    Retrying(Box<AtomicCommandJob>),
    /// One of the scan's reads has failed, so the outcomes of the remaining reads are ignored.
    Failed,
}

impl<J: MultiStepJob> ConsistentScan<J> {
    /// Starts a keyspace scan that detects concurrent writes by comparing the slots' versions before and after it. If
    /// they differ, the command reruns as the transaction `repeat`.
    pub(super) fn begin(
        txn_context: Rc<TxnContext>,
        scan: LockAwareScan<J>,
        repeat: (Plan, OwnedCommand),
        steps: &mut Steps<'_>,
    ) -> Self {
        let phase = ScanPhase::VersionsBeforeScan(SlotVersionSum::start_reading_versions(steps));
        let txn_fallback_plan = Some(repeat);
        Self { txn_context, scan, txn_fallback_plan, phase, slot_version_sum: 0, reply_bytes: 0 }
    }

    /// Continues after all slots' versions are read, which happens before and after the scan to detect changes during
    /// it. `sum` is as in [`SlotVersionSum`].
    fn on_versions_read(&mut self, sum: u64, steps: &mut Steps<'_>) {
        let has_changed = sum != self.slot_version_sum;
        if matches!(self.phase, ScanPhase::VersionsBeforeScan(_)) {
            (self.slot_version_sum, self.phase) = (sum, ScanPhase::Scanning);
            self.scan.send_reads(steps);
        } else if let Some((plan, work)) = self.txn_fallback_plan.take().filter(|_| has_changed) {
            let shared = self.txn_context.clone();
            let atomic = AtomicCommandJob::begin(shared, plan, ReplyShape::Raw, work, steps);
            self.phase = ScanPhase::Retrying(Box::new(atomic));
        }
    }

    fn handle_scan_step(
        &mut self,
        step: StepId,
        outcome: CallResult,
        steps: &mut Steps<'_>,
    ) -> StepResult {
        let is_first = self.reply_bytes == 0;
        self.reply_bytes += outcome.as_ref().map_or(0, |reply| reply.len());
        self.scan.take(step, outcome, steps)?;
        // A scan of a single step is atomic anyway.
        let is_final = is_first || self.reply_bytes > ATOMIC_RETRY_BYTES_MAX;
        if is_phase_done(steps) && !is_final && self.txn_fallback_plan.is_some() {
            self.phase =
                ScanPhase::VersionsAfterScan(SlotVersionSum::start_reading_versions(steps));
        }
        Ok(())
    }
}

impl<J: MultiStepJob> MultiStepJob for ConsistentScan<J> {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let result = match &mut self.phase {
            ScanPhase::VersionsBeforeScan(stamps) | ScanPhase::VersionsAfterScan(stamps) => {
                let (result, sum) = (stamps.take(step, outcome, steps), stamps.job.0);
                if result.is_ok() && is_phase_done(steps) {
                    self.on_versions_read(sum, steps);
                }
                result
            }
            ScanPhase::Scanning => self.handle_scan_step(step, outcome, steps),
            ScanPhase::Retrying(atomic) => return atomic.take(step, outcome, steps),
            ScanPhase::Failed => Ok(()),
        };
        result.inspect_err(|_| self.phase = ScanPhase::Failed)
    }

    fn check_invariants(&self) {
        if let ScanPhase::Retrying(atomic) = &self.phase {
            atomic.check_invariants();
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let ScanPhase::Retrying(atomic) = &mut self.phase {
            atomic.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        matches!(&self.phase, ScanPhase::Retrying(atomic) if atomic.has_reply())
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        let ScanPhase::Retrying(atomic) = &mut self.phase else { return self.scan.finish(state) };
        match atomic.finish(state) {
            Some(ExecReply::Error(failure)) if !failure.is_outage() => self.scan.finish(state),
            reply => reply,
        }
    }
}

/// Whether no read of the current phase is left. The next phase would mistake a leftover read for one of its own.
const fn is_phase_done(steps: &Steps<'_>) -> bool {
    steps.in_flight_count == 0 && steps.requests.is_empty()
}

/// A checksum of the set of keys, summed over all slots.
#[derive(Debug)]
struct SlotVersionSum(u64);

impl SlotVersionSum {
    fn start_reading_versions(steps: &mut Steps<'_>) -> SlotRangeReadAhead<Self> {
        request_slot_versions(Slot::default(), steps);
        let mut stamps = SlotRangeReadAhead::new(Self(0), ReadAheadWindow::AllSlotRanges);
        stamps.read_ahead(steps);
        stamps
    }
}

impl MultiStepJob for SlotVersionSum {
    fn take(&mut self, _: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let (stamp, next) = decode_version_and_next_slot(&outcome?).ok_or(BAD_REPLY)?;
        self.0 = self.0.wrapping_add(stamp);
        if let Some(next) = next {
            request_slot_versions(next, steps);
        }
        Ok(())
    }
}

/// Asks the owner of `slot` for one version number of its consecutive slots from there on, to detect changes.
fn request_slot_versions(slot: Slot, steps: &mut Steps<'_>) {
    let count = Scope::of(steps.database).call_of(["COUNTSLOTS", "0"]);
    steps.queue_call(StepId { slot, tag: 0 }, [Kind::Peek.head(), count].concat(), true);
}

/// Decodes the response to [`request_slot_versions`]: the version stamp, and the next slot to read.
fn decode_version_and_next_slot(answer: &[u8]) -> Option<(u64, Option<Slot>)> {
    let Answer::Stamped(stamp, reply) = Answer::read(answer)? else { return None };
    let mut reader = Reader::new(reply);
    let [Ok(Token::Array(3)), Ok(Token::Integer(next))] = [(); 2].map(|()| reader.token()) else {
        return None;
    };
    Some((stamp, Slot::new(u16::try_from(next).ok()?)))
}
