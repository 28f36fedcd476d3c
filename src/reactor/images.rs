//! Bounds the memory of images: the copy-on-write views of a state used by snapshots, slot moves and backups.
//!
//! An image costs the bytes that were overwritten since it was taken. That is measured a few pages
//! at a time, while there are images and writes. With states and received snapshots, images may
//! take 1.4 times `--memory`. Beyond that, these steps are taken until they fit:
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
use crate::movement::turn::drop_export;
use crate::planted::{PlantedBug, is_planted};
use crate::snapshots::transfer::abort_snapshot_send;
use crate::state::memory::image_cost::{ImageCost, ImageUse};

/// The pages of copy-on-write images whose memory cost is measured per step. Steps use the shorter interval below while
/// images may exceed their budget.
const PAGES_PER_MEASUREMENT: usize = 8;
const MEASUREMENT_INTERVALS: (Micros, Micros) = (Micros::from_millis(2), Micros::from_millis(30));

/// The memory cost of all copy-on-write images is remeasured each time the log grows by the node's memory divided by
/// this. The fraction is small because one write copies a block of several keys.
const LOG_GROWTH_RESCAN_DIVISOR: u64 = 128;

/// Tracks and limits the memory cost of a core's copy-on-write images.
#[derive(Debug, Default)]
pub(crate) struct CowImageLimiter {
    /// The next state page whose copy-on-write cost is measured, and the pages left to measure since the last write.
    next_page: usize,
    remaining_pages: usize,
    /// The total bytes logged and commands applied at the last measurement, to detect writes since then.
    last_write_totals: (u64, u64),
    /// When the next measurement step is due, if one is needed.
    next_step_at: Option<Time>,
    /// When the last measurement step ran, and whether it found that images may exceed their budget.
    last_step_at: Time,
    may_exceed_budget: bool,
    /// The groups that could not be measured because a long-running command had suspended their state.
    unmeasured_groups: VecSet<GroupId>,
    /// The groups that apply no entries until their copy-on-write images use less memory.
    paused_groups: VecSet<GroupId>,
}

impl CowImageLimiter {
    /// Measures the images, and drops them or pauses writes if they cost too much. Runs after
    /// entries are applied.
    #[inline]
    pub(crate) fn enforce_budget(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        backups: &mut Backups,
        now: Time,
    ) {
        let has_images = host.core.snapshots.holds_cow_images()
            || backups.has_images()
            || movement.has_exports();
        if has_images || self.next_step_at.is_some() || host.core.memory.image_bytes > 0 {
            self.step(host, movement, backups, now);
        }
    }

    fn step(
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
        let budget = core.image_budget();
        if seen != self.last_write_totals || has_call_ended {
            self.remaining_pages = SNAPSHOT_PAGE_COUNT;
        }
        let page_bytes =
            (core.config.memory_max / LOG_GROWTH_RESCAN_DIVISOR / SNAPSHOT_PAGE_COUNT as u64)
                .max(1);
        let pages_due =
            usize::try_from((seen.0 - self.last_write_totals.0) / page_bytes).unwrap_or(usize::MAX);
        let pages_due = if has_call_ended { SNAPSHOT_PAGE_COUNT } else { pages_due };
        let is_urgent = self.may_exceed_budget || core.memory.image_bytes == 0;
        let pause = if is_urgent { MEASUREMENT_INTERVALS.0 } else { MEASUREMENT_INTERVALS.1 };
        let at = self.last_step_at + pause;
        if now < at && pages_due < PAGES_PER_MEASUREMENT {
            // Check again later, because this event-loop turn may have freed some images.
            self.next_step_at = Some(at);
            return;
        }
        let count = pages_due.max(PAGES_PER_MEASUREMENT).min(self.remaining_pages);
        let (first, end) = (self.next_page, self.next_page + count);
        (self.last_write_totals, self.last_step_at, self.next_step_at) = (seen, now, None);
        (self.next_page, self.remaining_pages) =
            (end % SNAPSHOT_PAGE_COUNT, self.remaining_pages - count);
        let mut costs =
            self.measure_costs(host, movement, backups, now, first..end.min(SNAPSHOT_PAGE_COUNT));
        if end > SNAPSHOT_PAGE_COUNT {
            costs = self.measure_costs(host, movement, backups, now, 0..end - SNAPSHOT_PAGE_COUNT);
        }
        let smp = u64::from(host.core.config.smp);
        host.core.memory.image_bytes = costs.iter().map(|cost| cost.bytes).sum();
        self.may_exceed_budget =
            costs.iter().map(|cost| cost.bytes_max).sum::<u64>() > budget / smp;
        if costs.is_empty() {
            self.remaining_pages = 0;
        }
        let paused = shrink_to_budget(host, backups, now, costs);
        self.set_paused_groups(host, paused);
        if self.remaining_pages > 0 || !self.paused_groups.is_empty() {
            self.next_step_at = Some(now + pause);
        }
    }

