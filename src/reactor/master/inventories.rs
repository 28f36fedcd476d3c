//! The inventories that the groups have sent for a reconciliation, and its stage.

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Index, Micros, Time};
use sunstar_placement::{Master, Reconciliation, ShardMap, SlotRange};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Award, Return};

use super::torn::Torn;

/// How long a reconciliation waits for nodes that may have a newer map, and for groups that were
/// declared lost.
const ANSWER_TIMEOUT: Micros = Micros::from_secs(5);

/// How often the groups that have not answered are named in the node's log.
pub(super) const LINE_INTERVAL: Micros = Micros::from_secs(5);

/// One attempt at reconciling all groups.
#[derive(Debug)]
pub(super) struct Reconciler {
    pub(super) stage: Stage,
    /// Tells this attempt's answers from those to any other; never 0.
    pub(super) round: u64,
    begun_at: Time,
    /// When the groups are asked next, and when the silent ones are next named in the node's log.
    pub(super) ask_at: Time,
    pub(super) line_at: Time,
    /// How often the groups were asked in this stage.
    pub(super) asked: u32,
    /// The last answer of each group.
    pub(super) inventories: VecMap<GroupId, Return>,
}

#[derive(Debug)]
pub(super) enum Stage {
    RollCall,
    Count,
    /// `Reconcile` is in the log, at this index.
    Proposed(Index, Outcome),
    Decided(Outcome),
}

#[derive(Clone, Debug)]
pub(super) struct Outcome {
    /// The epoch that groups go on from: none is further, and the next map is the one after it.
    pub(super) epoch: u64,
    pub(super) reconciliation: Reconciliation,
    /// The transactions that may be left in part, to be named in the node's log once the outcome is
    /// committed.
    pub(super) torn: Vec<Torn>,
}

impl Reconciler {
    pub(super) fn new(now: Time, round: u64) -> Self {
        let (stage, inventories, line_at) = (Stage::RollCall, VecMap::new(), now + LINE_INTERVAL);
        Self {
            stage,
            round: round.max(1),
            begun_at: now,
            ask_at: now,
            asked: 0,
            line_at,
            inventories,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.stage, Stage::RollCall | Stage::Count)
    }

    /// The groups of `map` whose answer is missing at this stage.
    pub(super) fn unheard(&self, map: &ShardMap) -> Vec<GroupId> {
        let counts = |it: &Return| matches!(self.stage, Stage::RollCall) || it.round == self.round;
        let groups = map.groups.iter().map(|info| info.id);
        groups.filter(|group| !self.inventories.get(group).is_some_and(counts)).collect()
    }

    /// The groups that the operator declared lost and that have not answered for long.
    pub(super) fn abandoned(&self, master: &Master, now: Time) -> Vec<GroupId> {
        let named = self.inventories.values().flat_map(|it| &it.abandoned);
        let named: VecSet<_> = named.chain(master.recovered().unwrap_or_default()).collect();
        let is_lost =
            |it: &GroupId| !self.inventories.contains_key(it) && !self.is_within_timeout(now);
        named.into_iter().copied().filter(is_lost).collect()
    }

    pub(super) fn is_within_timeout(&self, now: Time) -> bool {
        now < self.begun_at + ANSWER_TIMEOUT
    }

    /// The slots that are left to `group`, once the outcome is decided.
    pub(super) fn award(&self, group: GroupId) -> Option<Award> {
        let Stage::Decided(Outcome { epoch, reconciliation, .. }) = &self.stage else {
            return None;
        };
        let mut slots = runs_of(&reconciliation.keepers);
        slots.retain(|run| run.group == group);
        Some(Award {
            epoch: *epoch,
            round: self.round,
            halt: self.inventories.get(&group)?.halt,
            slots,
        })
    }
}

pub(super) fn runs_of(ranges: &[SlotRange]) -> Vec<SlotRun> {
    ranges.iter().map(|&(first, last, group)| SlotRun { first, last, group }).collect()
}
