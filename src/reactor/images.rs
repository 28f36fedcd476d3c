//! Keeps the images of states within the node's room: those for snapshots, moves and backups.
//!
//! An image costs the bytes that were overwritten since it was taken. That is measured a few pages
//! at a time, while there are images and writes. With states and received snapshots, images may
//! take 1.4 times `--memory`. Beyond that, these steps are taken until they fit:
//!
//! 1. Backups let go of what they keep only to find differences: they then copy those slots whole.
//! 2. The costliest image is dropped, to be taken again. Mostly the writes have calmed down by
//!    then.
//! 3. An image that was dropped before, or is being written to the disk, is kept as long as it is
//!    being read, and its replica applies nothing until it costs less. So the copy ends under any
//!    load, and writes go at its pace.
//!
//! None of this is replicated.

use std::ops::Range;

use sunstar_base::collections::{ColdSort, VecSet};
use sunstar_base::{GroupId, Micros, Time};
use sunstar_kv::IMAGE_PAGES;

use crate::backups::Backups;
use crate::host::Host;
use crate::movement::Movement;
use crate::movement::turn::drop_export;
use crate::planted::{PlantedBug, is_planted};
use crate::snapshots::transfer::drop_sending;
use crate::state::memory::cost::{Cost, Holder};

/// How many pages one step measures. The pauses between steps follow: while images may come to cost
/// too much, and otherwise.
const STEP_PAGES: usize = 8;
const STEP_PAUSES: (Micros, Micros) = (Micros::from_millis(2), Micros::from_millis(30));

/// All pages are measured in the time that it takes to log the node's memory divided by this: one
/// write copies a block of several keys.
const LOGGED_PART: u64 = 128;

/// What a core knows of its images.
#[derive(Debug, Default)]
pub(crate) struct Images {
    /// The page that is measured next, and how many pages are yet to be measured since the last
    /// write.
    next: usize,
    left: usize,
    /// The bytes logged and the commands applied at the last step.
    seen: (u64, u64),
    /// When the next step is due, if there is a reason for one.
    due: Option<Time>,
    /// When the last step was taken, and whether it found that images may come to cost too much.
    stepped_at: Time,
    is_risky: bool,
    /// Groups that could not be measured, being in the middle of a long call.
    skipped: VecSet<GroupId>,
    /// Groups that apply nothing until their images cost less.
    paused: VecSet<GroupId>,
}

impl Images {
    /// Measures the images, and drops them or pauses writes if they cost too much. Runs after
    /// entries are applied.
    #[inline]
    pub(crate) fn review(
        &mut self,
        host: &mut Host,
        movement: &mut Movement,
        backups: &mut Backups,
        now: Time,
    ) {
        let has_images =
            host.core.snapshots.has_images() || backups.has_images() || movement.has_exports();
        if has_images || self.due.is_some() || host.core.memory.image_bytes > 0 {
            self.step(host, movement, backups, now);
        }
    }

    fn step(&mut self, host: &mut Host, movement: &mut Movement, backups: &mut Backups, now: Time) {
        let Host { core, replicas, positions, .. } = host;
        let skipped = self.skipped.len();
        self.skipped.retain(|group| replicas[positions[group]].machine.is_suspended());
        let has_call_ended = self.skipped.len() < skipped;
        let seen = (core.persistence.totals().1, core.outbox.counters().commands);
        let room = core.image_room();
        if seen != self.seen || has_call_ended {
            self.left = IMAGE_PAGES;
        }
        let page_bytes = (core.config.memory_max / LOGGED_PART / IMAGE_PAGES as u64).max(1);
        let earned = usize::try_from((seen.0 - self.seen.0) / page_bytes).unwrap_or(usize::MAX);
        let earned = if has_call_ended { IMAGE_PAGES } else { earned };
        let pause = if self.is_risky || core.memory.image_bytes == 0 {
            STEP_PAUSES.0
        } else {
            STEP_PAUSES.1
        };
        let at = self.stepped_at + pause;
        if now < at && earned < STEP_PAGES {
            // This turn may have freed some images.
            self.due = Some(at);
            return;
        }
        let count = earned.max(STEP_PAGES).min(self.left);
        let (first, end) = (self.next, self.next + count);
        (self.seen, self.stepped_at, self.due) = (seen, now, None);
        (self.next, self.left) = (end % IMAGE_PAGES, self.left - count);
        let mut costs = self.measure(host, movement, backups, now, first..end.min(IMAGE_PAGES));
        if end > IMAGE_PAGES {
            costs = self.measure(host, movement, backups, now, 0..end - IMAGE_PAGES);
        }
        let smp = u64::from(host.core.config.smp);
        host.core.memory.image_bytes = costs.iter().map(|cost| cost.bytes).sum();
        self.is_risky = costs.iter().map(|cost| cost.bytes_max).sum::<u64>() > room / smp;
        if costs.is_empty() {
            self.left = 0;
        }
        let paused = cut_back(host, backups, now, costs);
        self.pause_groups(host, paused);
        if self.left > 0 || !self.paused.is_empty() {
            self.due = Some(now + pause);
        }
    }

