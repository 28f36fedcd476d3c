//! The state of a slot reconciliation after `recover-quorum`: its stage, and the groups' slot inventories.

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, Micros, Time};
use sunstar_placement::{Master, ShardMap, SlotRange, SlotReconciliation};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{SlotAssignment, SlotInventoryReport};

use super::torn_transactions::PartlyAppliedTransaction;

/// How long a reconciliation waits for nodes that may have a newer map, and for groups that were
/// declared lost.
const ANSWER_TIMEOUT: Micros = Micros::from_secs(5);

/// How often to log the groups that have not answered.
pub(super) const LOG_INTERVAL: Micros = Micros::from_secs(5);

/// One attempt to decide which group owns each slot after a forced recovery from a lost quorum.
#[derive(Debug)]
pub(super) struct SlotReconciler {
    pub(super) stage: ReconcileStage,
    /// The ID of this attempt, which answers must carry; never 0.
    pub(super) attempt_id: u64,
    begun_at: Time,
    /// When to next query the groups, and when to next log those that have not answered.
    pub(super) next_query_at: Time,
    pub(super) next_log_at: Time,
    /// The number of times that the groups were asked for their slots in this stage, for the retry backoff.
    pub(super) query_rounds: u32,
    /// Each group's latest report of the slots that it holds.
    pub(super) slot_inventories: VecMap<GroupId, SlotInventoryReport>,
}

#[derive(Debug)]
pub(super) enum ReconcileStage {
    ProbingGroups,
    CollectingSlots,
    /// The `Reconcile` command was proposed at this log index.
    Proposed(Index, ReconcileOutcome),
    SlotOwnersDecided(ReconcileOutcome),
}

#[derive(Clone, Debug)]
pub(super) struct ReconcileOutcome {
    /// The shard map version (epoch) at which all groups resume after the recovery. No group has a later one, and the
    /// next map gets `epoch + 1`.
    pub(super) epoch: u64,
    pub(super) slot_reconciliation: SlotReconciliation,
    /// The transactions that may be applied in only some of their slots. Reported once the reconciliation commits.
    pub(super) partly_applied_txns: Vec<PartlyAppliedTransaction>,
}

impl SlotReconciler {
    pub(super) fn new(now: Time, attempt_id: u64) -> Self {
        let (stage, slot_inventories, next_log_at) =
            (ReconcileStage::ProbingGroups, VecMap::new(), now + LOG_INTERVAL);
        let attempt_id = attempt_id.max(1);
        let (begun_at, next_query_at) = (now, now);
        Self {
            stage,
            attempt_id,
            begun_at,
            next_query_at,
            query_rounds: 0,
            next_log_at,
            slot_inventories,
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.stage, ReconcileStage::ProbingGroups | ReconcileStage::CollectingSlots)
    }

    /// Returns the groups of `map` that have not reported their slots for the current stage of the reconciliation.
    pub(super) fn unreported_groups(&self, map: &ShardMap) -> Vec<GroupId> {
        let counts = |it: &SlotInventoryReport| {
            matches!(self.stage, ReconcileStage::ProbingGroups) || it.round == self.attempt_id
        };
        let groups = map.groups.iter().map(|info| info.id);
        groups.filter(|group| !self.slot_inventories.get(group).is_some_and(counts)).collect()
    }

    /// Returns the groups that the operator declared lost and that have not answered within the timeout.
    pub(super) fn abandoned_groups(&self, master: &Master, now: Time) -> Vec<GroupId> {
        let declared_lost = self.slot_inventories.values().flat_map(|it| &it.lost_groups);
        let declared_lost: VecSet<_> =
            declared_lost.chain(master.unreconciled_lost_groups().unwrap_or_default()).collect();
        let is_lost = |it: &GroupId| {
            !self.slot_inventories.contains_key(it) && !self.is_before_answer_deadline(now)
        };
        declared_lost.into_iter().copied().filter(is_lost).collect()
    }

    pub(super) fn is_before_answer_deadline(&self, now: Time) -> bool {
        now < self.begun_at + ANSWER_TIMEOUT
    }

    /// Returns the slots that `group` keeps after a forced recovery; `None` until the shard master has decided.
    pub(super) fn slots_of(&self, group: GroupId) -> Option<SlotAssignment> {
        let ReconcileStage::SlotOwnersDecided(outcome) = &self.stage else { return None };
        let mut slots = to_slot_runs(&outcome.slot_reconciliation.owners);
        slots.retain(|run| run.group == group);
        let migration_halt_log_index = self.slot_inventories.get(&group)?.migration_halt_log_index;
        let round = self.attempt_id;
        Some(SlotAssignment { epoch: outcome.epoch, round, migration_halt_log_index, slots })
    }
}

pub(super) fn to_slot_runs(ranges: &[SlotRange]) -> Vec<SlotRun> {
    ranges.iter().map(|&(first, last, group)| SlotRun { first, last, group }).collect()
}
