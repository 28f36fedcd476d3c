//! After `recover-quorum`, the leader of group 0 collects every group's slot inventory, and assigns each slot to one group.
//!
//! # The problem
//! Moving slots relies on logs that lose nothing. A recovered group may have forgotten that it gave a slot away, or
//! took one; a recovered shard master may have lost whole epochs and the groups that they added.
//!
//! # The model
//! ```text
//!  group 0    roll call ──all are there──▶ count ──all are halted──▶ Reconcile in its log ──▶ awards
//!                 ▲                          │ ▲                                                │
//!  a group    Recovered: serves nothing     Halt: its inventory                  Settle: serves its award
//! ```
//! Inventories are all true at one moment, because no slot changes its state in a halted group (`movement::halt`). The
//! newest copy of each slot is kept (`placement::SlotReconciliation`), and ordinary moves then bring it where the map wants
//! it. The roll call (`ReconcileStage::ProbingGroups`) comes first so that a group that is down holds up no move between others. On
//! the wire, the request for an inventory is `Message::Census`.
//!
//! Nothing of a reconciliation is durable but its epoch and its losses. A halted group asks until it is settled, and a
//! leader that does not know its halt begins anew. That is safe: a settled group is in a later epoch than any copy that
//! was ruled out. Slot assignments (awards) are sent only once `Reconcile` is committed, so no later leader has
//! collected inventories before this one.
//!
//! # Deliberately absent
//! No group is given up for being silent: it may hold the newest copy of any slot. Only the operator can abandon one.

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Index, NodeId, Time, WallTime};
use sunstar_placement::{LostSlots, META, Master, ShardMap, SlotReconciliation};
use sunstar_wire::movement::{Message, Order, SlotInventoryReport};

use super::ShardMasterService;
use super::reconciler::{
    LOG_INTERVAL, ReconcileOutcome, ReconcileStage, SlotReconciler, to_slot_runs,
};
use super::torn_transactions::PartlyAppliedTransaction;
use crate::convert::map::encode_map;
use crate::core::CoreState;
use crate::host::Host;
use crate::movement::SlotMover;
use crate::movement::paths::Route;
use crate::state::ReplicaIndex;
use crate::state::master::MasterDecision;

/// The backoff between queries to the groups that have not yet reported which slots they hold.
const QUERY_BACKOFF: Backoff = Backoff::from_millis(100, 800);

/// The map epochs skipped after a forced recovery, to get ahead of any map that an unreachable node may have.
const EPOCHS_SKIPPED_IN_RECOVERY: u64 = 1_000;

impl ShardMasterService {
    /// Handles a group's slot inventory. A halted group also sends one unprompted, which starts a reconciliation.
    pub(super) fn handle_inventory(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
        i: ReplicaIndex,
        answer: &SlotInventoryReport,
    ) {
        let group = answer.group;
        let master = self.master_if_can_reconcile(host, i);
        if master.is_none_or(|it| newest_map(&host.core, it).group(group).is_none()) {
            return;
        }
        let halt_of = |it: &SlotInventoryReport| (it.round, it.migration_halt_log_index);
        let is_counted = |it: &SlotReconciler| {
            it.slot_inventories.get(&group).map(halt_of) == Some(halt_of(answer))
        };
        match &self.leader.reconciler {
            Some(reconciler) if reconciler.is_waiting() => {}
            Some(reconciler) if is_counted(reconciler) => {
                return self.send_slot_assignment(host, movement, now, group);
            }
            // A slot assignment is already proposed, so ignore this report. The group asks again once that is applied.
            Some(SlotReconciler { stage: ReconcileStage::Proposed(..), .. }) => return,
            _ if answer.migration_halt_log_index == Index::ZERO => return,
            _ => self.begin_reconciliation(host, now, i),
        }
        let leader = &mut self.leader;
        leader
            .reconciler
            .as_mut()
            .expect("it is open")
            .slot_inventories
            .insert(group, answer.clone());
        leader.reconcile_at = Some(now);
    }

    /// Advances the reassignment of slots that follows `recover-quorum`: starts it if needed or, once it has committed,
    /// schedules sending it to the groups. Call this after the shard master has applied entries.
    pub(super) fn update_reconciliation(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        decisions: &[MasterDecision],
    ) {
        let applied = host.replicas[i].applied_index();
        let leader = &mut self.leader;
        if let Some(reconciler) = &mut leader.reconciler
            && let ReconcileStage::Proposed(index, outcome) = &reconciler.stage
            && *index <= applied
        {
            if decisions.iter().any(|it| it.index == *index && it.result.is_ok()) {
                let (epoch, losses) = (outcome.epoch + 1, &outcome.slot_reconciliation.losses);
                tracing::warn!(epoch, "the groups are reconciled after a recovery; {losses}");
                for torn in &outcome.partly_applied_txns {
                    tracing::warn!(epoch, "{torn}");
                }
                reconciler.stage = ReconcileStage::SlotOwnersDecided(outcome.clone());
                leader.reconcile_at = Some(now);
            } else {
                leader.reconciler = None;
            }
        }
        let is_over =
            |it: &SlotReconciler| matches!(it.stage, ReconcileStage::SlotOwnersDecided(_));
        let is_idle =
            leader.reconcile_at.is_none() && leader.reconciler.as_ref().is_none_or(is_over);
        let is_needed = |master| needs_reconciliation(host, i, master);
        if is_idle && self.master_if_can_reconcile(host, i).is_some_and(is_needed) {
            self.begin_reconciliation(host, now, i);
        }
    }