    /// Measures these `pages` of all images, and returns what each image costs.
    fn measure(
        &mut self,
        host: &mut Host,
        movement: &mut Movement,
        backups: &mut Backups,
        now: Time,
        pages: Range<usize>,
    ) -> Vec<Cost> {
        let mut costs = Vec::new();
        movement.measure_exports(host, now, &mut costs);
        let Host { core, replicas, positions, .. } = host;
        // The state of a group that has left is empty: its images alone hold the keys.
        let machine = |group| positions.get(&group).map(|&i| &replicas[i].machine);
        let state = |group| machine(group).filter(|machine| !machine.is_suspended());
        core.snapshots.measure(now, &state, &pages, &mut costs);
        backups.measure(now, &state, &pages, &mut costs);
        let skipped = costs.iter().map(|cost| cost.group).filter(|&group| state(group).is_none());
        self.skipped.extend(skipped.filter(|&group| machine(group).is_some()));
        costs
    }

    /// Pauses applying in the `paused` groups, and resumes it in all others.
    fn pause_groups(&mut self, host: &mut Host, paused: VecSet<GroupId>) {
        let before = std::mem::take(&mut self.paused);
        for group in before.symmetric_difference(&paused) {
            let Some(i) = host.position(group) else { continue };
            host.touch(i).room.gate.is_paused = paused.contains(&group);
            host.merges.look_at(group);
        }
        self.paused = paused;
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.due
    }
}

/// Frees what images hold beyond their room. Returns the groups that must pause, because their
/// images are kept.
fn cut_back(
    host: &mut Host,
    backups: &mut Backups,
    now: Time,
    mut costs: Vec<Cost>,
) -> VecSet<GroupId> {
    let (core, room) = (host.core.memory.image_bytes, host.core.image_room());
    let mut excess = core.saturating_sub(room);
    if excess == 0 || is_planted(PlantedBug::ImagesOutgrowRoom) {
        return VecSet::new();
    }
    for cost in &mut costs {
        let Holder::Backup(backup) = cost.holder else { continue };
        let freed = backups.release(&mut host.core, (cost.group, backup), excess);
        (cost.bytes, excess) = (cost.bytes - freed, excess.saturating_sub(freed));
    }
    costs.cold_sort_by_key(|cost| std::cmp::Reverse(cost.bytes));
    for cost in costs.iter_mut().filter(|cost| !cost.is_kept && cost.bytes > 0) {
        if excess > 0 {
            drop_image(host, backups, now, cost);
            excess = excess.saturating_sub(std::mem::take(&mut cost.bytes));
        }
    }
    host.core.memory.image_bytes = costs.iter().map(|cost| cost.bytes).sum();
    costs.iter().filter(|cost| excess > 0 && cost.bytes > 0).map(|cost| cost.group).collect()
}

fn drop_image(
    host: &mut Host,
    backups: &mut Backups,
    now: Time,
    &Cost { group, holder, bytes, .. }: &Cost,
) {
    tracing::info!(%group, ?holder, bytes, "writes have made a copy of the state too large: it is taken again");
    match holder {
        Holder::Disk => {}
        Holder::Member(to) => drop_sending(host, now, group, to),
        Holder::Move(slot) => drop_export(host, group, slot),
        Holder::Backup(backup) => backups.drop_cut(&mut host.core, (group, backup)),
    }
}
