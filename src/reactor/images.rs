//! Bounds the memory of images: the copy-on-write views of a state used by snapshots, slot moves and backups.
//!
//! An image costs the bytes that were overwritten since it was taken. That is measured a few pages
//! at a time, while there are images and writes. With states and received snapshots, images may
//! take 1.2 times `--memory`, or less if RAM is short. Beyond that, these steps are taken until they fit:
//!
//! 1. Backups free the pages kept only for incremental diffs: they then copy those slots whole.
//! 2. The costliest image is dropped, to be taken again. The write load has usually fallen by then.
//! 3. An image that was dropped before, or is being written to the disk, is kept as long as it is being read, and its
//!    replica applies nothing until it costs less. So the copy ends under any load, and writes are throttled to its
//!    speed.
//!
//! None of this is replicated.

use std::ops::Range;

use sunstar_base::collections::{ColdSort, VecSet};
use sunstar_base::{GroupId, Micros, Time};
use sunstar_kv::SNAPSHOT_PAGE_COUNT;

use crate::backups::Backups;
use crate::host::Host;
use crate::movement::SlotMover;
use crate::movement::turn::drop_slot_export;
use crate::snapshots::transfer::abort_snapshot_send;
use crate::state::memory::image_cost::{CowImageMemoryCost, CowImagePurpose};

/// The memory held by copy-on-write snapshots is measured gradually, this many pages at a time. The shorter interval
/// below applies while the snapshots may be over their memory budget.
const COW_PAGES_MEASURED_PER_STEP: usize = 8;
const COW_MEMORY_CHECK_INTERVALS: (Micros, Micros) =
    (Micros::from_millis(2), Micros::from_millis(30));

/// The memory held by copy-on-write snapshots is measured again whenever the log has grown by 1/N of the node's memory.
/// N is large because even a small write makes a copy of a whole block of keys.
const COW_REMEASURE_MEMORY_DIVISOR: u64 = 128;

/// Tracks and limits the memory cost of a core's copy-on-write images.
#[derive(Debug, Default)]
pub(crate) struct CowImageLimiter {
    /// The progress in measuring how much memory copy-on-write views retain: the next page of slots to measure, and how
    /// many pages are still unmeasured since the last write.
    next_page_to_measure: usize,
    pages_left_to_measure: usize,
    /// The total bytes logged and commands applied at the last measurement, to detect writes since then.
    last_byte_and_command_totals: (u64, u64),
    /// When the next measurement step is due, if one is needed.
    next_step_at: Option<Time>,
    /// When the memory of copy-on-write views was last measured. The next field says if it may exceed the budget.
    last_measured_at: Time,
    may_exceed_memory_budget: bool,
    /// The groups that could not be measured because a long-running command had suspended their state.
    unmeasured_groups: VecSet<GroupId>,
    /// The groups that have paused applying entries, because their copy-on-write snapshots use too much memory.
    apply_paused_groups: VecSet<GroupId>,
}

#[inline]
pub(crate) fn has_images(host: &Host, movement: &SlotMover, backups: &Backups) -> bool {
    host.core.snapshots.holds_cow_images() || backups.holds_cow_images() || movement.has_exports()
}

impl CowImageLimiter {
    /// After entries are applied, drops copy-on-write snapshots or pauses writes if the snapshots hold too much memory.
    #[inline]
    pub(crate) fn enforce_budget(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        backups: &mut Backups,
        now: Time,
    ) {
        let has_images = has_images(host, movement, backups);
        if has_images || self.next_step_at.is_some() || host.core.memory.cow_image_bytes > 0 {
            self.measure_and_enforce(host, movement, backups, now);
        }
    }

    fn measure_and_enforce(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        backups: &mut Backups,
        now: Time,
    ) {
        let Host { core, replicas, replica_indices, .. } = host;
        let skipped = self.unmeasured_groups.len();
        self.unmeasured_groups
            .retain(|group| replicas[replica_indices[group]].machine.is_suspended());
        let has_call_ended = self.unmeasured_groups.len() < skipped;
        let seen = (core.persistence.write_stats().1, core.outbox.executor.counters.commands);
        let budget = core.cow_memory_budget();
        // A paused group writes nothing, but its image shrinks as it is read.
        let is_paused = !self.apply_paused_groups.is_empty();
        if seen != self.last_byte_and_command_totals || has_call_ended || is_paused {
            self.pages_left_to_measure = SNAPSHOT_PAGE_COUNT;
        }
        let remeasure_bytes = core.config.memory_max / COW_REMEASURE_MEMORY_DIVISOR;
        let page_bytes = (remeasure_bytes / SNAPSHOT_PAGE_COUNT as u64).max(1);
        let logged_bytes = seen.0 - self.last_byte_and_command_totals.0;
        let pages_due = usize::try_from(logged_bytes / page_bytes).unwrap_or(usize::MAX);
        let pages_due = if has_call_ended { SNAPSHOT_PAGE_COUNT } else { pages_due };
        let is_urgent = self.may_exceed_memory_budget || core.memory.cow_image_bytes == 0;
        let pause =
            if is_urgent { COW_MEMORY_CHECK_INTERVALS.0 } else { COW_MEMORY_CHECK_INTERVALS.1 };
        let at = self.last_measured_at + pause;
        if now < at && pages_due < COW_PAGES_MEASURED_PER_STEP {
            // It is too early to measure again. Schedule it, because snapshots may have been freed in the meantime.
            self.next_step_at = Some(at);
            return;
        }
        let count = pages_due.max(COW_PAGES_MEASURED_PER_STEP).min(self.pages_left_to_measure);
        let (first, end) = (self.next_page_to_measure, self.next_page_to_measure + count);
        (self.last_byte_and_command_totals, self.last_measured_at, self.next_step_at) =
            (seen, now, None);
        (self.next_page_to_measure, self.pages_left_to_measure) =
            (end % SNAPSHOT_PAGE_COUNT, self.pages_left_to_measure - count);
        let mut costs =
            self.measure_costs(host, movement, backups, now, first..end.min(SNAPSHOT_PAGE_COUNT));
        if end > SNAPSHOT_PAGE_COUNT {
            costs = self.measure_costs(host, movement, backups, now, 0..end - SNAPSHOT_PAGE_COUNT);
        }
        let smp = u64::from(host.core.config.core_count);
        host.core.memory.cow_image_bytes = costs.iter().map(|cost| cost.bytes).sum();
        self.may_exceed_memory_budget =
            costs.iter().map(|cost| cost.worst_case_bytes).sum::<u64>() > budget / smp;
        if costs.is_empty() {
            self.pages_left_to_measure = 0;
        }
        let paused = shrink_images_to_budget(host, backups, now, costs);
        self.set_apply_paused_groups(host, paused);
        if self.pages_left_to_measure > 0 || !self.apply_paused_groups.is_empty() {
            self.next_step_at = Some(now + pause);
        }
    }