    /// Measures the given `pages` of all copy-on-write state images, and returns each image's memory cost.
    fn measure_costs(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        backups: &mut Backups,
        now: Time,
        pages: Range<usize>,
    ) -> Vec<ImageCost> {
        let mut costs = Vec::new();
        movement.measure_exports(host, now, &mut costs);
        let Host { core, replicas, replica_indices, .. } = host;
        // A group that has left this node has an empty state, so only its copy-on-write images still hold its keys.
        let machine = |group| replica_indices.get(&group).map(|&i| &replicas[i].machine);
        let state = |group| machine(group).filter(|machine| !machine.is_suspended());
        core.snapshots.measure_image_costs(now, &state, &pages, &mut costs);
        backups.measure_images(now, &state, &pages, &mut costs);
        let skipped = costs.iter().map(|cost| cost.group).filter(|&group| state(group).is_none());
        self.unmeasured_groups.extend(skipped.filter(|&group| machine(group).is_some()));
        costs
    }

    /// Pauses applying in the `paused` groups, and resumes it in all others.
    fn set_paused_groups(&mut self, host: &mut Host, paused: VecSet<GroupId>) {
        let before = std::mem::take(&mut self.paused_groups);
        for group in before.symmetric_difference(&paused) {
            let Some(i) = host.index_of(group) else { continue };
            host.touch(i).memory.apply_gate.is_paused = paused.contains(&group);
            host.merge_queues.schedule_merge(group);
        }
        self.paused_groups = paused;
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.next_step_at
    }
}

/// Frees copy-on-write image memory over budget. Returns the groups that must pause applying to keep theirs.
fn shrink_to_budget(
    host: &mut Host,
    backups: &mut Backups,
    now: Time,
    mut costs: Vec<ImageCost>,
) -> VecSet<GroupId> {
    let (core, budget) = (host.core.memory.image_bytes, host.core.image_budget());
    let mut excess = core.saturating_sub(budget);
    if excess == 0 || is_planted(PlantedBug::ImagesOutgrowRoom) {
        return VecSet::new();
    }
    for cost in &mut costs {
        let ImageUse::Backup(backup) = cost.used_for else { continue };
        let freed = backups.release(&mut host.core, (cost.group, backup), excess);
        (cost.bytes, excess) = (cost.bytes - freed, excess.saturating_sub(freed));
    }
    costs.cold_sort_by_key(|cost| std::cmp::Reverse(cost.bytes));
    for cost in costs.iter_mut().filter(|cost| !cost.is_pinned && cost.bytes > 0) {
        if excess > 0 {
            drop_image(host, backups, now, cost);
            excess = excess.saturating_sub(std::mem::take(&mut cost.bytes));
        }
    }
    host.core.memory.image_bytes = costs.iter().map(|cost| cost.bytes).sum();
    costs.iter().filter(|cost| excess > 0 && cost.bytes > 0).map(|cost| cost.group).collect()
}

fn drop_image(host: &mut Host, backups: &mut Backups, now: Time, cost: &ImageCost) {
    let ImageCost { group, used_for: holder, bytes, .. } = *cost;
    tracing::info!(%group, ?holder, bytes, "writes have made a copy of the state too large: it is taken again");
    match holder {
        ImageUse::Disk => {}
        ImageUse::Member(to) => abort_snapshot_send(host, now, group, to),
        ImageUse::Move(slot) => drop_export(host, group, slot),
        ImageUse::Backup(backup) => backups.drop_image(&mut host.core, (group, backup)),
    }
}