    /// Runs the next step, if due, of deciding which group owns each slot after a forced recovery.
    pub(crate) fn reconcile_slot_owners(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
    ) {
        if self.leader.reconcile_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let Some(i) = host.index_of(META) else { return };
        let Some(mut reconciler) = self.leader.reconciler.take() else { return };
        let Some(master) = self.master_if_can_reconcile(host, i).cloned() else { return };
        if reconciler.is_waiting()
            && !self.advance_reconciliation(host, movement, now, i, &master, &mut reconciler)
        {
            return;
        }
        let groups: Vec<GroupId> = reconciler.slot_inventories.keys().copied().collect();
        self.leader.reconcile_at = reconciler.is_waiting().then_some(reconciler.next_query_at);
        self.leader.reconciler = Some(reconciler);
        for group in groups {
            self.send_slot_assignment(host, movement, now, group);
        }
    }

    /// Returns the shard master if this replica leads it, has applied all entries of earlier terms, and has a cluster
    /// version that can reassign slots after a quorum loss.
    fn master_if_can_reconcile<'a>(&self, host: &'a Host, i: ReplicaIndex) -> Option<&'a Master> {
        let replica = &host.replicas[i];
        let leads = self.leader.term == Some(replica.raft.term()) && replica.is_trusted_leader();
        let is_current = replica.has_applied_own_term();
        let master = replica.shard_master.master.as_deref();
        master.filter(|_| leads && is_current && !replica.awaits_upgrade())
    }

    fn begin_reconciliation(&mut self, host: &mut Host, now: Time, i: ReplicaIndex) {
        // Use a random ID, not the Raft term: after a forced recovery, the metadata group may repeat a term.
        let seed = host.core.config.seed ^ host.replicas[i].raft.term().0.rotate_left(48);
        let round = fastrand::Rng::with_seed(seed ^ host.core.config.clock(now).0).u64(..);
        let round = round.wrapping_add(host.core.next_id());
        self.leader.reconciler = Some(SlotReconciler::new(now, round));
        self.leader.reconcile_at = Some(now);
    }

    /// Asks every group which slots it has and, once all have answered, takes the next step towards giving each slot
    /// one owner. Returns whether this repair after a lost quorum is needed at all.
    fn advance_reconciliation(
        &self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
        i: ReplicaIndex,
        master: &Master,
        reconciler: &mut SlotReconciler,
    ) -> bool {
        let map = newest_map(&host.core, master).clone();
        reconciler.slot_inventories.retain(|&group, _| map.group(group).is_some());
        let lost_groups = reconciler.abandoned_groups(master, now);
        let mut groups = reconciler.unreported_groups(&map);
        groups.retain(|group| !lost_groups.contains(group));
        let is_suspect = needs_reconciliation(host, i, master);
        let nodes = if is_suspect {
            self.nodes_maybe_with_newer_map(&host.core, reconciler, &map)
        } else {
            Vec::new()
        };
        let early = host.replicas[i].slots.lost_groups_awaiting_upgrade().map(<[_]>::to_vec);
        let is_complete = groups.is_empty()
            && early.is_none()
            && (nodes.is_empty() || !reconciler.is_before_answer_deadline(now))
            && reconciler.slot_inventories.values().all(|it| it.map_epoch <= map.epoch);
        if is_complete && matches!(reconciler.stage, ReconcileStage::ProbingGroups) {
            (reconciler.stage, reconciler.next_query_at, reconciler.query_rounds) =
                (ReconcileStage::CollectingSlots, now, 0);
            // Continue the recovery only if a shard map may have been lost or some group has halted its slot moves.
            // Otherwise it was started by a stale message, and there is nothing to repair.
            let mut reports = reconciler.slot_inventories.values();
            return is_suspect || reports.any(|it| it.migration_halt_log_index > Index::ZERO);
        }
        if is_complete {
            let skipped = if nodes.is_empty() { 0 } else { EPOCHS_SKIPPED_IN_RECOVERY };
            propose_slot_assignment(host, now, i, master, reconciler, skipped, lost_groups);
        }
        if now >= reconciler.next_query_at {
            reconciler.next_query_at = now + QUERY_BACKOFF.after(reconciler.query_rounds);
            reconciler.query_rounds = reconciler.query_rounds.saturating_add(1);
            let is_collecting = matches!(reconciler.stage, ReconcileStage::CollectingSlots);
            let round = if is_collecting { reconciler.attempt_id } else { 0 };
            for &group in &groups {
                let query = Message::Census { round };
                movement.send_message(host, now, META, group, Route::DirectAndRelayed, &query);
            }
            let unlogged = early.filter(|_| !host.replicas[i].has_pending_control_entry());
            if let Some(lost_groups) = unlogged {
                host.queue_control_entry(i, &Order::Recovered { lost_groups });
            }
        }
        if now >= reconciler.next_log_at && !groups.is_empty() {
            reconciler.next_log_at = now + LOG_INTERVAL;
            for &group in &groups {
                host.core.query_location(group);
            }
            log_unreported_groups(&groups);
        }
        true
    }

    /// Returns the nodes that may have a newer map than `map`, except those that a forced recovery removed from a group.
    fn nodes_maybe_with_newer_map(
        &self,
        core: &CoreState,
        reconciler: &SlotReconciler,
        map: &ShardMap,
    ) -> Vec<NodeId> {
        let recovered =
            reconciler.slot_inventories.values().filter(|it| it.inventory.is_force_recovered);
        let recovered: Vec<GroupId> = recovered.map(|it| it.group).chain([META]).collect();
        let leaves_out = |group: GroupId, node: NodeId| {
            let known = core.group_directory.find_announced(group);
            map.group(group).is_some_and(|info| info.members.contains(&node))
                && known.is_some_and(|known| !known.configuration.is_voter(node))
        };
        let is_unconfirmed = |&node: &NodeId| match self.leader.map_epoch_acked_by(node) {
            Some(epoch) => epoch > map.epoch,
            None if core.peers.is_up(node) => true,
            None => !recovered.iter().any(|&group| leaves_out(group, node)),
        };
        let others = map.nodes.iter().map(|it| it.id).filter(|&it| it != core.config.node);
        others.filter(is_unconfirmed).collect()
    }

    fn send_slot_assignment(
        &self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
        group: GroupId,
    ) {
        if let Some(award) = self.leader.reconciler.as_ref().and_then(|it| it.slots_of(group)) {
            movement.send_message(host, now, META, group, Route::LastKnown, &Message::Award(award));
        }
    }
}