    /// Returns how much memory each copy-on-write snapshot keeps alive, remeasuring the blocks of slots in `pages`.
    fn measure_costs(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        backups: &mut Backups,
        now: Time,
        pages: Range<usize>,
    ) -> Vec<CowImageMemoryCost> {
        let mut costs = Vec::new();
        movement.measure_cow_images(host, now, &mut costs);
        let Host { core, replicas, replica_indices, .. } = host;
        // A group that has left this node has an empty state, so only its copy-on-write images still hold its keys.
        let machine = |group| replica_indices.get(&group).map(|&i| &replicas[i].machine);
        let state = |group| machine(group).filter(|machine| !machine.is_suspended());
        core.snapshots.measure_cow_images(now, &state, &pages, &mut costs);
        backups.measure_cow_images(now, &state, &pages, &mut costs);
        let skipped = costs.iter().map(|cost| cost.group).filter(|&group| state(group).is_none());
        self.unmeasured_groups.extend(skipped.filter(|&group| machine(group).is_some()));
        costs
    }

    /// Pauses applying in the `paused` groups, and resumes it in all others.
    fn set_apply_paused_groups(&mut self, host: &mut Host, paused: VecSet<GroupId>) {
        let before = std::mem::take(&mut self.apply_paused_groups);
        for group in before.symmetric_difference(&paused) {
            let Some(i) = host.index_of(group) else { continue };
            host.schedule_replica(i).memory.set_apply_paused(paused.contains(&group));
            host.merge_queues.schedule_merge(group);
        }
        self.apply_paused_groups = paused;
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.next_step_at
    }
}

/// Frees copy-on-write image memory over budget. Returns the groups that must pause applying to keep theirs.
fn shrink_images_to_budget(
    host: &mut Host,
    backups: &mut Backups,
    now: Time,
    mut costs: Vec<CowImageMemoryCost>,
) -> VecSet<GroupId> {
    let budget = host.core.cow_memory_budget();
    let mut excess = host.core.memory.cow_image_bytes.saturating_sub(budget);
    if excess == 0 {
        return VecSet::new();
    }
    for cost in &mut costs {
        let CowImagePurpose::Backup(backup) = cost.purpose else { continue };
        let freed = backups.free_diffs(&mut host.core, (cost.group, backup), excess);
        (cost.bytes, excess) = (cost.bytes - freed, excess.saturating_sub(freed));
    }
    costs.cold_sort_by_key(|cost| std::cmp::Reverse(cost.bytes));
    for cost in costs.iter_mut().filter(|cost| !cost.is_undroppable && cost.bytes > 0) {
        if excess > 0 {
            drop_cow_image(host, backups, now, cost);
            excess = excess.saturating_sub(std::mem::take(&mut cost.bytes));
        }
    }
    host.core.memory.cow_image_bytes = costs.iter().map(|cost| cost.bytes).sum();
    costs.iter().filter(|cost| excess > 0 && cost.bytes > 0).map(|cost| cost.group).collect()
}

fn drop_cow_image(host: &mut Host, backups: &mut Backups, now: Time, cost: &CowImageMemoryCost) {
    let CowImageMemoryCost { group, purpose: holder, bytes, .. } = *cost;
    tracing::info!(%group, ?holder, bytes, "writes have made a copy of the state too large: it is taken again");
    match holder {
        CowImagePurpose::Disk => {}
        CowImagePurpose::Member(to) => abort_snapshot_send(host, now, group, to),
        CowImagePurpose::Move(slot) => drop_slot_export(host, group, slot),
        CowImagePurpose::Backup(backup) => {
            backups.drop_cow_image(&mut host.core, (group, backup));
        }
    }
}