/// Whether the shard master may have lost map epochs, so that slot ownership must be reconciled.
fn needs_reconciliation(host: &Host, i: ReplicaIndex, master: &Master) -> bool {
    master.unreconciled_lost_groups().is_some()
        || host.replicas[i].slots.lost_groups_awaiting_upgrade().is_some()
        || master.map().epoch < host.core.shard_map_for_migration().epoch
}

fn newest_map<'a>(core: &'a CoreState, master: &'a Master) -> &'a ShardMap {
    let here = core.shard_map_for_migration();
    if here.epoch > master.map().epoch { here } else { master.map() }
}

fn propose_slot_assignment(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    master: &Master,
    reconciler: &mut SlotReconciler,
    skipped: u64,
    lost_groups: Vec<GroupId>,
) {
    let newest = newest_map(&host.core, master);
    let epoch =
        reconciler.slot_inventories.values().map(|it| it.epoch).fold(newest.epoch, u64::max)
            + skipped;
    let mut next = master.clone();
    let losses = LostSlots::default();
    if next.finish_recovery(newest.clone(), epoch + 1, &lost_groups, losses, WallTime(0)).is_err() {
        return;
    }
    let inventories = reconciler.slot_inventories.iter().map(|(&group, it)| (group, &it.inventory));
    let mut reconciliation = SlotReconciliation::new(&inventories.collect(), next.map());
    let traces =
        reconciler.slot_inventories.iter().map(|(&group, it)| (group, &it.txn_records[..]));
    let partly_applied_txns = PartlyAppliedTransaction::find(traces, &reconciliation);
    let partly_applied_slots = partly_applied_txns.iter().flat_map(PartlyAppliedTransaction::slots);
    reconciliation.mark_partly_applied_slots(&partly_applied_slots.collect());
    let order = Order::Reconcile {
        epoch: epoch + 1,
        map: &encode_map(newest),
        lost_groups,
        suspect_slots: to_slot_runs(&reconciliation.losses.maybe_stale_slots),
        emptied_slots: to_slot_runs(&reconciliation.losses.emptied_slots),
        torn_slots: to_slot_runs(&reconciliation.losses.partly_applied_slots),
    };
    if let Ok((_, index)) = host.propose_control(now, i, &order) {
        let outcome =
            ReconcileOutcome { epoch, slot_reconciliation: reconciliation, partly_applied_txns };
        reconciler.stage = ReconcileStage::Proposed(index, outcome);
    }
}

fn log_unreported_groups(groups: &[GroupId]) {
    let names: Vec<String> = groups.iter().map(GroupId::to_string).collect();
    tracing::error!(
        "recovered groups serve nothing until all groups have said which slots they have; waiting for {}. Start or \
         recover them. If no replica of one is left, repeat `sunstar recover-quorum` with --abandon",
        names.join(", ")
    );
}
